//! `GET /ftpaccounts/search`: a filtered and sorted page of accounts, with their usage.

use std::cmp::Reverse;
use std::rc::Rc;

use filegrid_auth::Principal;
use filegrid_base::error::Error;
use filegrid_common::registry::Account;
use filegrid_http::exchange::Exchange;
use filegrid_tree::TreePath;
use serde::Serialize;

use super::{AccountJson, describe};
use crate::grants::Grants;
use crate::limits::ACCOUNTS_PAGE_COUNT;
use crate::request::query;
use crate::{Api, shown_root};

/// Parameters of the route.
pub(crate) const SEARCH_QUERY: &[&str] = &["match", "id", "role", "sort", "cursor"];

#[derive(Serialize)]
struct FoundJson<'a> {
    #[serde(flatten)]
    account: AccountJson<'a>,
    usage: UsageJson,
}

#[derive(Serialize)]
struct UsageJson {
    bytes: u64,
    files: u64,
}

#[derive(Serialize)]
struct SearchJson<'a> {
    items: Vec<FoundJson<'a>>,
    cursor: Option<String>,
    /// Number of the matching accounts on all pages.
    total: usize,
}

fn sort(accounts: &mut [&Account], order: &str) -> Result<(), Error> {
    match order.trim_start_matches('-') {
        "username" => accounts.sort_by_cached_key(|account| account.username.to_lowercase()),
        "id" => {}
        "lastLoginAt" => accounts.sort_by_key(|account| (account.last_login_at, Reverse(account.id))),
        "chroot" => accounts.sort_by_key(|account| &account.chroot),
        _ => {
            return Err(Error::BadRequest(
                "sort: expected username, id, lastLoginAt or chroot, perhaps after a -".to_owned(),
            ));
        }
    }
    if order.starts_with('-') {
        accounts.reverse();
    }
    Ok(())
}

impl Api {
    pub(crate) async fn search_accounts(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
    ) -> Result<(), Error> {
        let (registry, files, head) = (self.registrar.current(), exchange.files()?, exchange.head());
        let number = |name| {
            query::last(head, name)?
                .map(|text| query::number(name, &text, 0..=u64::MAX))
                .transpose()
        };
        let (id, skipped) = (
            number("id")?,
            usize::try_from(number("cursor")?.unwrap_or(0)).unwrap_or(usize::MAX),
        );
        let part = query::last(head, "match")?.unwrap_or_default().to_lowercase();
        let order = query::last(head, "sort")?.unwrap_or_else(|| "username".to_owned());
        let role = query::last(head, "role")?;
        let grants = Grants::of(&registry, principal.association)?;
        // An empty name finds the accounts without a role.
        let has_role = |account: &Account| {
            let own = || grants.role_of(account).unwrap_or_default();
            role.as_ref().is_none_or(|role| role.eq_ignore_ascii_case(own()))
        };
        let mut found = Vec::new();
        for account in registry
            .accounts_of(principal.association)
            .filter(|account| id.is_none_or(|id| id == account.id) && has_role(account))
        {
            files.pace().await?;
            let Some(root) = shown_root(&principal, &account.chroot) else {
                continue;
            };
            let mut texts = [&account.username, &account.description, &root]
                .into_iter()
                .chain(&account.logins.email);
            if part.is_empty() || texts.any(|text| text.to_lowercase().contains(&part)) {
                found.push(&**account);
            }
        }
        sort(&mut found, &order)?;
        let mut items = Vec::new();
        for account in found.iter().skip(skipped).take(ACCOUNTS_PAGE_COUNT) {
            files.pace().await?;
            let usage = self.gate.usage(
                principal.association,
                Some((account.id, &TreePath::from_walk(&account.chroot))),
            )?;
            let usage = UsageJson {
                bytes: usage.bytes,
                files: usage.entries,
            };
            items.push(FoundJson {
                account: describe(&registry, &principal, account),
                usage,
            });
        }
        let end = skipped.saturating_add(items.len());
        let cursor = (end < found.len()).then(|| end.to_string());
        self.json_of(
            exchange,
            &SearchJson {
                items,
                cursor,
                total: found.len(),
            },
        )
        .await
    }
}
