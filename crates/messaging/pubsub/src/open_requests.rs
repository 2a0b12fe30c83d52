//! The requests that a client has received and may still answer, if its line has the field `replies`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hashbrown::HashMap;
use sinew_access::Replies;

/// Beyond this the oldest request is forgotten. Its reply is then refused, and counts as a denial.
const MAX_REQUESTS: usize = 16_384;

#[derive(Debug, Default)]
pub(crate) struct OpenRequests {
    by_address: HashMap<Arc<str>, Request>,
    by_number: BTreeMap<u64, Arc<str>>,
    last_number: u64,
}

#[derive(Debug)]
struct Request {
    number: u64,
    received: Instant,
    replies: u64,
}

impl Request {
    fn allows(&self, messages: u64, limits: Replies, now: Instant) -> bool {
        self.replies + messages <= limits.max
            && now.saturating_duration_since(self.received) <= Duration::from_secs(limits.seconds)
    }
}

impl OpenRequests {
    /// Another request with the same address starts the count again. Returns whether an open one had to make room.
    pub(crate) fn insert(&mut self, address: &str, limits: Replies, now: Instant) -> bool {
        self.remove(address);

        let mut has_evicted = false;
        while let Some(oldest) = self.by_number.values().next().cloned()
            && (self.by_number.len() >= MAX_REQUESTS || !self.allows(&oldest, 1, limits, now))
        {
            has_evicted |= self.allows(&oldest, 1, limits, now);
            self.remove(&oldest);
        }

        let address = Arc::<str>::from(address);
        self.last_number += 1;
        self.by_number.insert(self.last_number, Arc::clone(&address));
        self.by_address.insert(address, Request { number: self.last_number, received: now, replies: 0 });
        has_evicted
    }

    /// Counts replies, if they are allowed. With no messages it only tells whether one would be.
    pub(crate) fn answer(&mut self, address: &str, messages: u64, limits: Replies, now: Instant) -> bool {
        let open = self.by_address.get_mut(address).filter(|request| request.allows(messages.max(1), limits, now));
        let Some(request) = open else { return false };

        request.replies += messages;
        if !request.allows(1, limits, now) {
            self.remove(address);
        }
        true
    }

    fn allows(&self, address: &str, messages: u64, limits: Replies, now: Instant) -> bool {
        self.by_address.get(address).is_some_and(|request| request.allows(messages, limits, now))
    }

    fn remove(&mut self, address: &str) {
        if let Some(request) = self.by_address.remove(address) {
            self.by_number.remove(&request.number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: Replies = Replies { max: 2, seconds: 10 };

    #[test]
    fn a_request_is_open_until_it_is_answered_expires_or_is_the_oldest_of_too_many() {
        let now = sinew_connection::clock::now();
        let mut open = OpenRequests::default();
        for number in 0..=MAX_REQUESTS {
            assert_eq!(open.insert(&number.to_string(), LIMITS, now), number == MAX_REQUESTS);
        }
        assert!(!open.answer("0", 1, LIMITS, now));
        assert_eq!([0, 3, 1, 1, 0].map(|count| open.answer("1", count, LIMITS, now)), [true, false, true, true, false]);

        let later = now + Duration::from_secs(11);
        assert!(!open.answer("2", 1, LIMITS, later));
        assert!(!open.insert("new", LIMITS, later));
        assert_eq!(open.by_address.len(), 1);
    }
}
