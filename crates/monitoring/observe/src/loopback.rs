//! Decides whether an HTTP request from the node's own host is local. A reverse proxy on that host connects from there
//! too, so its clients would otherwise get the rights of local programs.

use axum::http::HeaderMap;

/// The header with which a proxy names its client to Sinew.
pub const CLIENT_ADDRESS_HEADER: &str = "sinew-client-address";

/// The headers that mark a request as forwarded, whatever their values are.
pub const FORWARDING_HEADERS: [&str; 4] = [CLIENT_ADDRESS_HEADER, "x-real-ip", "x-forwarded-for", "forwarded"];

/// Which connections from the node's own host get the rights of local programs. The Unix socket always has them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum TrustLoopback {
    /// All, except HTTP and WebSocket requests with a header that says that a proxy has forwarded them.
    #[default]
    UnlessForwarded,
    /// Also forwarded requests, for a proxy that checks logins itself. On the HTTP listeners, the header
    /// `Sinew-Client-Address` can still name another host.
    Always,
    /// None, for a proxy that adds no header.
    Never,
}

impl TrustLoopback {
    /// Whether a request from this host with these headers must be treated like one from another host.
    pub fn distrusts(self, headers: &HeaderMap) -> bool {
        match self {
            Self::UnlessForwarded => FORWARDING_HEADERS.iter().any(|name| headers.contains_key(*name)),
            Self::Always => false,
            Self::Never => true,
        }
    }

    /// Tells the sender of a refused request why it has not counted as local.
    pub const fn explanation(self) -> &'static str {
        match self {
            Self::UnlessForwarded => {
                "a request that a proxy has forwarded is not local; if the proxy checks logins itself, set \
                 proxy.trust_loopback = always"
            }
            Self::Always => "the header Sinew-Client-Address names another host",
            Self::Never => "no network connection is local, because the node has proxy.trust_loopback = never",
        }
    }
}
