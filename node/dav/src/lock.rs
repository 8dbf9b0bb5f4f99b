//! `LOCK` and `UNLOCK`.

use std::borrow::Cow;

use filegrid_auth::Scope;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_http::exchange::{Exchange, Response, ResponseHead};
use filegrid_tree::Row;
use uuid::Uuid;

use super::headers::{Depth, lock_seconds, text};
use super::lock_table::AssociationLocks;
use super::path_locks::{Lock, lock_id};
use super::properties::{ShownLocks, XML_TYPE, document};
use super::xml::Element;
use super::{DavRequest, reply};
use crate::limits::{DAV_LOCK_OWNER_MAX_BYTES, REQUEST_BODY_MAX_BYTES};

impl DavRequest<'_> {
    pub(super) async fn lock(&self, exchange: &mut Exchange) -> Result<(), Error> {
        self.require(Scope::FileCreate)?;
        if self.user.principal.is_write_only {
            // It would keep others from files that it cannot change.
            return Err(Error::Forbidden("this account cannot lock files".to_owned()));
        }
        let body = exchange.read_body(REQUEST_BODY_MAX_BYTES).await?;
        self.check_conditions().await?;
        let expires_ms = clock::now_ms() + 1000 * i64::try_from(lock_seconds(exchange.head())).unwrap_or(0);
        let (association, locks) = (self.files.association(), &self.service.locks);
        let path = self.path.to_string();
        if body.is_empty() {
            // The client renews a lock that it names in the field If.
            let renewed = locks.renew(association, &path, self.holder(), expires_ms);
            let lock = renewed.await?.ok_or(Error::PreconditionFailed)?;
            return self
                .reply_with_lock(exchange, ResponseHead::new(200), &lock)
                .await;
        }
        let row = self.existing(&self.path)?;
        let is_missing = row.is_none() && self.path != *self.files.root();
        let lock = Lock {
            id: Uuid::new_v4(),
            path,
            is_dir: !is_missing && !matches!(row, Some(Row::File(_))),
            expires_ms,
            user: self.identity.clone(),
            ..requested_lock(&body)?
        };
        let lock = match Depth::of(exchange.head())? {
            Depth::Infinity => Lock {
                is_deep: true,
                ..lock
            },
            Depth::Zero => lock,
            Depth::One => return Err(Error::BadRequest("Depth must be 0 or infinity".to_owned())),
        };
        if is_missing {
            self.check_locks(&self.path, true, false)?;
        }
        locks.add(association, &lock).await?;
        if is_missing && let Err(error) = self.create_placeholder().await {
            locks.remove(association, &lock).await?;
            return Err(error);
        }
        let head = ResponseHead::new(if is_missing { 201 } else { 200 });
        let head = head.field("Lock-Token", &format!("<{}>", lock.token()));
        self.reply_with_lock(exchange, head, &lock).await
    }

    async fn reply_with_lock(
        &self,
        exchange: &mut Exchange,
        head: ResponseHead,
        lock: &Lock,
    ) -> Result<(), Error> {
        let shown = ShownLocks {
            locks: &AssociationLocks::default(),
            root: self.files.root(),
            now_ms: clock::now_ms(),
        };
        let mut body = document("prop");
        body.push_str("<D:lockdiscovery>");
        shown.write(lock, &mut body);
        body.push_str("</D:lockdiscovery></D:prop>");
        let head = head.field("Content-Type", XML_TYPE);
        let body = Cow::Owned(body.into_bytes());
        exchange.reply(Response { head, body }).await
    }

    pub(super) async fn unlock(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let token = text(exchange.head(), "lock-token").and_then(|field| {
            let token = field.trim().strip_prefix('<')?;
            token.strip_suffix('>')
        });
        let token = token.ok_or_else(|| Error::BadRequest("the field Lock-Token is missing".to_owned()))?;
        let lock = self.find_lock(token)?;
        let lock = lock.ok_or_else(|| Error::Conflict("this is not locked with that token".to_owned()))?;
        if lock.user != self.identity {
            return Err(Error::Forbidden("another user has this lock".to_owned()));
        }
        let locks = &self.service.locks;
        locks.remove(self.files.association(), &lock).await?;
        reply(exchange, ResponseHead::new(204)).await
    }

    /// Returns the lock with a token, if it applies to the path of the request.
    fn find_lock(&self, token: &str) -> Result<Option<Lock>, Error> {
        let locks = self.locks()?;
        let locks = locks.present();
        let of_entry = locks.of_entry(&self.path.to_string(), clock::now_ms());
        let id = lock_id(token);
        let found = of_entry.into_iter().find(|lock| Some(lock.id) == id);
        Ok(found.cloned())
    }
}

/// Reads the body of a request for a lock. Returns a lock with its scope and owner.
fn requested_lock(body: &[u8]) -> Result<Lock, Error> {
    let request = Element::parse(body)?;
    let scope = request.child("lockscope").filter(|_| request.name.is("lockinfo"));
    let scope = scope.ok_or_else(|| Error::BadRequest("the body is no DAV:lockinfo".to_owned()))?;
    let owner = request.child("owner").map(Element::to_xml).unwrap_or_default();
    if owner.len() > DAV_LOCK_OWNER_MAX_BYTES {
        let detail = format!("the owner of a lock can have at most {DAV_LOCK_OWNER_MAX_BYTES} bytes");
        return Err(Error::TooLarge(detail));
    }
    Ok(Lock {
        is_shared: scope.child("shared").is_some(),
        owner,
        ..Lock::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locks_have_a_scope_and_an_owner() {
        let lock = |scope: &str, owner: &str| {
            let body = format!("<lockinfo xmlns='DAV:'><lockscope>{scope}</lockscope>{owner}</lockinfo>");
            requested_lock(body.as_bytes())
        };
        let exclusive = lock("<exclusive/>", "<owner><href>mailto:a</href></owner>").unwrap();
        assert!(!exclusive.is_shared);
        assert_eq!(
            exclusive.owner,
            "<owner xmlns=\"DAV:\"><href>mailto:a</href></owner>"
        );
        let shared = lock("<shared/>", "").unwrap();
        assert!(shared.is_shared && shared.owner.is_empty());
        let long = "a".repeat(DAV_LOCK_OWNER_MAX_BYTES);
        assert!(lock("", &format!("<owner>{long}</owner>")).is_err());
        assert!(requested_lock(b"<lockinfo xmlns='DAV:'/>").is_err());
        assert!(requested_lock(b"<a><lockscope xmlns='DAV:'/></a>").is_err());
    }
}
