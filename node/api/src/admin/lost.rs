//! `GET /admin/lost`: lists the lost entries, which the cluster has and their home node has not.

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use filegrid_base::error::Error;
use filegrid_http::exchange::Exchange;
use filegrid_http::urlencoded::pairs;
use filegrid_tree::AssociationId;
use serde::Serialize;

use super::Admin;
use crate::request::pages::invalid_cursor;

#[derive(Serialize)]
struct LostPage<'a> {
    items: &'a [Entry],
    /// The same as `items`, under the name of version 0.1.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    entries: Option<&'a [Entry]>,
    cursor: Option<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Entry {
    association_key: AssociationId,
    node: String,
    path: String,
    is_dir: bool,
    size: u64,
}

impl Admin {
    pub(super) async fn list_lost(&self, exchange: &mut Exchange) -> Result<(), Error> {
        // The parameter has two names, and is the only one.
        let cursor = pairs(exchange.head().query().unwrap_or_default().as_bytes())?.last();
        let cursor = cursor.map(|(_, cursor)| cursor.into_owned()).unwrap_or_default();
        let after = BASE64_URL_SAFE_NO_PAD
            .decode(cursor)
            .map_err(|_| invalid_cursor())?;
        let page = self.cluster.lost(after).await?;
        let entries = page.entries.into_iter().map(|entry| Entry {
            association_key: entry.mark.association,
            node: format!("{:016x}", entry.mark.node),
            path: entry.mark.path,
            is_dir: entry.is_dir,
            size: entry.size,
        });
        let entries: Vec<_> = entries.collect();
        // Released versions of filegridctl read both names as one field, and refuse a page that has both.
        let agent = exchange.head().header("user-agent").unwrap_or_default();
        let is_filegridctl = agent.starts_with(b"ureq/");
        let page = LostPage {
            items: &entries,
            entries: (!is_filegridctl).then_some(entries.as_slice()),
            cursor: page.next.map(|key| BASE64_URL_SAFE_NO_PAD.encode(key)),
        };
        self.json_of(exchange, &page).await
    }
}
