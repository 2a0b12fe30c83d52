//! Lets the leader propose a change only if it will meet the settings for which its permissions were checked.

use serde::{Deserialize, Serialize};
use sinew_stream::{Item, State};
use sinew_wire::stream::{List, Operation, Response, StreamConfig, StreamRules};

use crate::proposals::Lane;

/// The reason with which the leader declines such a change. The client's node then checks it again.
pub(super) const CHANGED: &str = "somebody else is changing the stream";

/// A stream as the client's node has read it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Seen {
    pub(super) name: String,
    /// With the topics that are published to it. `None` if it did not exist.
    pub(super) settings: Option<(StreamConfig, Option<StreamRules>)>,
}

impl Seen {
    pub(super) fn is_current(&self, state: &State) -> bool {
        let settings = match state.subjects(&List { name: Some(self.name.clone()), ..List::default() }) {
            Ok(Response::StreamDetails(mut found, _)) => found.pop().map(|stream| (stream.config, stream.rules)),
            _ => None,
        };
        settings == self.settings
    }
}

/// A change of a stream's settings that is proposed, but not yet applied.
#[derive(Debug)]
pub(super) struct OpenChange {
    pub(super) stream: String,
    /// Its lane, if it relies on a [`Seen`]. No other change of the stream may overtake it.
    pub(super) guarded: Option<Lane>,
}

/// The stream whose settings the item replaces.
pub(super) fn changed_by(item: &Item) -> Option<&str> {
    match item.operation()? {
        Operation::Create(config) | Operation::Update(config) => Some(&config.name),
        Operation::Define(new) | Operation::Declare(new, _) => Some(&new.config.name),
        Operation::Remove(name) => Some(name),
        _ => None,
    }
}
