//! Sends files (`scp -f`).

use std::ops::ControlFlow;

use filegrid_auth::Scope;
use filegrid_auth::client_limits::Direction;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::limits::COLD_READ_BYTES;
use filegrid_files::{DirWalk, Pattern};
use filegrid_tree::{Row, RowRef, TreePath};

use super::super::read_handle::ReadHandle;
use super::super::session::Session;
use super::braces;
use super::channel_io::{Pipe, Stop};
use super::command::{Line, Scp};
use crate::limits::SCP_DEPTH_MAX_COUNT;
use crate::reply_buffers;

/// Next item to send.
enum Next {
    Path(TreePath),
    End,
    /// Remaining entries of a directory.
    Rest(TreePath, DirWalk),
}

/// Sends the requested files.
pub(super) async fn source(session: &mut Session, pipe: &mut Pipe, scp: &Scp) -> Result<(), Stop> {
    if !pipe.answer().await? {
        return Err(Stop::Silently);
    }
    if !session.files.has(Scope::FileRead) {
        let reason = "this account cannot read files".to_owned();
        let path = scp.paths.first().and_then(|text| session.path(text).ok());
        session.note_refusal("download", &path.unwrap_or_default(), &reason);
        return Err(Stop::Say(reason));
    }
    for text in &scp.paths {
        // A name with braces means itself if it exists.
        let is_literal = || {
            session
                .path(text)
                .is_ok_and(|path| session.files.row(&path).is_ok())
        };
        if !text.contains('{') || is_literal() {
            send_named(session, pipe, scp, text).await?;
            continue;
        }
        match braces::expand(text) {
            Ok(texts) => {
                for text in texts {
                    session.files.pace().await?;
                    send_named(session, pipe, scp, &text).await?;
                }
            }
            Err(error) => pipe.refuse(error)?,
        }
    }
    Ok(())
}

/// Sends the path `text`, or all paths that match its last name as a pattern.
async fn send_named(session: &Session, pipe: &mut Pipe, scp: &Scp, text: &str) -> Result<(), Stop> {
    let path = match session.path(text) {
        Ok(path) => path,
        Err(error) => return pipe.refuse(error),
    };
    let pattern = path.name().and_then(Pattern::parse);
    let (Err(missing @ Error::NotFound(_)), Some(pattern)) = (session.files.row(&path), pattern) else {
        return send_all(session, pipe, scp, path).await;
    };
    let parent = path.parent().unwrap_or_default();
    let directory = match session.files.row(&parent) {
        Ok(Some(Row::Dir(row))) => Some(row.id),
        _ => None,
    };
    let mut walk = match session.files.walk(&parent, directory, Some(pattern)) {
        Ok(walk) => walk,
        Err(error) => return pipe.refuse(error),
    };
    let mut is_found = false;
    while let Some(name) = next_name(&mut walk).await? {
        is_found = true;
        send_all(session, pipe, scp, session.files.join(&parent, &name)?).await?;
    }
    if is_found {
        return Ok(());
    }
    pipe.refuse(missing)
}

/// Sends a file, or a directory with its contents. Skips entries that are deleted meanwhile.
async fn send_all(session: &Session, pipe: &mut Pipe, scp: &Scp, path: TreePath) -> Result<(), Stop> {
    let mut next = vec![Next::Path(path)];
    while let Some(now) = next.pop() {
        match now {
            Next::End => {
                send_line(pipe, &Line::End).await?;
            }
            Next::Path(path) => match session.files.row(&path) {
                Ok(Some(Row::File(row))) => send_file(session, pipe, scp, path, row.mtime).await?,
                Ok(row) if scp.recursive && next.len() <= 2 * SCP_DEPTH_MAX_COUNT => {
                    let (directory, mtime) = match row {
                        Some(Row::Dir(row)) => (Some(row.id), row.mtime),
                        _ => (None, clock::now_ms()),
                    };
                    let walk = match session.files.walk(&path, directory, None) {
                        Ok(walk) => walk,
                        Err(error) => {
                            pipe.refuse(error)?;
                            continue;
                        }
                    };
                    let name = session.files.name(&path).unwrap_or_else(|| "root".to_owned());
                    if (!scp.times || send_line(pipe, &time(mtime)).await?)
                        && send_line(pipe, &Line::Directory { name }).await?
                    {
                        next.push(Next::End);
                        next.push(Next::Rest(path, walk));
                    }
                }
                Ok(_) => pipe.trouble(&format!("{} is not a regular file", session.shown(&path))),
                Err(error) => pipe.refuse(error)?,
            },
            Next::Rest(directory, mut walk) => {
                if let Some(name) = next_name(&mut walk).await? {
                    let path = session.files.join(&directory, &name)?;
                    next.extend([Next::Rest(directory, walk), Next::Path(path)]);
                }
            }
        }
    }
    Ok(())
}

/// Returns the next name of a walk; `None` at its end.
async fn next_name(walk: &mut DirWalk) -> Result<Option<TreePath>, Error> {
    let mut next = None;
    let take = &mut |name: &str, _: RowRef<'_>| {
        next = Some(TreePath::from_walk(name));
        ControlFlow::Break(())
    };
    walk.step(take).await?;
    Ok(next)
}

fn time(mtime: i64) -> Line {
    Line::Time(u32::try_from(mtime.div_euclid(1000).max(0)).unwrap_or(u32::MAX))
}

/// Sends a message and waits for its acknowledgement; false if the client skips the item.
async fn send_line(pipe: &mut Pipe, line: &Line) -> Result<bool, Stop> {
    let Some(line) = line.bytes() else {
        pipe.trouble("a name with control characters cannot be sent");
        return Ok(false);
    };
    pipe.outlet.send(line);
    pipe.answer().await
}

async fn send_file(
    session: &Session,
    pipe: &mut Pipe,
    scp: &Scp,
    path: TreePath,
    mtime: i64,
) -> Result<(), Stop> {
    let opened = match session.files.open_to_read(&path) {
        Ok(opened) => opened,
        Err(error) => {
            session.note_refusal("download", &path, &error);
            return pipe.refuse(error);
        }
    };
    if let Err(error) = opened.content.open_at(0).await {
        return pipe.refuse(error.into());
    }
    let (size, name) = (opened.row.size, path.name().unwrap_or_default().to_owned());
    if (scp.times && !send_line(pipe, &time(mtime)).await?)
        || !send_line(pipe, &Line::File { size, name }).await?
    {
        return Ok(());
    }
    let mut reading = ReadHandle::new(path, opened, &session.files);
    session.show(Some(&reading.operation()));
    let mut replies_memory = session.files.buffer_memory();
    let mut at = 0;
    while at < size {
        pipe.outlet.room_in(&mut replies_memory).await;
        if session.flow.is_cut() || pipe.outlet.is_gone() {
            session.note(
                &reading.operation(),
                Some("the client disconnected before the end of the file"),
            );
            return Err(Stop::Silently);
        }
        let mut piece = reply_buffers::take(reading.rest(at, COLD_READ_BYTES));
        let is_over = || session.flow.is_cut() || session.outlet.is_gone();
        session
            .files
            .spend(Direction::Download, piece.len(), is_over)
            .await?;
        if reading.fill(at, &mut piece).await? < piece.len() {
            return Err(Error::Damaged("a file is shorter than its row says".to_owned()).into());
        }
        at += piece.len() as u64;
        session.flow.count(piece.len());
        pipe.outlet.send(piece);
    }
    session.note(&reading.operation(), None);
    pipe.well();
    pipe.answer().await?;
    Ok(())
}
