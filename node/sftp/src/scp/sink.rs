//! Receives files (`scp -t`).

use std::sync::Arc;

use filegrid_auth::client_limits::Direction;
use filegrid_base::error::Error;
use filegrid_files::UserFiles;
use filegrid_tree::{Row, TreePath};

use super::super::attributes::AttrChanges;
use super::super::session::Session;
use super::super::write_handle::{Upload, WriteMode};
use super::channel_io::{Pipe, Stop};
use super::command::{Line, Scp};
use crate::limits::SCP_DEPTH_MAX_COUNT;

/// Target of received files.
enum Place {
    /// In this directory, under their own names.
    In(TreePath),
    /// At this path, whatever their names.
    At(TreePath),
}

impl Place {
    fn of(&self, files: &UserFiles, name: &str) -> Result<TreePath, Error> {
        match self {
            Self::At(path) => Ok(path.clone()),
            Self::In(directory) => {
                let name = TreePath::parse(name).map_err(|error| Error::BadRequest(error.to_string()))?;
                files.join(directory, &name)
            }
        }
    }
}

/// Receives files until the client ends.
pub(super) async fn sink(session: &mut Session, pipe: &mut Pipe, scp: &Scp) -> Result<(), Stop> {
    let text = scp.paths.first().map_or("", String::as_str);
    let path = session.path(text)?;
    // Only a path that must be a directory can be one that the first file creates.
    let is_directory = if scp.into_directory || text.ends_with('/') {
        matches!(
            session.files.row_of_directory(&path),
            Ok(None | Some(Row::Dir(_)))
        )
    } else {
        session.files.always_exists(&path) || matches!(session.files.row(&path), Ok(Some(Row::Dir(_))))
    };
    if scp.into_directory && !is_directory {
        return Err(Stop::Say(format!("{path} is not a directory")));
    }
    let mut places = vec![if is_directory {
        Place::In(path)
    } else {
        Place::At(path)
    }];
    let mut time = None;
    pipe.well();
    while let Some(line) = pipe.line().await? {
        let line = Line::parse(&line).ok_or_else(|| Stop::Say("the line cannot be read".to_owned()))?;
        match line {
            Line::Time(seconds) => {
                time = Some(seconds);
                pipe.well();
            }
            Line::File { size, name } => {
                let place = places.last().ok_or(Stop::Silently)?;
                let path = place.of(&session.files, &name)?;
                if matches!(place, Place::At(_)) {
                    // Only a directory may be created at a path that ends with `/`.
                    session.file_path(text)?;
                }
                take(session, pipe, path, size, time.take()).await?;
            }
            Line::Directory { name } => {
                if !scp.recursive || places.len() > SCP_DEPTH_MAX_COUNT {
                    return Err(Stop::Say("no directory was expected here".to_owned()));
                }
                let path = places.last().ok_or(Stop::Silently)?.of(&session.files, &name)?;
                let command = session.files.mkdir_command(&path, true);
                session.files.change(command).await?;
                time = None;
                places.push(Place::In(path));
                pipe.well();
            }
            Line::End => {
                if places.len() < 2 {
                    return Err(Stop::Say("no directory ends here".to_owned()));
                }
                places.pop();
                pipe.well();
            }
            Line::Trouble { fatal: true, .. } => return Err(Stop::Silently),
            Line::Trouble { fatal: false, .. } => pipe.troubled = true,
        }
    }
    Ok(())
}

/// Receives one file.
///
/// Errors that are known before its bytes are sent first, so that the client continues with the next file.
async fn take(
    session: &Session,
    pipe: &mut Pipe,
    path: TreePath,
    size: u64,
    mtime: Option<u32>,
) -> Result<(), Stop> {
    let discarded = session.files.discard_leftover(&path).await;
    let version = match discarded.and_then(|()| session.files.check_target(&path)) {
        Ok(version) => version,
        Err(error) => {
            session.note_refusal("upload", &path, &error);
            return pipe.refuse(error);
        }
    };
    let mode = WriteMode {
        version,
        truncates: true,
        creates: true,
        is_exclusive: false,
        appends: false,
        reads: false,
    };
    let target = session.upload_target(path);
    let mut upload = match target.make_room(Some(size)).await {
        Ok(room) => Upload::begin(target, mode, Some(room)).await?,
        Err(error) => {
            session.note_refusal("upload", &target.path, &error);
            return pipe.refuse(error);
        }
    };
    session.show(Some(&upload.operation()));
    upload.set_attrs(AttrChanges { size: None, mtime }).await?;
    pipe.well();
    let mut written = 0;
    let mut failed = None;
    while written < size {
        let Some((bytes, range)) = pipe.some(size - written).await else {
            session.note(
                &upload.operation(),
                Some("the client disconnected before the end of the file"),
            );
            upload.abort().await;
            return Err(Stop::Silently);
        };
        let length = range.len() as u64;
        session.flow.count(range.len());
        let is_over = || session.flow.is_cut() || session.outlet.is_gone();
        session
            .files
            .spend(Direction::Upload, range.len(), is_over)
            .await?;
        if failed.is_none() {
            // After a failure the client still sends the rest of the file.
            failed = upload.write(Some(written), bytes, range).await.err();
        }
        written += length;
    }
    if !pipe.file_status().await? {
        session.note(
            &upload.operation(),
            Some("the client could not read all of the file"),
        );
        upload.abort().await;
        return Ok(());
    }
    let operation = upload.operation();
    let flow = Arc::clone(&session.flow);
    let stored = match failed {
        Some(error) => {
            upload.abort().await;
            Err(error)
        }
        None => upload.close(|| flow.is_cut()).await,
    };
    let failure = stored.as_ref().err().map(ToString::to_string);
    session.note(&operation, failure.as_deref());
    match stored {
        Ok(()) => {
            pipe.well();
            Ok(())
        }
        Err(error) => pipe.refuse(error),
    }
}
