//! Connection to one server of a directory. It always has TLS before the first password.

use bytes::BytesMut;
use filegrid_outbound::{ByteStream, Connector, shorten};
use hyper::Uri;
use ldap3_proto::proto::{
    LdapBindCred, LdapBindRequest, LdapDerefAliases, LdapExtendedRequest, LdapFilter, LdapMsg, LdapOp,
    LdapResult, LdapResultCode, LdapSearchRequest, LdapSearchScope,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::entry::Entry;
use super::reply::take_message;
use crate::limits::TEXT_MAX_BYTES;

/// RFC 4511 §4.14.1.
const START_TLS: &str = "1.3.6.1.4.1.1466.20037";
/// Bytes that are read at a time.
const READ_BYTES: usize = 16 << 10;
const UNEXPECTED: &str = "the server has sent an unexpected reply";

/// Address of a server.
pub(crate) struct ServerUrl {
    host: String,
    port: u16,
    /// True for `ldap://`, whose connections begin without TLS.
    needs_start_tls: bool,
}

/// Connection on which one request runs at a time.
pub(super) struct Connection<S = Box<dyn ByteStream>> {
    stream: S,
    received: Vec<u8>,
    last_id: i32,
}

/// Request for entries.
pub(super) struct Search<'a> {
    pub(super) base: &'a str,
    /// `None` reads the base itself.
    pub(super) filter: Option<LdapFilter>,
    pub(super) attributes: &'a [&'a str],
    /// Number of entries after which the server ends the search.
    pub(super) max_count: usize,
}

/// Result of a [`Search`].
pub(super) enum Found {
    /// All matching entries.
    All(Vec<Entry>),
    /// Some of them. A limit of the request or of the server has ended the search.
    Some(Vec<Entry>),
    /// The base does not exist, or is hidden.
    NoBase,
}

impl ServerUrl {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let parsed = text.parse::<Uri>().ok().and_then(|url| {
            let (needs_start_tls, usual_port) = match url.scheme_str()?.to_ascii_lowercase().as_str() {
                "ldap" => (true, 389),
                "ldaps" => (false, 636),
                _ => return None,
            };
            let host = url.host().filter(|host| !host.is_empty())?;
            let port = match url.authority()?.as_str().strip_prefix(host)? {
                "" => usual_port,
                rest => rest.strip_prefix(':')?.parse().ok()?,
            };
            (url.path() == "/" && url.query().is_none()).then(|| Self {
                host: host.to_owned(),
                port,
                needs_start_tls,
            })
        });
        parsed.ok_or_else(|| "expected ldaps://HOST or ldap://HOST, perhaps with a port".to_owned())
    }
}

/// Describes a refusal with the server's own text, which has the sub-codes of Active Directory.
pub(super) fn describe(result: &LdapResult) -> String {
    let text = shorten(result.message.trim_matches(['\0', '\n']), TEXT_MAX_BYTES);
    format!("{:?} {text}", result.code).trim_end().to_owned()
}

impl Connection {
    /// Connects to a server. The caller limits the time of this and of each request.
    pub(super) async fn open(connector: &Connector, url: &str) -> Result<Self, String> {
        let url = ServerUrl::parse(url)?;
        let connected = connector.connect(&url.host, url.port).await;
        let mut plain = Connection::over(connected.map_err(|error| error.text)?);
        if url.needs_start_tls {
            plain.ask_for_tls().await?;
        }
        // Bytes from before the handshake are dropped here, so nobody on the way can insert a reply.
        let secured = connector.start_tls(&url.host, plain.stream).await;
        Ok(Self::over(secured.map_err(|error| error.text)?))
    }

    /// Sends a password, which must not be empty: servers accept an empty one as an anonymous login.
    pub(super) async fn bind(&mut self, dn: &str, password: &str) -> Result<LdapResult, String> {
        if dn.is_empty() || password.is_empty() {
            return Err("the name or the password is empty".to_owned());
        }
        let request = LdapBindRequest {
            version: 3,
            dn: dn.to_owned(),
            cred: LdapBindCred::Simple(password.to_owned()),
        };
        self.send(LdapOp::BindRequest(request)).await?;
        match self.receive().await? {
            LdapOp::BindResponse(response) => Ok(response.res),
            _ => Err(UNEXPECTED.to_owned()),
        }
    }

