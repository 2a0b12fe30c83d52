//! Linearizable reads. Each reader takes a rising ticket, and one ReadIndex request serves all tickets so far.

use std::collections::VecDeque;

use super::fields::{put_numbers, take_numbers};

/// Raft drops a request silently, for example during an election.
const RETRY_MS: u64 = 200;
/// Beyond this many, the newest confirmation is merged with the next.
const MAX_CONFIRMED: usize = 64;

#[derive(Default)]
pub(super) struct Reads {
    /// Distinguishes this run's requests from those of other replicas and earlier runs.
    run: u64,
    requests: u64,
    pub(super) wanted: u64,
    answered: u64,
    retry_at: u64,
    /// Tickets and the index that they wait for.
    confirmed: VecDeque<(u64, u64)>,
}

impl Reads {
    pub(super) fn new(run: u64) -> Self {
        Self { run, ..Self::default() }
    }

    /// The context of the request to send now. Each is unique, so that a late heartbeat response cannot confirm it.
    pub(super) fn request(&mut self, now: u64) -> Option<Vec<u8>> {
        (self.wanted > self.answered && now >= self.retry_at).then(|| {
            (self.requests, self.retry_at) = (self.requests + 1, now + RETRY_MS);
            let mut context = Vec::with_capacity(24);
            put_numbers(&[self.run, self.requests, self.wanted], &mut context);
            context
        })
    }

    pub(super) fn confirm(&mut self, mut context: &[u8], index: u64) {
        if let Some([run, _, ticket]) = take_numbers(&mut context)
            && run == self.run
            && ticket > self.answered
        {
            (self.answered, self.retry_at) = (ticket, 0);
            self.confirmed.truncate(MAX_CONFIRMED);
            self.confirmed.push_back((ticket, index));
        }
    }

    /// The highest ticket that has become readable.
    pub(super) fn release(&mut self, applied: u64) -> Option<u64> {
        let readable = self.confirmed.iter().take_while(|(_, index)| *index <= applied).count();
        self.confirmed.drain(..readable).next_back().map(|(ticket, _)| ticket)
    }
}
