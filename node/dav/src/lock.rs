//! `LOCK` and `UNLOCK`.

use std::borrow::Cow;

use filegrid_auth::Scope;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_files::Lock;
use filegrid_http::exchange::{Exchange, Response, ResponseHead};

use super::headers::{Depth, lock_seconds, required_text};
use super::properties::{XML_TYPE, document, write_lock};
use super::xml::Element;
use super::{DavRequest, missing_parent, reply};
use crate::limits::{DAV_LOCK_OWNER_MAX_BYTES, REQUEST_BODY_MAX_BYTES};

impl DavRequest<'_> {
    pub(super) async fn lock(&self, exchange: &mut Exchange) -> Result<(), Error> {
        self.files.require(Scope::FileCreate)?;
        let body = exchange.read_body(REQUEST_BODY_MAX_BYTES).await?;
        let row = self.files.visible_row(&self.path)?;
        let conditions = self.check_conditions(exchange.head(), row.as_ref()).await?;
        let expires_ms = clock::now_ms() + 1000 * i64::try_from(lock_seconds(exchange.head())).unwrap_or(0);
        if body.trim_ascii().is_empty() {
            let renewed = self
                .files
                .renew_lock(&self.path, &self.known_locks, expires_ms)
                .await?;
            let detail = "cannot renew a lock: the field If has no token that this user holds for the path";
            let lock = renewed.ok_or_else(|| Error::ConditionFailed(detail.to_owned()))?;
            return self
                .reply_with_lock(exchange, self.head(exchange, 200), &lock)
                .await;
        }
        let requested = Lock {
            expires_ms,
            is_deep: Depth::is_deep(exchange.head())?,
            ..requested_lock(&body)?
        };
        let locked = self
            .files
            .lock(&self.path, requested, &self.known_locks, conditions);
        let (lock, is_created) = locked.await.map_err(missing_parent)?;
        let head = self.head(exchange, if is_created { 201 } else { 200 });
        let head = head.field("Lock-Token", &format!("<{}>", lock.token()));
        self.reply_with_lock(exchange, head, &lock).await
    }

    async fn reply_with_lock(
        &self,
        exchange: &mut Exchange,
        head: ResponseHead,
        lock: &Lock,
    ) -> Result<(), Error> {
        let mut body = document("prop");
        body.push_str("<D:lockdiscovery>");
        write_lock(lock, &self.files, clock::now_ms(), &mut body);
        body.push_str("</D:lockdiscovery></D:prop>");
        let head = head.field("Content-Type", XML_TYPE);
        let body = Cow::Owned(body.into_bytes());
        exchange.reply(Response { head, body }).await
    }

    pub(super) async fn unlock(&self, exchange: &mut Exchange) -> Result<(), Error> {
        // Some clients leave out the brackets.
        let token = required_text(exchange.head(), "Lock-Token")?
            .trim()
            .trim_matches(['<', '>']);
        self.files.unlock(&self.path, token).await?;
        reply(exchange, self.head(exchange, 204)).await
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
