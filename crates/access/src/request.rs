//! The requests of the access channel. Each is JSON, and gets one answer: `{"Ok":...}` or `{"Err":...}`.

use serde::{Deserialize, Serialize};

use crate::certificate::Certificate;

/// A request of an operator or node to a node.
#[derive(Debug, Serialize, Deserialize)]
pub enum Request {
    /// A node shows its certificate. Answer: [`JoinAnswer`].
    Join(Introduction),
    /// Compares lists. Holds a `request` message of [`Spread`](crate::Spread). Answer: an `update` message.
    Sync(String),
    /// A new `access.sig`. Answer: whether to send the list. If so, the next message is the plain text of the list,
    /// and its answer says whether that list is now the current one.
    Offer(String),
    /// The proof that the receiver's key or invite is revoked. Answer: `null`.
    Revoked(String),
    /// Answer: a list of reports, the receiver's first.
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
