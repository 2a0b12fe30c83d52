//! How a peer has reached this node, and what that proves about the peer.

use std::net::SocketAddr;

use sinew_access::{Certificate, Login, Origin};
use sinew_admission::{origin_of_link, origin_of_socket};
use sinew_connection::Greeting;
use sinew_wire::Refusal;

/// What an HTTP listener knows about a client that speaks Sinew's protocol in a plain WebSocket.
#[derive(Debug, Clone, Copy)]
pub struct WebClient<'a> {
    /// For display: `ws` or `wss`.
    pub transport: &'static str,
    /// The client's address. Behind a proxy on this host, it is never a loopback address.
    pub remote: SocketAddr,
    /// Whether the listener or a proxy on this host provides TLS.
    pub encrypted: bool,
    /// The login of the client's TLS certificate, on a listener where the certificate is the login.
    pub certified: Option<Login<'a>>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Arrival<'a> {
    /// Over a link whose handshake has proven the peer's key.
    Link,
    /// Over a plain WebSocket. The id of such a link is no key, and proves nothing to the access list.
    Web(&'a WebClient<'a>),
}

impl<'a> Arrival<'a> {
    pub(super) fn origin(self, greeting: &Greeting) -> Origin {
        match self {
            Self::Link => origin_of_link(greeting),
            Self::Web(client) => origin_of_socket(client.remote, client.encrypted),
        }
    }

    pub(super) const fn transport(self, greeting: &Greeting) -> &'static str {
        match self {
            Self::Link => greeting.transport.as_str(),
            Self::Web(client) => client.transport,
        }
    }

    /// The login of a peer that has sent a password or token. As in HTTP, a TLS certificate takes precedence.
    pub(super) fn login_with(self, secret: Login<'a>) -> Login<'a> {
        match self {
            Self::Link => secret,
            Self::Web(client) => client.certified.unwrap_or(secret),
        }
    }

    /// The login of a peer that has sent no password or token.
    pub(super) fn login_without_secret(
        self,
        greeting: &Greeting,
        certificate: Option<&'a Certificate>,
    ) -> Result<Login<'a>, Refusal> {
        match (self, certificate) {
            (Self::Link, _) => Ok(Login::Key(greeting.peer, certificate)),
            (Self::Web(client), None) => Ok(client.certified.unwrap_or(Login::Anonymous)),
            (Self::Web(_), Some(_)) => Err(Refusal::Denied(
                "a plain WebSocket proves no key, so a certificate is no login: use a password or token".to_owned(),
            )),
        }
    }
}
