//! The frames that open and close a link.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::{DecodeError, Features, PROTOCOL_VERSION, PeerId, Refusal, check_name, check_realm};

/// The kind of peer that opens a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// An application.
    Client,
    /// Another node of the realm.
    Node,
    /// A node or an operator that requests the channel [`Hello::name`] from a node.
    Channel,
}

/// A node or leaf is of a release that this one does not work with. Clients are never refused for their features.
///
/// The text has no subject, so that it can follow "the node is" or "the leaf plant-1 is". It names no version of the
/// peer, because not every release reports its own correctly.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("older than 0.2.0: upgrade it to 0.2.0 first, or stop all nodes and upgrade them together")]
pub struct TooOld;

impl TooOld {
    /// Checks the features of a node or leaf. One that passes has all features that nodes use between each other.
    pub const fn check(features: Features) -> Result<(), Self> {
        if features.contains(Features::RELEASE_0_2_0) { Ok(()) } else { Err(Self) }
    }
}

/// The dialer's first frame.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// Newest protocol version the sender speaks.
    pub version: u16,
    /// Client, node or channel.
    pub role: Role,
    /// The realm it wants to be in: [`check_realm`]. Over a plain WebSocket it may be empty, for the node's own realm.
    pub realm: String,
    /// A random number that a client keeps across reconnects. Together with the peer id it identifies a publisher and
    /// its sequence numbers.
    pub instance: u64,
    /// A display name, which may be empty: [`check_name`].
    pub name: String,
    /// The sender's features.
    pub features: Features,
}

impl Hello {
    /// Runs [`check_realm`] and [`check_name`], as the receiver of a link with a key will.
    pub fn validate(&self) -> Result<(), DecodeError> {
        check_realm(&self.realm)?;
        check_name(&self.name)
    }

    /// Checks whether a node of `realm` admits the sender. The same rule applies to clients and nodes.
    ///
    /// # Errors
    /// [`Refusal::Version`], [`Refusal::Realm`] or [`Refusal::Protocol`], to send in the goodbye.
    pub fn admitted_to(&self, realm: &str) -> Result<(), Refusal> {
        if self.version < PROTOCOL_VERSION {
            return Err(Refusal::Version { node: PROTOCOL_VERSION });
        }
        if self.instance == crate::stream::instances::DURABLE_INSTANCE {
            return Err(Refusal::Protocol("this instance number is reserved".to_owned()));
        }
        if self.realm != realm {
            return Err(Refusal::Realm(self.realm.clone()));
        }
        Ok(())
    }
}

/// The node's answer to [`Hello`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Welcome {
    /// The version both will speak.
    pub version: u16,
    /// Number of this session on the node.
    pub session: u64,
    /// The node.
    pub node: PeerId,
    /// The features that both sides support.
    pub features: Features,
    /// Entry bytes that may be published before credit returns.
    pub publish_window: u64,
    /// Maximum publishes that await their result. Further ones are refused.
    pub max_open_acks: u64,
    /// Largest payload of one message, in bytes.
    pub max_message_bytes: u64,
    /// Largest headers of one message, in bytes.
    pub max_header_bytes: u64,
    /// Send something at least this often, in milliseconds.
    pub keep_alive_ms: u64,
    /// The node closes the link after this long without receiving anything, in milliseconds.
    pub idle_timeout_ms: u64,
    /// Where its admin server listens, if it has one.
    pub admin: Option<SocketAddr>,
}

/// Last frame of either side.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Goodbye {
    /// The reason for closing.
    pub reason: Refusal,
}

/// A user and password, or a token. `Debug` shows no secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretLogin {
    /// `None` for a token.
    pub user: Option<String>,
    /// The password or token.
    pub secret: String,
}

impl SecretLogin {
    /// The most bytes of both fields, so that they fit in a frame.
    pub const MAX_BYTES: usize = 15 << 10;
}

impl std::fmt::Debug for SecretLogin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SecretLogin").field("user", &self.user).finish_non_exhaustive()
    }
}
