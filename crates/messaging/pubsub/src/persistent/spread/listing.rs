//! Answers a neighbour's request for a page of stamps. The request says where to begin, so nothing is kept between pages.

use std::time::Instant;

use sinew_wire::spread::{Note, Place};
use sinew_wire::stamps::{StampWriter, Stamped};

use super::flight::Flight;
use crate::persistent::digest::{Differences, PAGES_PER_TURN};
use crate::persistent::history::History;

#[derive(Debug)]
pub(super) struct Listing {
    number: u64,
    differences: Differences,
    stamps: StampWriter,
}

impl Listing {
    pub(super) fn new(number: u64, differences: Differences) -> Self {
        Self { number, differences, stamps: StampWriter::default() }
    }

    /// Searches for a while. Once the page is sent, this returns its bytes.
    pub(super) fn advance(&mut self, flight: &Flight, history: &History, now: Instant) -> Option<usize> {
        for _ in 0..PAGES_PER_TURN {
            let Some((walk, values)) = self.differences.walk().zip(self.differences.next()) else {
                return Some(self.send(None, flight, history, now));
            };

            for value in &values {
                let topic = value.topic();
                if self.stamps.as_bytes().len() >= flight.batch_bytes() {
                    return Some(self.send(Some(Place { walk, topic }), flight, history, now));
                }
                self.stamps.push(Stamped { topic, stamp: value.stamp(), record_len: value.encoded().len() as u32 });
            }
        }
        None
    }

    fn send(&self, next: Option<Place<'_>>, flight: &Flight, history: &History, now: Instant) -> usize {
        let list = self.stamps.as_bytes();
        let page = Note::Stamps { number: self.number, next, list };
        if list.is_empty() {
            flight.send_note(&page, now);
        } else {
            let remote = &flight.remote;
            let shared = remote.is_current_release().then(|| Note::Shared(history.shared_with(remote.node())));
            flight.send_stamps(shared.into_iter().chain([page]), now);
        }
        list.len()
    }
}
