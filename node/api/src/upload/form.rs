//! `POST /api/upload`.

use std::cell::Cell;
use std::collections::BTreeMap;

use filegrid_base::error::Error;
use filegrid_files::{FactDigest, KeyedRequest, UserFiles};
use filegrid_http::exchange::{Exchange, Framing, Response};
use filegrid_http::multipart::boundary_of;
use filegrid_http::upload_body::check_space;
use filegrid_tree::{NewFile, Precondition, TreePath};
use serde::Deserialize;

use super::idempotency::{keyed_request, run_once, with_replay};
use super::multipart::MultipartUpload;
use crate::request::body;
use crate::request::json::{self, shown_name};
use crate::response::OK;
use crate::{Api, parse_path};

/// Bytes of a form that may not belong to files.
///
/// Each of 10,000 parts has some hundred, and there is the field `meta`.
const FORM_HEADS_MAX_BYTES: u64 = 8 << 20;

/// Content of the field `meta`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Meta {
    files: Vec<Mapping>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Mapping {
    field: String,
    path: String,
    #[serde(default)]
    name: Option<String>,
    #[serde(default, rename = "modifiedAt")]
    modified_at: Option<i64>,
    #[serde(default)]
    replace: Option<bool>,
    #[serde(default)]
    crc32: Option<String>,
}

/// Directory and properties of the files of a field.
struct FieldTarget {
    /// Directory from the root of the user on.
    directory: TreePath,
    /// Name that replaces those of the parts.
    name: Option<TreePath>,
    /// Modification time in Unix milliseconds.
    modified_at: Option<i64>,
    /// False if a file that exists refuses the request.
    may_replace: bool,
    /// Checksum that the files must have.
    crc32: Option<u32>,
    /// True if a file has the field.
    is_used: Cell<bool>,
}

/// Digests of the path and of the other facts of each file, by which a repeated form is recognised.
#[derive(Default)]
struct FormFacts(Vec<[[u8; 16]; 2]>);

impl FormFacts {
    /// Adds a file with the path that the client has named.
    fn add(&mut self, file: &NewFile) {
        let may_replace = matches!(file.base, Precondition::Any);
        let facts = FactDigest::of([u8::from(may_replace)])
            .and_number(file.mtime)
            .and_content(&file.content);
        self.0
            .push([FactDigest::of(file.path.as_str()).finish(), facts.finish()]);
    }

    fn digest(mut self) -> FactDigest {
        // The order matters only among files with the same path, of which the last wins.
        self.0.sort_by_key(|[path, _]| *path);
        FactDigest::of("form").and(self.0.as_flattened().as_flattened())
    }
}

/// Function that receives each file of a form with the path that the client has named.
type VisitFile<'a> = &'a mut dyn FnMut(&mut NewFile) -> Result<(), Error>;

impl Api {
    pub(crate) async fn upload(&self, exchange: &mut Exchange, files: UserFiles) -> Result<(), Error> {
        let query = exchange.head().query().unwrap_or_default();
        // Other parameters are ignored, but without this one the files would be stored in the wrong directory.
        if form_urlencoded::parse(query.as_bytes()).any(|(name, _)| name.eq_ignore_ascii_case("path")) {
            let detail = "the parameter path is unknown: name the directory of each file in the field meta";
            return Err(Error::BadRequest(detail.to_owned()));
        }
        if let Some(request) = keyed_request(exchange.head(), &files) {
            return Box::pin(self.upload_once(exchange, &files, &request)).await;
        }
        let mut upload = self.receive_form(exchange).await?;
        let new = new_files(&files, &mut upload, &mut |file| locate(&files, file)).await?;
        self.publish(exchange, upload.batch, new).await
    }

    /// Stores a form with an idempotency key, or replays the first result of that key.
    async fn upload_once(
        &self,
        exchange: &mut Exchange,
        files: &UserFiles,
        request: &KeyedRequest,
    ) -> Result<(), Error> {
        let execute = async |exchange: &mut Exchange| {
            let (mut upload, mut facts) = (self.receive_form(exchange).await?, FormFacts::default());
            let mut visit = |file: &mut NewFile| {
                facts.add(file);
                locate(files, file)
            };
            let new = new_files(files, &mut upload, &mut visit).await?;
            upload.batch.key = Some(request.describe(facts.digest()));
            self.publish(exchange, upload.batch, new).await
        };
        let discard = async |exchange: &mut Exchange| {
            let (boundary, mut facts) = (boundary(exchange)?, FormFacts::default());
            let mut upload = MultipartUpload::receive(exchange, &boundary, None).await?;
            let mut visit = |file: &mut NewFile| {
                facts.add(file);
                Ok(())
            };
            new_files(files, &mut upload, &mut visit).await?;
            request.describe(facts.digest());
            Ok(())
        };
        let Some(first) = run_once(exchange, request, execute, discard).await? else {
            return Ok(());
        };
        let head = with_replay(self.head(exchange, 200), &first).field("Content-Type", "application/json");
        exchange
            .reply(Response {
                head,
                body: OK.into(),
            })
            .await
    }

