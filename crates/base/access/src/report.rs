//! What nodes report to the operator. Sent as JSON, so that later versions can add fields.

use serde::{Deserialize, Serialize};
use sinew_wire::PeerId;

use crate::certificate::Certificate;
use crate::text::Timestamp;

/// Why a request about the access list failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum AccessError {
    /// The node has no invite.
    #[error("the node has not joined the realm; on its host, run: sinew realm join INVITE")]
    NotJoined,
    /// The node has joined, but has no valid list. It accepts an offer.
    #[error("the node has not received an access list yet")]
    NoList,
    /// The sender may not make this request.
    #[error("{0}")]
    Denied(String),
    /// Any other failure.
    #[error("{0}")]
    Failed(String),
}

/// Whether a node has contributed to its [`NodeReport`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeState {
    /// It has answered.
    Answered,
    /// It is a member, but did not answer in time.
    Silent,
    /// It has failed or left.
    Down,
}

/// The state of one node. The fields after `state` are empty unless it has answered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NodeReport {
    /// The node's key.
    pub key: PeerId,
    /// The name that it gives itself.
    pub name: String,
    /// The certificate from its invite.
    pub certificate: Option<Certificate>,
    /// Whether its key ends with its process, so that it cannot return after a restart.
    #[serde(default)]
    pub unsaved_key: bool,
    /// The IPv4 addresses of its host, sorted, as far as they are known.
    #[serde(default)]
    pub hosts: Vec<String>,
    /// Whether it has answered.
    pub state: NodeState,
    /// Whether it has joined the realm.
    pub joined: bool,
    /// Its wall clock.
    pub clock: Timestamp,
    /// Its `access.sig`.
    pub head: Option<String>,
    /// Whether its list is saved or confirmed.
    #[serde(default)]
    pub confirmed: Option<bool>,
    /// Whether it has written the list of `head` to its disk, as far as it keeps lists. Release 0.2.0 does not say.
    #[serde(default)]
    pub saved: Option<bool>,
    /// Whether it was started with `--open`.
    pub started_open: bool,
    /// The client connections that it has closed since it received this list.
    pub closed: u64,
    /// Its [`FIELDS`](crate::FIELDS).
    pub fields: Vec<String>,
    /// Why its health check fails.
    pub problem: Option<String>,
    /// Its refusals, if requested.
    pub denied: Vec<DeniedRow>,
    /// The rows that it has dropped because the table was full.
    pub denied_evicted: u64,
    /// The result of a dry run, if requested.
    pub would_close: Vec<Closing>,
    /// The number of its retained values that the dry run's list would remove.
    #[serde(default)]
    pub would_remove: u64,
    /// The `access.sig` of each list that it has stored, oldest first, if requested.
    pub history: Vec<String>,
    /// The nodes with a saved key that it knows, and that are not up.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stopped: Vec<StoppedNode>,
    /// The nodes that it does not expect back, because they have retired or an operator has forgotten them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub forgotten: Vec<PeerId>,
}

/// A node that may start again with the list that it has saved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoppedNode {
    /// The node's key.
    pub key: PeerId,
    /// The name that it gives itself.
    pub name: String,
    /// The certificate from its invite.
    pub certificate: Option<Certificate>,
}

impl NodeReport {
    /// A report with nothing from the node itself.
    pub fn new(key: PeerId, name: String, certificate: Option<Certificate>, state: NodeState) -> Self {
        Self {
            key,
            name,
            certificate,
            unsaved_key: false,
            hosts: Vec::new(),
            state,
            joined: false,
            clock: Timestamp::from_unix(0),
            head: None,
            confirmed: None,
            saved: None,
            started_open: false,
            closed: 0,
            fields: Vec::new(),
            problem: None,
            denied: Vec::new(),
            denied_evicted: 0,
            would_close: Vec::new(),
            would_remove: 0,
            history: Vec::new(),
            stopped: Vec::new(),
            forgotten: Vec::new(),
        }
    }
}

/// All refusals of one action of one peer on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeniedRow {
    /// The peer's key or login id.
    pub key: Option<PeerId>,
    /// The name of its line or certificate, or its unverified user name followed by `?`.
    pub name: Option<String>,
    /// Where it last connected from.
    pub address: String,
    /// `sinew`, `nats`, `mqtt` or `http`.
    pub protocol: String,
    /// A verb, `connect`, or `join` for a node.
    pub action: String,
    /// The topic, pattern or service, or for `connect` the user or certificate name. The client chose this text.
    pub subject: String,
    /// Why it was last refused.
    pub reason: String,
    /// False if the list was open, so that the action went ahead.
    pub enforced: bool,
    /// How often it was refused.
    pub count: u64,
    /// The first time.
    pub first: Timestamp,
    /// The last time.
    pub last: Timestamp,
}

/// A connection that a list would close.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Closing {
    /// The peer's key or login id.
    pub key: Option<PeerId>,
    /// A client's name, as in [`DeniedRow::name`], or the node's name.
    pub name: Option<String>,
    /// A client's protocol, as in [`DeniedRow::protocol`].
    #[serde(default)]
    pub protocol: String,
    /// Where a client is connected from.
    pub address: String,
    /// Whether it is the reporting node itself that would be shut out.
    pub node: bool,
    /// The refusal.
    pub reason: String,
}

/// Serializes types by their text form.
macro_rules! serde_as_text {
    ($($type:ty),+) => {$(
        impl Serialize for $type {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl<'de> Deserialize<'de> for $type {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
            }
        }
    )+};
}

serde_as_text!(Certificate, Timestamp);
