//! The topics on which a client's writes were interrupted, until it has repeated them.
//!
//! Only the session that has stored a message publishes it. If the client leaves first, nobody does.

use std::collections::BTreeSet;

use sinew_wire::stream::{Operation, Response};

use super::republish::topics_of;

/// At this many topics, their gaps are reported at once.
const MAX_TOPICS: usize = 4_096;

#[derive(Debug, Default)]
pub(super) struct Doubts {
    topics: BTreeSet<String>,
    /// The number of the latest of these writes.
    last: u64,
}

impl Doubts {
    pub(super) fn note(&mut self, number: u64, operation: &Operation, response: &Response) {
        match response {
            Response::Interrupted => {
                self.topics.extend(topics_of(operation).map(str::to_owned));
                self.last = self.last.max(number);
            }
            Response::NotExecuted(_) => {}
            // A client repeats its writes in order, so the earlier ones are settled too.
            _ if number >= self.last && !self.topics.is_empty() => self.topics.clear(),
            _ => {}
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.topics.len() >= MAX_TOPICS
    }

    pub(super) fn take(&mut self) -> BTreeSet<String> {
        std::mem::take(&mut self.topics)
    }
}

#[test]
fn a_doubt_lasts_until_the_latest_interrupted_write_has_an_outcome() {
    let write =
        |topic: &str| Operation::Append(sinew_wire::stream::Append { topic: topic.into(), ..Default::default() });
    let stored = Response::Appended(Default::default());

    let mut doubts = Doubts::default();
    doubts.note(1, &write("a"), &Response::Interrupted);
    doubts.note(2, &write("b"), &Response::Interrupted);
    doubts.note(1, &write("a"), &stored);
    doubts.note(2, &write("b"), &Response::unavailable("no leader"));
    assert!(doubts.topics.contains("b"));

    doubts.note(2, &write("b"), &stored);
    assert!(doubts.take().is_empty());
}
