//! What a client presents when it connects.

use serde::{Deserialize, Serialize};
use sinew_access::Login;
use sinew_peers::{ClientEntry, Gateway, LoginError, NewClient};
use sinew_wire::Refusal;

use crate::certificate::Names;
use crate::connection::Remote;

/// Has no `Debug`, so that no secret reaches a log. Nodes send it to each other as JSON, for tickets.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Credentials {
    Anonymous,
    Password {
        user: String,
        password: String,
    },
    /// `name.secret`, or a JWT.
    Token(String),
    Certificate(Names),
    Nkey {
        nkey: String,
        nonce: String,
        signature: String,
    },
}

impl Credentials {
    /// The size of a token, or of a user and password.
    pub(crate) fn secret_bytes(&self) -> usize {
        match self {
            Self::Password { user, password } => user.len() + password.len(),
            Self::Token(token) => token.len(),
            Self::Anonymous | Self::Certificate(_) | Self::Nkey { .. } => 0,
        }
    }
}

pub(crate) struct Hello {
    pub(crate) protocol: &'static str,
    /// The name that the client gives itself.
    pub(crate) name: String,
    pub(crate) credentials: Credentials,
    pub(crate) remote: Remote,
}

impl Hello {
    /// Admits the client and enters it in the node's table of clients.
    pub(super) async fn log_in(self, gateway: &Gateway) -> Result<ClientEntry, Refusal> {
        let Self { protocol, name, credentials, remote } = self;
        let login = match &credentials {
            Credentials::Anonymous => Login::Anonymous,
            Credentials::Password { user, .. } if user.is_empty() => Login::Anonymous,
            Credentials::Password { user, password } => Login::Secret { name: user, secret: password },
            Credentials::Token(token) => gateway.access().await.token_login(token),
            Credentials::Certificate(names) => names.login(&*gateway.access().await),
            Credentials::Nkey { nkey, nonce, signature } => Login::Nkey { nkey, nonce: nonce.as_bytes(), signature },
        };
        let client = NewClient {
            protocol,
            transport: remote.transport(),
            remote: remote.address,
            port: remote.local.port(),
            encrypted: remote.tls,
            name,
        };
        gateway.login(client, login).await.map_err(|error| match error {
            LoginError::Access(refusal) => access_refused(refusal),
            error => error.into(),
        })
    }
}

/// Clients give up after a denial. If the fault is this node's, they should try again or elsewhere.
pub(super) fn access_refused(refusal: sinew_access::Refusal) -> Refusal {
    match refusal {
        sinew_access::Refusal::NoList
        | sinew_access::Refusal::OlderThanBackup
        | sinew_access::Refusal::AwaitsBackup
        | sinew_access::Refusal::ListUnconfirmed
        | sinew_access::Refusal::NodeExpelled
        | sinew_access::Refusal::IssuerUnavailable => Refusal::Unavailable(refusal.to_string()),
        _ => Refusal::Denied(refusal.to_string()),
    }
}
