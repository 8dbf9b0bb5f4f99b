//! `GET` and `HEAD`: sends a file, or a directory as a page of links.

use filegrid_auth::Scope;
use filegrid_base::error::Error;
use filegrid_files::Right;
use filegrid_http::conditional::file_etag;
use filegrid_http::download::{PRIVATE_CACHE, reply_with_file};
use filegrid_http::exchange::{BodyLength, Exchange};
use filegrid_tree::{DirId, Row};

use super::DavRequest;
use super::long_response::LongResponse;
use super::properties::push_parts;
use super::url::href;
use super::xml::push_escaped;

impl DavRequest<'_> {
    pub(super) async fn get(&self, exchange: &mut Exchange) -> Result<(), Error> {
        if !self.files.has(Scope::FileList) {
            self.files.require_upfront(Scope::FileRead)?;
        }
        let may_only_check =
            self.files.account().is_some() && !self.files.has_right(Right::Download, &self.path);
        match self.files.row(&self.path)? {
            // Clients check the length of their upload.
            Some(Row::File(row)) if may_only_check && exchange.head().method() == "HEAD" => {
                let head = self.head(exchange, 200).field("Cache-Control", PRIVATE_CACHE);
                let head = head.field("ETag", &file_etag(row.version, row.size));
                exchange.start(head, BodyLength::Exact(row.size)).await?;
                exchange.finish().await
            }
            Some(Row::File(_)) => {
                self.files.require(Scope::FileRead)?;
                let name = self.path.name().unwrap_or_default();
                let file = self.files.open_to_read(&self.path)?;
                reply_with_file(exchange, file, name, |exchange, status| {
                    self.head(exchange, status).field("Cache-Control", PRIVATE_CACHE)
                })
                .await
            }
            Some(Row::Dir(row)) => self.get_directory(exchange, Some(row.id)).await,
            None => self.get_directory(exchange, None).await,
        }
    }

    /// Sends the page of a directory, from which browsers and lftp read its entries.
    async fn get_directory(&self, exchange: &mut Exchange, directory: Option<DirId>) -> Result<(), Error> {
        let head = self
            .head(exchange, 200)
            .field("Content-Type", "text/html; charset=utf-8")
            .field(
                "Content-Security-Policy",
                "sandbox allow-downloads; default-src 'none'",
            )
            .field("Cache-Control", PRIVATE_CACHE);
        if exchange.head().method() == "HEAD" {
            exchange.start(head, BodyLength::Chunked).await?;
            return exchange.finish().await;
        }
        let mut walk = self.files.walk(&self.path, directory, None)?;
        let mut page = LongResponse::new(head, "<!DOCTYPE html>\n<title>".to_owned(), "</ul>\n");
        push_escaped(self.named.as_str(), page.text());
        page.text().push_str("</title>\n<ul>\n");
        let top = self.named.as_str().trim_end_matches('/');
        while !walk.is_at_end() {
            walk.step(&mut |name, row| {
                let url = href(&format!("{top}/{name}"), row.is_dir());
                push_parts(&["<li><a href=\"", &url, "\">"], page.text());
                push_escaped(name, page.text());
                push_parts(&[if row.is_dir() { "/" } else { "" }, "</a></li>\n"], page.text());
                page.flow()
            })
            .await?;
            page.send_if_long(exchange).await?;
        }
        page.finish(exchange).await
    }
}
