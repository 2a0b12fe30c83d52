//! Takes back a round of plain publishes of which a copy may still be on its way to the log.
//!
//! The log executes one write for each number of a writer, and answers any other with the response of the first. A
//! *fence* is a write that has the number of the round and stores nothing. So either the round is in the log already, and
//! the fence gets its response, or no copy of the round is ever executed.

use sinew_stream::{ClientId, Item, PlainRun};
use sinew_wire::stream::{Rejection, Response};

/// No client may publish here, and no stream may store it. So only a fence gets a response that names this topic.
const TOPIC: &str = "$store.fence";

pub(super) fn item(writer: ClientId, number: u64) -> Item {
    let run = PlainRun { publisher: writer.peer, topic: TOPIC.to_owned(), messages: 0, bytes: 0, any_id: false };
    Item::Plain { writer, number, runs: vec![run] }
}

/// Whether the log has executed the fence, and not the round.
pub(super) fn has_held(response: &Response) -> bool {
    matches!(response, Response::Skipped(_, Rejection::NoStreamFor(topic)) if topic == TOPIC)
}
