//! What nodes ask each other, and their answers. Both are JSON, so that later versions can add fields.

use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "ask", rename_all = "snake_case")]
pub enum Question {
    /// Answered by [`Changes`]. The first one starts the node's recording.
    Topics { since: Option<Mark> },
    /// Answered by a list of [`Last`].
    Values { topics: Vec<String>, preview: Option<usize> },
    /// Answered by [`Rows`]: the clients whose name, login, address or patterns contain `text`.
    Clients { text: String, limit: usize },
    /// Answered by whether the session existed.
    Disconnect { session: u64 },
    /// Answered by [`Rows`].
    Denials { limit: usize },
    /// Answered by [`Calls`].
    Calls { service: String },
    /// Answered by the [`sinew_observe::api::Load`] of each procedure, by name.
    Load,
    /// Answered by the names of the procedures that have a provider on the node.
    Procedures,
}

/// A moment in a node's recording.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    /// A random number.
    pub recording: u64,
    pub micros: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Changes {
    /// What to send with the next question.
    pub mark: Mark,
    /// The topics with new messages, each with the number of all its messages on this node.
    pub topics: Vec<(String, u64)>,
    pub is_full: bool,
    /// The patterns of the node's views of retained values, each with the number of its views.
    pub views: Vec<(String, u64)>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Last {
    pub topic: String,
    pub age_ms: u64,
    /// As the client gets it.
    pub message: Value,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Rows {
    /// As the client gets them.
    pub rows: Vec<Value>,
    /// With those beyond the limit.
    pub total: usize,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Calls {
    /// The calls that this node has sent, by provider.
    pub sent: Vec<Sent>,
    /// The instances on this node, and the names of their clients.
    pub clients: Vec<(u64, String)>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Sent {
    pub node: String,
    pub instance: u64,
    pub calls: u64,
    /// With the errors of the application.
    pub failed: u64,
    pub latency_us: Option<u64>,
    /// The node's circuit breaker keeps calls from it.
    pub is_avoided: bool,
}
