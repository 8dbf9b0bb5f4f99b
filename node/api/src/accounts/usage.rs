//! `GET /ftpaccounts/usage`: bytes and files below the root of each account.

use std::rc::Rc;

use filegrid_auth::Principal;
use filegrid_base::error::Error;
use filegrid_http::exchange::Exchange;
use filegrid_tree::TreePath;
use serde::Serialize;

use crate::limits::ACCOUNTS_PAGE_COUNT;
use crate::request::pages::PageRequest;
use crate::{Api, shown_root};

#[derive(Serialize)]
struct UsageJson<'a> {
    id: u64,
    username: &'a str,
    bytes: u64,
    files: u64,
    #[serde(skip)]
    root: &'a str,
}

impl Api {
    pub(crate) async fn list_usage(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
    ) -> Result<(), Error> {
        let request = PageRequest::parse(exchange.head())?.with_limit(ACCOUNTS_PAGE_COUNT);
        let (after, registry, files) = (
            request.after::<u64>()?,
            self.registrar.current(),
            exchange.files()?,
        );
        let accounts = registry
            .accounts_of(principal.association)
            .filter(|account| Some(account.id) > after && shown_root(&principal, &account.chroot).is_some());
        let items = accounts.map(|account| UsageJson {
            id: account.id,
            username: &account.username,
            bytes: 0,
            files: 0,
            root: &account.chroot,
        });
        let mut page = request.page(items, |item| item.id.to_string());
        for item in &mut page.items {
            files.pace().await?;
            let usage = self.gate.usage(
                principal.association,
                Some((item.id, &TreePath::from_walk(item.root))),
            )?;
            (item.bytes, item.files) = (usage.bytes, usage.entries);
        }
        self.json_of(exchange, &page).await
    }
}
