//! The first line of each side.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use bytes::{BufMut, BytesMut};
use serde::{Deserialize, Serialize};

use crate::error::Violation;
use crate::headers::HeaderSupport;
use crate::parse::{self, Operation};

/// The server version that clients see. They need strict semver with the major version 2, and some send atomic
/// batches only from 2.12 on.
pub const VERSION: &str = concat!("2.12.0-sinew.", env!("CARGO_PKG_VERSION"));

/// The level of JetStream's API. Clients ask for 2 to allow atomic batches or schedules in a stream.
pub const API_LEVEL: u8 = 2;

/// What a node tells a client about itself, at the start and after changes.
#[derive(Debug, Clone, Serialize)]
pub struct Info {
    /// The node's id.
    pub server_id: String,
    /// The node's name.
    pub server_name: String,
    /// The address at which the client has reached the node.
    pub host: IpAddr,
    /// The listener's port.
    pub port: u16,
    /// The largest message, headers included.
    pub max_payload: usize,
    /// The number of the connection.
    pub client_id: u64,
    /// The client's address.
    pub client_ip: IpAddr,
    /// Some clients send their login only if this is set.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub auth_required: bool,
    /// The challenge that a client signs with its nkey.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub nonce: String,
    /// The TLS handshake follows this line.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub tls_required: bool,
    /// The client needs a certificate.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub tls_verify: bool,
    /// `host:port` of the listeners that the client can fail over to.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub connect_urls: Vec<String>,
    /// "Lame duck mode": the node is draining.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ldm: bool,
}

impl Info {
    /// Describes a connection to `local` that needs neither TLS nor a login. The node's id and name are empty.
    pub const fn new(client_id: u64, local: SocketAddr, client_ip: IpAddr, max_payload: usize) -> Self {
        Self {
            server_id: String::new(),
            server_name: String::new(),
            host: local.ip().to_canonical(),
            port: local.port(),
            max_payload,
            client_id,
            client_ip,
            auth_required: false,
            nonce: String::new(),
            tls_required: false,
            tls_verify: false,
            connect_urls: Vec::new(),
            ldm: false,
        }
    }

    /// Appends the `INFO` line.
    pub fn write(&self, output: &mut BytesMut) {
        #[derive(Serialize)]
        struct Line<'a> {
            #[serde(flatten)]
            info: &'a Info,
            version: &'a str,
            go: &'a str,
            proto: u8,
            headers: bool,
            jetstream: bool,
            api_lvl: u8,
        }
        output.put_slice(b"INFO ");
        let line =
            Line { info: self, version: VERSION, go: "", proto: 1, headers: true, jetstream: true, api_lvl: API_LEVEL };
        serde_json::to_writer(output.writer(), &line).expect("texts and numbers can be written to memory");
        output.put_slice(b"\r\n");
    }
}

/// A client's options and login. `Debug` shows no secret.
#[derive(Clone, Default, Deserialize)]
pub struct Connect {
    verbose: Option<bool>,
    pedantic: Option<bool>,
    echo: Option<bool>,
    headers: Option<bool>,
    no_responders: Option<bool>,
    protocol: Option<u8>,
    /// The language of the client library.
    pub lang: Option<String>,
    /// The version of the client library.
    pub version: Option<String>,
    /// The name that the client gives itself.
    pub name: Option<String>,
    /// The user of a login with a password.
    pub user: Option<String>,
    /// The password.
    pub pass: Option<String>,
    /// The token of a login without a user.
    pub auth_token: Option<String>,
    /// The public key of a login with a signature.
    pub nkey: Option<String>,
    /// The signature of [`Info::nonce`].
    pub sig: Option<String>,
}

/// The options of a [`Connect`], with the defaults of nats-server.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Options {
    pub(crate) verbose: bool,
    pub(crate) pedantic: bool,
    pub(crate) echo: bool,
    pub(crate) headers: HeaderSupport,
    /// The client accepts further `INFO` lines.
    pub(crate) updates: bool,
}

impl Connect {
    /// Reads the first line without consuming it. Returns `None` if it is incomplete, and the defaults if it is another
    /// operation, as when a person types.
    pub fn peek(input: &[u8]) -> Result<Option<Self>, Violation> {
        match parse::line(input)?.map(parse::operation).transpose()? {
            Some(Operation::Connect(json)) => Self::parse(json).map(Some),
            other => Ok(other.map(|_| Self::default())),
        }
    }

    pub(crate) fn parse(json: &[u8]) -> Result<Self, Violation> {
        let connect: Self = serde_json::from_slice(json).map_err(|_| Violation::UnknownOperation)?;
        if connect.wants_no_responders() && connect.options().headers == HeaderSupport::None {
            return Err(Violation::NoRespondersWithoutHeaders);
        }
        Ok(connect)
    }

    /// Whether a request that nobody receives is answered with the status 503.
    pub fn wants_no_responders(&self) -> bool {
        self.no_responders == Some(true)
    }

    pub(crate) fn options(&self) -> Options {
        Options {
            verbose: self.verbose != Some(false),
            pedantic: self.pedantic != Some(false),
            echo: self.echo != Some(false),
            headers: match (self.headers, self.lang.as_deref()) {
                (Some(true), Some("java")) => HeaderSupport::Ascii,
                (Some(true), _) => HeaderSupport::Utf8,
                _ => HeaderSupport::None,
            },
            updates: self.protocol >= Some(1),
        }
    }
}

impl fmt::Debug for Connect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connect").field("name", &self.name).field("options", &self.options()).finish_non_exhaustive()
    }
}
