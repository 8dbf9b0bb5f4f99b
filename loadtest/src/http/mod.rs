//! HTTP client for file servers other than filegrid, and the basis of the REST client.

mod archive;
mod client;
pub mod form;
mod response;

use std::collections::HashSet;
use std::sync::Arc;

pub use self::archive::ArchiveCheck;
pub use self::client::{HttpClient, HttpServer, Payload, Response, Sink, check_download};
use self::form::Form;
use crate::failure::Failure;
use crate::files::{File, Files};
use crate::payload::{Content, ContentCheck};
use crate::run_config::{Directories, HttpAccess, Signer, Store};

/// Status of an accepted form, which redirects to another page (RFC 9110, 15.4.4).
const SEE_OTHER: u16 = 303;

/// Client of a file server other than filegrid.
pub struct HttpSession {
    client: HttpClient,
    access: Arc<HttpAccess>,
    content: Arc<Content>,
    files: Arc<Files>,
    verify: bool,
}

impl HttpSession {
    /// Creates a client, which connects on demand.
    #[must_use]
    pub fn new(
        server: Arc<HttpServer>,
        access: Arc<HttpAccess>,
        content: Arc<Content>,
        files: Arc<Files>,
        verify: bool,
    ) -> Self {
        Self {
            client: HttpClient::new(server),
            access,
            content,
            files,
            verify,
        }
    }

    /// Connects, unless there is a usable connection.
    ///
    /// # Errors
    ///
    /// If the connection fails.
    pub async fn connect(&mut self) -> Result<(), Failure> {
        self.client.connect().await
    }

    /// Formats the head of a request with the configured header fields.
    fn head(&self, method: &str, route: &[&str], fields: &str, length: Option<u64>) -> String {
        let sign = |signer: Signer| signer(method, self.client.authority(), &route.concat());
        let signature = self.access.signer.map(sign).unwrap_or_default();
        let fields: &[&[&str]] = &[&[&self.access.headers, &signature, fields]];
        self.client.head(method, route, fields, length, 0)
    }

    /// Uploads a file and returns its size.
    ///
    /// # Errors
    ///
    /// If the upload fails.
    pub async fn upload(&mut self, file: &File) -> Result<u64, Failure> {
        match &self.access.store {
            Store::Put => {
                let head = self.head("PUT", &[file.path()], "", Some(file.size));
                let payload = Payload {
                    content: &self.content,
                    number: file.number,
                    size: file.size,
                    tail: &[],
                };
                self.client
                    .exchange(&head, Some(payload), &mut Sink::Drop)
                    .await?;
            }
            Store::Form {
                action,
                field,
                fields,
            } => {
                let form = Form::default().texts(fields).file(field, file.name());
                let action = action.replace("{}", file.directory());
                let length = Some(form.length(file.size));
                let head = self.head("POST", &[&action], form::TYPE, length) + form.front();
                let payload = form::payload(&self.content, file);
                let mut sink = Sink::Drop;
                taken(self.client.request(&head, Some(payload), &mut sink).await?)?;
            }
        }
        Ok(file.size)
    }

    /// Downloads a file, compares it if `verify` is true, and returns its size.
    ///
    /// # Errors
    ///
    /// If the download fails, or the content is wrong.
    pub async fn download(&mut self, file: &File, verify: bool) -> Result<u64, Failure> {
        let head = self.head("GET", &[file.path()], "", None);
        let mut sink = match verify {
            true => Sink::Check(ContentCheck::new(&self.content, file.number, file.size)),
            false => Sink::Drop,
        };
        let received = self.client.exchange(&head, None, &mut sink).await?;
        check_download(&sink, received, file)
    }

    /// Downloads the page that lists the prepared files, and returns its length.
    ///
    /// Its format depends on the server, so that only the names are compared.
    ///
    /// # Errors
    ///
    /// If the download fails, or a name is missing.
    pub async fn list(&mut self) -> Result<u64, Failure> {
        let head = self.head("GET", &[&self.files.prepared_directory(), "/"], "", None);
        let mut sink = match self.verify {
            true => Sink::Keep(Vec::new()),
            false => Sink::Drop,
        };
        let received = self.client.exchange(&head, None, &mut sink).await?;
        if self.verify {
            all_named(sink.kept(), &self.files).map_err(Failure::wrong_content)?;
        }
        Ok(received)
    }

    /// Downloads the directory of the prepared files as an archive, and returns its length.
    ///
    /// `verify` compares ZIP archives of uncompressed files with their sizes in front. Of other archives only the
    /// minimum length is checked.
    ///
    /// # Errors
    ///
    /// If the download fails, or the content is wrong.
    pub async fn archive(&mut self) -> Result<u64, Failure> {
        let Some(behind) = &self.access.archive else {
            return Err(Failure::refused("unsupported", "this server has no archives"));
        };
        let route = [&self.files.prepared_directory(), "/", behind];
        let head = self.head("GET", &route, "", None);
        let mut sink = match self.verify {
            true => Sink::Archive(Box::new(ArchiveCheck::if_possible(&self.content, &self.files))),
            false => Sink::Drop,
        };
        let received = self.client.exchange(&head, None, &mut sink).await?;
        sink.finish()?;
        self.files.may_be_all(received).map_err(Failure::wrong_content)?;
        Ok(received)
    }

    /// Creates a directory in an existing one, if the server requires that.
    ///
    /// # Errors
    ///
    /// If the request fails.
    pub async fn make_directory(&mut self, path: &str) -> Result<(), Failure> {
        match &self.access.directories {
            Directories::Implied => Ok(()),
            Directories::Mkcol => {
                // Some servers reject the path without the slash.
                let head = self.head("MKCOL", &[path, "/"], "", Some(0));
                let made = self.client.exchange(&head, None, &mut Sink::Drop).await;
                made.map(drop)
            }
            Directories::Form {
                action,
                field,
                fields,
            } => {
                let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
                let body = form::without_file(fields, field, name);
                let parent = if parent.is_empty() { "/" } else { parent };
                let action = action.replace("{}", parent);
                let head = self.head("POST", &[&action], form::TYPE, Some(body.len() as u64)) + &body;
                taken(self.client.request(&head, None, &mut Sink::Drop).await?)
            }
        }
    }

    /// Deletes a directory with its contents, as WebDAV defines it (RFC 4918, 9.6).
    ///
    /// # Errors
    ///
    /// If the request fails.
    pub async fn delete(&mut self, path: &str) -> Result<(), Failure> {
        let head = self.head("DELETE", &[path, "/"], "", None);
        let deleted = self.client.exchange(&head, None, &mut Sink::Drop).await;
        deleted.map(drop)
    }
}

/// Checks that the server has accepted a form.
fn taken(answered: Response) -> Result<(), Failure> {
    match answered.status {
        SEE_OTHER => Ok(()),
        _ => answered.success().map(drop),
    }
}

/// Checks that a page contains the names of all prepared files.
fn all_named(page: &[u8], files: &Files) -> Result<(), String> {
    let words = page.split(|byte| !byte.is_ascii_alphanumeric());
    let words: HashSet<&[u8]> = words.collect();
    let missing = files
        .expected()
        .find(|(name, _)| !words.contains(name.as_bytes()));
    missing.map_or(Ok(()), |(name, _)| Err(format!("{name} is not listed")))
}
