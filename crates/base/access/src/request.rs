//! The requests of the access channel. Each is JSON, and is answered with `{"Ok":...}` or `{"Err":...}`.

use serde::{Deserialize, Serialize};

use crate::certificate::Certificate;

/// A request of an operator or node to a node.
#[derive(Debug, Serialize, Deserialize)]
pub enum Request {
    /// A node shows its certificate. Answer: [`JoinAnswer`].
    Join(Introduction),
    /// Compares lists. Holds a `request` message of [`Spread`](crate::Spread). Answer: an `update` message.
    Sync(String),
    /// Offers a new list by its signature file, `access.sig`. The receiver answers whether it wants the list. If it
    /// does, the sender follows up with the list as plain text, not JSON. The receiver then answers whether it has
    /// adopted the list.
    Offer(String),
    /// The proof that the receiver's key or invite is revoked. Answer: `null`.
    Revoked(String),
    /// Answer: one report per node, starting with the receiver's own.
    Report {
        /// What the reports contain.
        detail: Detail,
        /// Whether to ask the other nodes too.
        all: bool,
    },
    /// Answer: the text of a stored list, or `null`.
    Stored {
        /// The list's `access.sig`.
        head: String,
        /// Whether to ask the other nodes too.
        all: bool,
    },
    /// Answer: the audit log.
    Log,
}

/// What a report contains besides the node's status.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Detail {
    /// Nothing.
    None,
    /// Its refusals.
    Denied,
    /// The signatures of its stored lists.
    History,
    /// The connections that this unsigned list would close.
    DryRun(String),
}

/// What two nodes need from each other to connect over the overlay.
#[derive(Debug, Serialize, Deserialize)]
pub struct Introduction {
    /// The sender's certificate.
    pub certificate: Certificate,
    /// The sender's overlay addresses.
    pub mesh: Vec<String>,
    /// A message of [`Spread`](crate::Spread): a `request` from the dialer, or an `update` in the answer.
    pub sync: String,
}

/// The answer to [`Request::Join`].
#[derive(Debug, Serialize, Deserialize)]
pub enum JoinAnswer {
    /// The receiver introduces itself in turn.
    Admitted(Box<Introduction>),
    /// The proof that the dialer's key or invite is revoked.
    Revoked(String),
}
