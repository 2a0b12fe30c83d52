//! A proxy on the node's host connects from loopback, which would make all its clients local. So it can name them.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use axum::http::HeaderMap;

use crate::connection::Remote;

/// Not `X-Forwarded-For`: proxies that check logins themselves send that too, and rely on being local.
const HEADER: &str = "sinew-client-address";

pub(super) const UNPROTECTED: &str =
    "the node serves other hosts only with an access list (sinew realm new, sinew realm join) or with --open";

/// The client on another host that a local proxy names. The header can only take rights away.
pub(super) fn client(proxy: Remote, headers: &HeaderMap) -> Option<Remote> {
    let named = headers.get(HEADER).filter(|_| is_loopback(proxy.address.ip()))?;
    let ip = named.to_str().ok().and_then(|text| text.parse().ok()).unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED));

    // Encryption is the proxy's job, so logins work as on loopback.
    (!is_loopback(ip)).then_some(Remote { address: SocketAddr::new(ip, 0), tls: true, ..proxy })
}

const fn is_loopback(ip: IpAddr) -> bool {
    ip.to_canonical().is_loopback()
}
