//! Keeps foreign web pages out.
//!
//! Any page can send requests to `localhost`, or open a WebSocket to it. CORS only hides the response, so the node has
//! to refuse the request itself.

use std::net::IpAddr;

use axum::http::{HeaderMap, HeaderValue, header};
use sinew_link::split_host;

/// The entries of `http.origins`: an origin, a host name for all its schemes and ports, or `*`.
#[derive(Debug)]
pub(super) struct Origins(Vec<String>);

/// Checks an entry of the setting `http.origins`.
pub fn check_origin_entry(entry: &str) -> Result<(), String> {
    if entry == "*" || host_of(&normalize(entry)).is_some() {
        return Ok(());
    }
    Err(format!("{entry:?} is not an origin such as https://app.example.com, a host name, or *"))
}

/// Browsers send origins in lower case, without a default port or a slash.
fn normalize(entry: &str) -> String {
    let entry = entry.trim().trim_end_matches('/').to_ascii_lowercase();
    let default_port = if entry.starts_with("https://") { ":443" } else { ":80" };
    entry.strip_suffix(default_port).filter(|_| entry.contains("://")).unwrap_or(&entry).to_owned()
}

fn authority_of(origin: &str) -> &str {
    origin.split_once("://").map_or(origin, |(_, authority)| authority)
}

fn host_of(origin: &str) -> Option<&str> {
    let (host, port) = split_host(authority_of(origin))?;
    port.is_none_or(|port| port.parse::<u16>().is_ok()).then_some(host)
}

fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

impl Origins {
    pub(super) fn new(entries: &[String]) -> Self {
        Self(entries.iter().map(|entry| normalize(entry)).collect())
    }

    /// The error says why the request is refused. Any site may link to what `is_public`: it holds no data.
    pub(super) fn check(&self, headers: &HeaderMap, is_public: bool) -> Result<(), String> {
        if self.0.iter().any(|entry| entry == "*") {
            return Ok(());
        }
        let text = |name| headers.get(name).map(|value| normalize(&String::from_utf8_lossy(value.as_bytes())));
        let authority = text("host").unwrap_or_default();
        let host = host_of(&authority).ok_or("the Host header is missing or invalid")?;
        // With DNS rebinding, a foreign page reaches the node under the page's own host name.
        let is_listed = self.0.iter().any(|entry| host_of(entry) == Some(host));
        if !(is_listed || host == "localhost" || host.parse::<IpAddr>().is_ok()) {
            return Err(format!(
                "the host name {host} is not allowed: add it to the node's setting http.origins. Behind a proxy on the \
                 node's host that adds no header such as X-Forwarded-For, also set proxy.trust_loopback = never, or all its clients are local"
            ));
        }
        match (text("origin"), text("sec-fetch-site").as_deref()) {
            (Some(origin), _) if self.allows(&origin, host) => Ok(()),
            (Some(origin), _) if origin == "null" => {
                Err("pages without an origin, such as local files, are not allowed: serve the page over HTTP"
                    .to_owned())
            }
            (Some(origin), _) => {
                Err(format!("the origin {origin} is not allowed: add it to the node's setting http.origins"))
            }
            (None, None | Some("same-origin" | "none")) => Ok(()),
            (None, Some(_)) if is_public => Ok(()),
            // An image or a link has no Origin, and could consume the messages of a queue group.
            (None, Some(_)) => Err("a request from another site needs an Origin header".to_owned()),
        }
    }

    fn allows(&self, origin: &str, node: &str) -> bool {
        let Some(host) = host_of(origin) else { return false };
        let is_listed = self.0.iter().any(|entry| [origin, authority_of(origin), host].contains(&entry.as_str()));
        is_listed || host == node || is_loopback(host) && is_loopback(node)
    }
}

/// The CORS headers for a request that has passed the check.
pub(super) fn cors_headers(request: &HeaderMap) -> HeaderMap {
    let mut headers = HeaderMap::new();
    let Some(origin) = request.get(header::ORIGIN) else { return headers };
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone());
    headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("*"));
    for (asked, allowed) in [
        (header::ACCESS_CONTROL_REQUEST_HEADERS, header::ACCESS_CONTROL_ALLOW_HEADERS),
        (header::ACCESS_CONTROL_REQUEST_METHOD, header::ACCESS_CONTROL_ALLOW_METHODS),
    ] {
        if let Some(wanted) = request.get(asked) {
            headers.insert(allowed, wanted.clone());
            headers.insert(header::ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static("600"));
        }
    }
    headers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_own_host_and_listed_origins_pass() {
        let origins = Origins::new(&["HTTPS://App.example:443/".to_owned(), "node1".to_owned()]);
        for (host, name, value, passes) in [
            ("localhost:4700", "accept", "*/*", true),
            ("[::1]:4700", "origin", "http://localhost:3000", true),
            ("node1:4700", "origin", "https://app.example", true),
            ("node1:4700", "origin", "http://app.example", false),
            ("node1:4700", "origin", "https://app.example.other", false),
            ("10.0.0.1", "origin", "http://10.0.0.2", false),
            ("rebound.example", "origin", "http://rebound.example", false),
            ("localhost", "origin", "null", false),
            ("localhost", "sec-fetch-site", "cross-site", false),
            ("localhost", "sec-fetch-site", "none", true),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert("host", HeaderValue::from_static(host));
            headers.insert(name, HeaderValue::from_static(value));
            assert_eq!(origins.check(&headers, false).is_ok(), passes, "{headers:?}");
        }
        assert!(check_origin_entry("https://app.example/page").is_err());
    }
}
