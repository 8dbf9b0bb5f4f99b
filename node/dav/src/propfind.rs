//! `PROPFIND`: lists entries with their properties.

use std::borrow::Cow;
use std::ops::ControlFlow;

use filegrid_auth::Scope;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::fair_queue::{Party, Slice};
use filegrid_files::limits::LISTING_PIECE_BYTES;
use filegrid_http::exchange::{BodyLength, Exchange, Response, ResponseHead};
use filegrid_tree::{DirId, Row, RowRef, TreePath, View, walk};

use super::DavRequest;
use super::headers::Depth;
use super::properties::{
    Entry, RequestedProperties, ShownLocks, XML_TYPE, document, push_parts, push_status, status_line,
};
use super::url::href;
use crate::limits::{DAV_DEEP_LIST_MAX_COUNT, REQUEST_BODY_MAX_BYTES};

/// Response with the properties of several entries. A long one is sent in pieces.
pub(super) struct Multistatus(String);

impl Multistatus {
    pub(super) fn new() -> Self {
        Self(document("multistatus"))
    }

    /// Returns the text that is not sent yet, to be continued.
    pub(super) fn text(&mut self) -> &mut String {
        &mut self.0
    }

    fn is_long(&self) -> bool {
        self.0.len() >= LISTING_PIECE_BYTES
    }

    fn head() -> ResponseHead {
        ResponseHead::new(207).field("Content-Type", XML_TYPE)
    }

    async fn send_if_long(&mut self, exchange: &mut Exchange) -> Result<(), Error> {
        if !self.is_long() {
            return Ok(());
        }
        if !exchange.is_started() {
            exchange.start(Self::head(), BodyLength::Chunked).await?;
        }
        exchange.write(self.0.as_bytes()).await?;
        self.0.clear();
        Ok(())
    }

    pub(super) async fn finish(mut self, exchange: &mut Exchange) -> Result<(), Error> {
        self.0.push_str("</D:multistatus>");
        if exchange.is_started() {
            exchange.write(self.0.as_bytes()).await?;
            return exchange.finish().await;
        }
        let (head, body) = (Self::head(), Cow::Owned(self.0.into_bytes()));
        exchange.reply(Response { head, body }).await
    }
}

/// Returns the listing of `/` of the host: a directory in which the service is.
pub(super) fn list_host(depth: Depth) -> Multistatus {
    let mut response = Multistatus::new();
    let service = href("", true);
    let below = (depth != Depth::Zero).then_some(service.as_str());
    for url in std::iter::once("/").chain(below) {
        let out = response.text();
        push_parts(&["<D:response><D:href>", url, "</D:href>"], out);
        push_status("<D:resourcetype><D:collection/></D:resourcetype>", 200, out);
        out.push_str("</D:response>");
    }
    response
}

/// Listing that is being written.
struct Listing<'a> {
    requested: &'a RequestedProperties,
    locks: ShownLocks<'a>,
    /// Path of the first entry, from the root of the user; empty for that root.
    top: &'a str,
    response: Multistatus,
}

impl Listing<'_> {
    /// Adds an entry. Returns `Break` if the response should be sent before the next one.
    fn add(&mut self, path: &str, row: Option<&RowRef<'_>>) -> ControlFlow<()> {
        let entry = Entry { path, row };
        entry.write(self.requested, &self.locks, self.response.text());
        if self.response.is_long() {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    }
}

impl DavRequest<'_> {
    pub(super) async fn propfind(&self, exchange: &mut Exchange) -> Result<(), Error> {
        self.require(Scope::FileList)?;
        let depth = Depth::of(exchange.head())?;
        let body = exchange.read_body(REQUEST_BODY_MAX_BYTES).await?;
        let mut requested = RequestedProperties::parse(&body)?;
        if requested.has_space() {
            requested.set_space(&self.files.space().await?);
        }
        let snapshot = self.files.snapshot();
        let row = snapshot.row(&self.path)?;
        let locks = self.locks()?;
        let top = self.path.strip_prefix(self.files.root()).unwrap_or_default();
        let top = top.to_string();
        let mut listing = Listing {
            requested: &requested,
            locks: ShownLocks {
                locks: &locks,
                root: self.files.root(),
                now_ms: clock::now_ms(),
            },
            top: top.trim_end_matches('/'),
            response: Multistatus::new(),
        };
        let bytes = row.as_ref().map(Row::encode);
        let own = bytes.as_deref().map(RowRef::new).transpose()?;
        // The next step sends the response if it is long.
        let _ = listing.add(&top, own.as_ref());
        if let Some(Row::Dir(row)) = row {
            match depth {
                Depth::Zero => {}
                Depth::One => self.list(exchange, &snapshot, row.id, &mut listing).await?,
                Depth::Infinity => self.list_all(exchange, snapshot.view(), &mut listing).await?,
            }
        }
        listing.response.finish(exchange).await
    }

    /// Adds the entries of a directory.
    async fn list(
        &self,
        exchange: &mut Exchange,
        snapshot: &filegrid_files::Snapshot,
        directory: DirId,
        listing: &mut Listing<'_>,
    ) -> Result<(), Error> {
        let mut walk = snapshot.walk(Some(directory), None)?;
        while !walk.is_at_end() {
            walk.step(&mut |name, row| {
                let path = format!("{}/{name}", listing.top);
                listing.add(&path, Some(&row))
            })
            .await?;
            listing.response.send_if_long(exchange).await?;
        }
        Ok(())
    }

    /// Adds everything below the path of the request, up to a limit.
    async fn list_all(
        &self,
        exchange: &mut Exchange,
        view: &dyn View,
        listing: &mut Listing<'_>,
    ) -> Result<(), Error> {
        let association = self.files.association();
        let root_bytes = if self.files.root().is_root() {
            0
        } else {
            self.files.root().text_bytes()
        };
        let mut after = Some(self.path.clone());
        let (mut left, mut is_complete) = (DAV_DEEP_LIST_MAX_COUNT, true);
        while let Some(last) = after.take() {
            let slice = Slice::begin(Party::Association(association)).await;
            walk(view, association, &self.path, Some(&last), &mut |path, row| {
                if left == 0 {
                    is_complete = false;
                    return ControlFlow::Break(());
                }
                left -= 1;
                let flow = listing.add(path.get(root_bytes..).unwrap_or_default(), Some(&row));
                if flow.is_continue() && !slice.is_over() {
                    return ControlFlow::Continue(());
                }
                after = Some(TreePath::from_walk(path));
                ControlFlow::Break(())
            })?;
            listing.response.send_if_long(exchange).await?;
        }
        if !is_complete {
            // Clients recognise by this status that the listing is incomplete (RFC 5323 §2.3.1).
            let url = href(listing.top, true);
            let parts = [
                "<D:response><D:href>",
                &url,
                "</D:href><D:status>",
                &status_line(507),
                "</D:status></D:response>",
            ];
            push_parts(&parts, listing.response.text());
        }
        Ok(())
    }
}