    /// Receives a form.
    pub(crate) async fn receive_form(&self, exchange: &mut Exchange) -> Result<MultipartUpload, Error> {
        let room = exchange.files()?.room_for_any()?;
        if exchange.head().framing() == Framing::None {
            return Err(Error::LengthRequired);
        }
        let boundary = boundary(exchange)?;
        // The length of the files is known exactly only when they have arrived.
        let declared = exchange.body_remaining().unwrap_or(0);
        room.check(declared.saturating_sub(FORM_HEADS_MAX_BYTES))?;
        check_space(exchange).await?;
        MultipartUpload::receive(exchange, &boundary, Some(room)).await
    }
}

fn boundary(exchange: &Exchange) -> Result<String, Error> {
    let kind = exchange
        .head()
        .header("content-type")
        .map(String::from_utf8_lossy)
        .unwrap_or_default();
    boundary_of(&kind)
        .map_err(|error| Error::BadRequest(error.to_string()))?
        .ok_or_else(|| Error::UnsupportedMedia("send the files as multipart/form-data".to_owned()))
}

/// Replaces the path that the client has named by the path in the tree.
fn locate(files: &UserFiles, file: &mut NewFile) -> Result<(), Error> {
    file.path = files.path(&file.path)?;
    Ok(())
}

/// Returns the uploaded files, as `visit` has left them.
///
/// The field `meta` maps each field to a directory. Without it, all files go to the root.
async fn new_files(
    files: &UserFiles,
    upload: &mut MultipartUpload,
    visit: VisitFile<'_>,
) -> Result<Vec<NewFile>, Error> {
    let meta = upload.meta.take().map(|mut meta| {
        if meta.starts_with(body::BYTE_ORDER_MARK) {
            meta.drain(..body::BYTE_ORDER_MARK.len());
        }
        json::parse::<Meta>("the field meta", &mut meta)
    });
    let Some(meta) = meta.transpose()? else {
        let root = FieldTarget {
            directory: TreePath::root(),
            name: None,
            modified_at: None,
            may_replace: true,
            crc32: None,
            is_used: Cell::default(),
        };
        return place(files, upload, visit, |_| Ok(&root)).await;
    };
    let mut targets: BTreeMap<String, FieldTarget> = BTreeMap::new();
    for mapping in meta.files {
        let target = FieldTarget {
            directory: parse_path(&mapping.path)?,
            name: mapping.name.as_deref().map(parse_name).transpose()?,
            modified_at: mapping.modified_at,
            may_replace: mapping.replace != Some(false),
            crc32: mapping.crc32.as_deref().map(parse_crc32).transpose()?,
            is_used: Cell::default(),
        };
        let field = mapping.field;
        if targets.contains_key(&field) {
            let field = shown_name(&field);
            return Err(Error::BadRequest(format!("meta maps the field {field} twice")));
        }
        targets.insert(field, target);
    }
    let used = upload.files.iter().filter_map(|file| targets.get(&file.field));
    used.for_each(|target| target.is_used.set(true));
    if let Some((unused, _)) = targets.iter().find(|(_, target)| !target.is_used.get()) {
        return Err(Error::BadRequest(format!(
            "meta maps the field {}, but no file has it",
            shown_name(unused)
        )));
    }
    let unmapped =
        |field: &str| Error::BadRequest(format!("meta does not map the field {}", shown_name(field)));
    place(files, upload, visit, |field| {
        targets.get(field).ok_or_else(|| unmapped(field))
    })
    .await
}

/// Parses the name of a file in `meta`. Unlike the name of a part, it has no folders.
fn parse_name(name: &str) -> Result<TreePath, Error> {
    let refused = |cause: &dyn std::fmt::Display| {
        Error::BadRequest(format!(
            "the field meta: the name {:?} is refused: {cause}",
            shown_name(name)
        ))
    };
    let path = TreePath::parse(name).map_err(|error| refused(&error))?;
    if path.name() != Some(name) {
        return Err(refused(&"it is not the name of one file"));
    }
    Ok(path)
}

/// Parses a CRC32 in `meta`, which is written as in events.
fn parse_crc32(text: &str) -> Result<u32, Error> {
    let is_valid = text.len() == 8 && text.bytes().all(|digit| digit.is_ascii_hexdigit());
    let crc32 = u32::from_str_radix(text, 16).ok().filter(|_| is_valid);
    crc32.ok_or_else(|| Error::BadRequest("the field meta: crc32 must have 8 hexadecimal digits".to_owned()))
}

/// Returns the uploaded files in the targets of their fields.
async fn place<'t>(
    files: &UserFiles,
    upload: &mut MultipartUpload,
    visit: VisitFile<'_>,
    target_of: impl Fn(&str) -> Result<&'t FieldTarget, Error>,
) -> Result<Vec<NewFile>, Error> {
    let mut placed = Vec::with_capacity(upload.files.len());
    for file in upload.files.drain(..) {
        files.pace().await?;
        let target = target_of(&file.field)?;
        if target.crc32.is_some_and(|crc32| crc32 != file.content.crc32) {
            return Err(Error::ChecksumMismatch);
        }
        let mut new = NewFile {
            path: target.directory.join(target.name.as_ref().unwrap_or(&file.path)),
            content: file.content,
            base: if target.may_replace {
                Precondition::Any
            } else {
                Precondition::Absent
            },
            mtime: target.modified_at,
        };
        visit(&mut new)?;
        upload.memory.reserve(&new.path)?;
        placed.push(new);
    }
    Ok(placed)
}
