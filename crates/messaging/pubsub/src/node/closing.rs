//! What is left for another node when this one shuts down.

use std::sync::Arc;

use sinew_core::Batch;
use sinew_observe::DropReason;
use sinew_wire::MeshControl;

use super::Remote;
use super::losses::is_of_clients;
use crate::node_queue::Sent;

/// The clients' messages that another node has not confirmed, or has missed without knowing it.
#[derive(Debug, Default)]
pub struct Undelivered {
    /// How many they are.
    pub messages: u64,
    /// The patterns of the subscribers that have not been told. A pattern may be listed twice.
    pub patterns: Vec<String>,
}

impl Remote {
    /// From now on, [`Remote::undelivered`] counts every message that is dropped.
    pub fn begin_closing(&self) {
        self.state.lock().losses.is_closing = true;
    }

    /// A number that changes whenever the node acknowledges frames. `None` while there is no link.
    pub fn progress(&self) -> Option<u64> {
        let state = self.state.lock();
        state.link.as_ref().map(|_| state.in_flight.acknowledged())
    }

    /// Drops the queued messages, and sends their counts to their subscribers instead.
    pub fn discard_queue(self: &Arc<Self>) {
        let mut state = self.state.lock();
        for item in state.queue.drain() {
            state.slots.abandon(&item);
            self.drop_locked(&mut state, &item, DropReason::NodeGone);
        }
        self.after_push(state);
    }

    /// Discards the queue, and sums up what the node may lack.
    pub fn undelivered(self: &Arc<Self>) -> Undelivered {
        self.discard_queue();

        let state = self.state.lock();
        let mut messages = state.losses.messages;
        let mut patterns: Vec<String> = state.missed.patterns().map(str::to_owned).collect();
        for sent in state.in_flight.iter() {
            let (topic, count, to) = match sent {
                Sent::Run(item, _) => (&item.slice.run().topic, item.messages() as u64, &*item.to),
                Sent::Abandoned(run) => (&run.topic, run.messages, &*run.to),
                Sent::Control(_) | Sent::Piece(..) => continue,
            };
            if is_of_clients(topic) {
                messages += count;
                patterns.extend(to.listeners.iter().map(|listener| listener.pattern.as_str().to_owned()));
            }
        }

        for control in state.in_flight.control_frames().chain(&state.controls) {
            if let MeshControl::MissedBy { pattern, .. } | MeshControl::Overlooked { pattern, .. } = control {
                patterns.push(pattern.clone());
            }
        }

        patterns.retain(|pattern| !sinew_topic::is_internal(pattern));
        Undelivered { messages, patterns }
    }
}
