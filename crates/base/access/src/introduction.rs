//! What two nodes say on a new connection of the overlay, before either admits the other.
//!
//! Both ends send the same messages at the same time, each as four bytes of length in big endian, followed by JSON:
//!
//! 1. The [`realm_proof`]. If the other end's proof is wrong, a node says nothing more.
//! 2. A [`Hello`].
//! 3. A [`Verdict`] on the other end's certificate.
//! 4. A second verdict, if exactly one end was admitted. That end has just received the list, and now checks the other
//!    end with it.

use serde::{Deserialize, Serialize};
use sinew_wire::PeerId;

use crate::certificate::Certificate;
use crate::crypto::Hash;
use crate::realm::Realm;

/// Shows that `from` knows the realm's public recovery key, without revealing the realm. Only `from` can use it.
pub fn realm_proof(realm: &Realm, from: PeerId, to: PeerId) -> String {
    Hash::of(&[format!("sinew introduction 1\n{realm} {from} {to}").as_bytes()]).to_string()
}

/// Who the sender is.
#[derive(Debug, Serialize, Deserialize)]
pub enum Hello {
    /// A node.
    Node {
        /// The certificate from its invite.
        certificate: Box<Certificate>,
        /// A `request` message of [`Spread`](crate::Spread).
        sync: String,
    },
    /// A command with the realm key or the recovery key, which looks for a member. It gets the URLs of the member's
    /// client listeners in place of a verdict, and then opens the access channel on the stream.
    Operator,
}

/// What the sender's list says about the receiver.
#[derive(Debug, Serialize, Deserialize)]
pub enum Verdict {
    /// The receiver is a node of the realm.
    Admitted {
        /// An `update` message of [`Spread`](crate::Spread).
        sync: String,
        /// Whether the sender's list is saved or confirmed.
        confirmed: bool,
    },
    /// The proof that the receiver's key or invite is revoked.
    Revoked(String),
    /// Why the receiver is not admitted.
    Refused(String),
    /// The sender cannot tell.
    NoList,
}