    /// Returns the entries that match. Referrals to other servers are ignored.
    pub(super) async fn search(&mut self, search: Search<'_>) -> Result<Found, String> {
        let (scope, filter) = match search.filter {
            Some(filter) => (LdapSearchScope::Subtree, filter),
            None => (
                LdapSearchScope::Base,
                LdapFilter::Present("objectClass".to_owned()),
            ),
        };
        // `1.1` asks for no attribute, and an empty list would ask for all (RFC 4511 §4.5.1.8).
        let attributes = if search.attributes.is_empty() {
            &["1.1"]
        } else {
            search.attributes
        };
        let request = LdapSearchRequest {
            base: search.base.to_owned(),
            scope,
            aliases: LdapDerefAliases::Never,
            sizelimit: i32::try_from(search.max_count).unwrap_or(i32::MAX),
            timelimit: 0,
            typesonly: false,
            filter,
            attrs: attributes.iter().map(|name| (*name).to_owned()).collect(),
        };
        self.send(LdapOp::SearchRequest(request)).await?;
        let mut entries = Vec::new();
        let mut is_all = true;
        let result = loop {
            match self.receive().await? {
                LdapOp::SearchResultEntry(entry) if entries.len() < search.max_count => {
                    entries.push(Entry::of(entry, search.attributes)?);
                }
                // Samba ignores the limit of the request.
                LdapOp::SearchResultEntry(_) => is_all = false,
                LdapOp::SearchResultReference(_) => {}
                LdapOp::SearchResultDone(result) => break result,
                _ => return Err(UNEXPECTED.to_owned()),
            }
        };
        match result.code {
            LdapResultCode::Success if is_all => Ok(Found::All(entries)),
            LdapResultCode::Success | LdapResultCode::SizeLimitExceeded => Ok(Found::Some(entries)),
            LdapResultCode::NoSuchObject => Ok(Found::NoBase),
            _ => Err(format!("the server has refused a search: {}", describe(&result))),
        }
    }
}

impl<S: ByteStream> Connection<S> {
    fn over(stream: S) -> Self {
        Self {
            stream,
            received: Vec::new(),
            last_id: 0,
        }
    }

    async fn ask_for_tls(&mut self) -> Result<(), String> {
        let request = LdapExtendedRequest {
            name: START_TLS.to_owned(),
            value: None,
        };
        self.send(LdapOp::ExtendedRequest(request)).await?;
        match self.receive().await? {
            LdapOp::ExtendedResponse(response) if response.res.code == LdapResultCode::Success => Ok(()),
            LdapOp::ExtendedResponse(response) => Err(format!(
                "the server refuses StartTLS: {}; give it a certificate",
                describe(&response.res)
            )),
            _ => Err(UNEXPECTED.to_owned()),
        }
    }

    async fn send(&mut self, operation: LdapOp) -> Result<(), String> {
        self.last_id = self.last_id.saturating_add(1);
        let mut bytes = BytesMut::new();
        let sent = async {
            ldap3_lber::write::encode_into(&mut bytes, LdapMsg::new(self.last_id, operation).into())?;
            self.stream.write_all(&bytes).await?;
            self.stream.flush().await
        };
        sent.await
            .map_err(|error| format!("cannot send a request: {error}"))
    }

    /// Returns the next reply to the last request.
    async fn receive(&mut self) -> Result<LdapOp, String> {
        loop {
            match take_message(&mut self.received)? {
                Some(message) if message.msgid == self.last_id => {
                    // A server that sends without a pause must not keep the thread from other directories.
                    tokio::task::consume_budget().await;
                    return Ok(message.op);
                }
                Some(_) => return Err("the server is closing the connection".to_owned()),
                None => {}
            }
            let mut limited = (&mut self.stream).take(READ_BYTES as u64);
            match limited.read_buf(&mut self.received).await {
                Ok(0) => return Err("the server has closed the connection".to_owned()),
                Ok(_) => {}
                Err(error) => return Err(format!("cannot read a reply: {error}")),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_has_only_a_host_and_a_port() {
        let address = |text| ServerUrl::parse(text).map(|url| (url.host, url.port, url.needs_start_tls));
        assert_eq!(address("ldap://dc1"), Ok(("dc1".to_owned(), 389, true)));
        assert_eq!(address("LDAPS://dc1/"), Ok(("dc1".to_owned(), 636, false)));
        assert_eq!(
            address("ldaps://[::1]:3269"),
            Ok(("[::1]".to_owned(), 3269, false))
        );
        for text in [
            "dc1",
            "https://dc1",
            "ldap://a@dc1",
            "ldap://dc1/dc=a",
            "ldap://dc1:70000",
        ] {
            assert!(address(text).is_err(), "{text}");
        }
    }
}
