//! `GET /admin/lost`: lists the lost entries, which the cluster has and their home node has not.

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use filegrid_base::error::Error;
use filegrid_http::exchange::Exchange;
use filegrid_http::urlencoded::pairs;
use serde::Serialize;
use uuid::Uuid;

use super::Admin;

#[derive(Serialize)]
struct Page<'a> {
    items: &'a [Entry],
    /// The same as `items`, under the name of version 0.1.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    entries: Option<&'a [Entry]>,
    cursor: Option<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Entry {
    association_key: Uuid,
    node: String,
    path: String,
    is_dir: bool,
    size: u64,
}

impl Admin {
    pub(super) async fn list_lost(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let after = parse_cursor(exchange.head().query().unwrap_or_default())?;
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
        let page = Page {
            items: &entries,
            entries: (!is_filegridctl).then_some(entries.as_slice()),
            cursor: page.next.map(|key| BASE64_URL_SAFE_NO_PAD.encode(key)),
        };
        self.json_of(exchange, &page).await
    }
}

/// Returns the key after which the page begins: that in the parameter `cursor`, or an empty one.
fn parse_cursor(query: &str) -> Result<Vec<u8>, Error> {
    let cursor = pairs(query.as_bytes())?.last();
    cursor.map_or(Ok(Vec::new()), |(_, value)| {
        BASE64_URL_SAFE_NO_PAD
            .decode(value.as_bytes())
            .map_err(|_| Error::BadRequest("cursor: take it from the page before as it is".to_owned()))
    })
}
