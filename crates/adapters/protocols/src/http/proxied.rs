//! Finds the client behind a proxy on the node's host. Such a proxy connects from loopback, but its clients are not local.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use axum::http::HeaderMap;
use sinew_observe::{CLIENT_ADDRESS_HEADER, FORWARDING_HEADERS, TrustLoopback};

use crate::connection::Remote;

/// Stands for a client whose address is unknown, or is loopback according to the proxy.
const UNKNOWN: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// The refusal of a node that has neither an access list nor `--open`.
pub(super) fn unprotected(trust: TrustLoopback) -> String {
    format!(
        "the node serves other hosts only with an access list (sinew realm new, sinew realm join) or with --open, and {}",
        trust.explanation()
    )
}

/// The client of a request from loopback that is not local. A header can only take rights away.
pub(super) fn client(proxy: Remote, headers: &HeaderMap, trust: TrustLoopback) -> Option<Remote> {
    if !is_loopback(proxy.address.ip()) {
        return None;
    }

    let ip = if trust.distrusts(headers) {
        named_address(headers).filter(|ip| !is_loopback(*ip)).unwrap_or(UNKNOWN)
    } else {
        address_on_another_host(headers)?
    };

    // Encryption is the proxy's job, so logins work as on loopback.
    Some(Remote { address: SocketAddr::new(ip, 0), tls: true, ..proxy })
}

/// The client's address for logs and listings. A client can send these headers too, and a proxy appends to them, so the
/// last value counts.
fn named_address(headers: &HeaderMap) -> Option<IpAddr> {
    let line = FORWARDING_HEADERS.iter().find_map(|name| headers.get_all(*name).iter().next_back())?;
    let last = line.to_str().ok()?.rsplit(',').next()?;

    // `Forwarded` has parameters, such as `for="[2001:db8::7]:4711";proto=https`.
    let mut parameters = last.split(';').filter_map(|parameter| parameter.split_once('='));
    let named = parameters.find(|(name, _)| name.trim().eq_ignore_ascii_case("for")).map_or(last, |(_, value)| value);
    let text = named.trim().trim_matches('"');

    let with_port = text.parse().ok().map(|address: SocketAddr| address.ip());
    with_port.or_else(|| text.trim_matches(['[', ']']).parse().ok())
}

/// The rule of [`TrustLoopback::Always`].
fn address_on_another_host(headers: &HeaderMap) -> Option<IpAddr> {
    let named = headers.get(CLIENT_ADDRESS_HEADER)?;
    let ip = named.to_str().ok().and_then(|text| text.parse().ok()).unwrap_or(UNKNOWN);
    Some(ip).filter(|ip| !is_loopback(*ip))
}

const fn is_loopback(ip: IpAddr) -> bool {
    ip.to_canonical().is_loopback()
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    /// The address that a request from loopback counts as, or `local`.
    fn counts_as(trust: TrustLoopback, lines: &[(&'static str, &'static str)]) -> String {
        let address = SocketAddr::from(([127, 0, 0, 1], 4700));
        let proxy = Remote { address, local: address, tls: false, websocket: false };

        let mut headers = HeaderMap::new();
        for (name, value) in lines {
            headers.append(*name, HeaderValue::from_static(value));
        }
        client(proxy, &headers, trust).map_or_else(|| "local".to_owned(), |client| client.address.ip().to_string())
    }

    #[test]
    fn a_forwarded_request_is_never_local_whatever_it_names() {
        let trust = TrustLoopback::default();
        assert_eq!(counts_as(trust, &[("host", "localhost")]), "local");

        for name in FORWARDING_HEADERS {
            for value in ["127.0.0.1", "::1", "::ffff:127.0.0.1", "for=127.0.0.1", "unknown", ""] {
                assert_eq!(counts_as(trust, &[(name, value)]), "0.0.0.0", "{name}: {value}");
            }
        }
    }

    #[test]
    fn the_address_is_the_one_that_the_last_proxy_has_added() {
        let named = |lines| counts_as(TrustLoopback::default(), lines);

        assert_eq!(named(&[("x-forwarded-for", "127.0.0.1, 192.0.2.7")]), "192.0.2.7");
        assert_eq!(named(&[(CLIENT_ADDRESS_HEADER, "127.0.0.1"), (CLIENT_ADDRESS_HEADER, "192.0.2.7")]), "192.0.2.7");
        assert_eq!(named(&[("forwarded", "for=192.0.2.1, proto=https;For=\"[2001:db8::7]:4711\"")]), "2001:db8::7");
        assert_eq!(named(&[("forwarded", "for=\"[2001:db8::7]\"")]), "2001:db8::7");
    }

    #[test]
    fn the_other_values_trust_more_or_nothing() {
        assert_eq!(counts_as(TrustLoopback::Always, &[("x-forwarded-for", "192.0.2.7")]), "local");
        assert_eq!(counts_as(TrustLoopback::Always, &[(CLIENT_ADDRESS_HEADER, "127.0.0.1")]), "local");
        assert_eq!(counts_as(TrustLoopback::Always, &[(CLIENT_ADDRESS_HEADER, "192.0.2.7")]), "192.0.2.7");
        assert_eq!(counts_as(TrustLoopback::Never, &[]), "0.0.0.0");
    }
}
