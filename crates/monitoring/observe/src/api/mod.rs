//! The answers of the admin server that a node writes and the `sinew` command reads. `docs/reference/admin.md` explains
//! their fields.
//!
//! The command may be older or newer than the node, so a reader skips unknown fields and accepts missing ones. A field
//! is an `Option` if its default would make the command say something false. For the same reason, a state is text and
//! no enum.

#![allow(missing_docs)]

mod health;
mod snapshots;

pub use health::{CheckState, Facts, Failing, MajoritySite, Report, Store, StoredTopics};
pub use snapshots::{
    Access, Bootstrap, Busiest, Client, Drained, Failure, Forgotten, Load, Loads, MayStop, Memory, Mesh, Missing,
    Named, Node, Peer, Pool, SlowSubscription, Topic, Traffic,
};
