//! `/uploads`: owners list and cancel unfinished uploads, without their secret URLs.
//!
//! The list of uploads has no URLs, with which one user could write in the name of another.

use filegrid_base::error::Error;
use filegrid_files::limits::TUS_UPLOAD_LIFETIME_MS;
use filegrid_files::{UnfinishedUpload, UserFiles};
use filegrid_http::exchange::Exchange;
use filegrid_tree::Id;
use serde::Serialize;

use super::unknown_upload;
use crate::Api;
use crate::request::pages::{PageRequest, invalid_cursor};

/// Uploads on one page, some 50 KiB.
const PAGE_COUNT: usize = 250;

/// Unfinished upload in a response.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct UploadJson {
    id: String,
    path: Option<String>,
    offset: u64,
    length: Option<u64>,
    created_by: String,
    link: Option<String>,
    updated_at: i64,
    expires_at: i64,
}

impl From<UnfinishedUpload> for UploadJson {
    fn from(upload: UnfinishedUpload) -> Self {
        Self {
            id: upload.id.to_string(),
            path: upload.path.as_ref().map(ToString::to_string),
            offset: upload.offset,
            length: upload.length,
            created_by: upload.creator,
            link: upload.link,
            updated_at: upload.last_byte_ms,
            expires_at: upload.last_byte_ms + TUS_UPLOAD_LIFETIME_MS,
        }
    }
}

impl Api {
    pub(crate) async fn list_uploads(&self, exchange: &mut Exchange, files: UserFiles) -> Result<(), Error> {
        let request = PageRequest::parse(exchange.head())?.with_limit(PAGE_COUNT);
        let after = request.cursor().filter(|cursor| !cursor.is_empty());
        let after = after
            .map(|cursor| parse_id(cursor).ok_or_else(invalid_cursor))
            .transpose()?;
        let uploads = files.unfinished_uploads(after, PAGE_COUNT + 1).await?;
        let uploads = uploads.into_iter().map(UploadJson::from);
        let page = request.page(uploads, |upload| upload.id.clone());
        self.send_list(exchange, &page).await
    }

    pub(crate) async fn cancel_upload(&self, exchange: &mut Exchange, files: UserFiles) -> Result<(), Error> {
        let id = parse_id(exchange.parameter(0)).ok_or_else(unknown_upload)?;
        files.cancel_upload(id).await?;
        self.no_content(exchange).await
    }
}

fn parse_id(text: &str) -> Option<Id> {
    u128::from_str_radix(text, 16).ok().map(|id| Id(id.to_be_bytes()))
}
