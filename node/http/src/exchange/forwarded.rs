//! Fields in which trusted proxies describe the client of a request.

use std::net::SocketAddr;

use filegrid_net::{Proxies, names_https};

use super::codec::RequestHead;

/// Returns the address of the client, which a trusted proxy may have named.
pub(super) fn client_of(head: &RequestHead, peer: SocketAddr, proxies: &Proxies) -> SocketAddr {
    if !proxies.contains(peer.ip()) {
        return peer;
    }
    let forwarded = head.joined_headers("forwarded");
    let x_forwarded_for = head.joined_headers("x-forwarded-for");
    let client = proxies.client(peer.ip(), forwarded.as_deref(), x_forwarded_for.as_deref());
    SocketAddr::new(client, if client == peer.ip() { peer.port() } else { 0 })
}

/// Returns true if a trusted proxy says that the client uses HTTPS.
pub(super) fn has_https_proxy(head: &RequestHead, peer: SocketAddr, proxies: &Proxies) -> bool {
    if !proxies.contains(peer.ip()) {
        return false;
    }
    let forwarded = head.joined_headers("forwarded");
    let x_forwarded_proto = head.joined_headers("x-forwarded-proto");
    names_https(forwarded.as_deref(), x_forwarded_proto.as_deref())
}
