//! Answers other nodes' questions about local services.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use hashbrown::HashMap;
use sinew_connection::clock;
use sinew_overlay::Ask;
use sinew_wire::PeerId;
use tokio::sync::{mpsc, watch};

use crate::find::facts::Departure;
use crate::find::listing::{Extra, Version};
use crate::find::protocol::{Answer, Callable, Detail, MAX_ANSWER, MAX_DEPARTURES, MAX_INSTANCES, Question};
use crate::find::state::{DiscoveryState, left_ms};
use crate::leases::Instance;

/// Maximum nodes that the rate limiter tracks. Further nodes within the same second are refused.
const MAX_ASKERS: usize = 4_096;

/// Answers the questions of other nodes, from the snapshot of the leases.
pub(crate) async fn answer_all(
    shared: Arc<DiscoveryState>,
    mut asks: mpsc::Receiver<Ask>,
    mut stop: watch::Receiver<bool>,
) {
    let mut rates = RateLimiter::new(f64::from(shared.config.asks_per_second));
    loop {
        let ask = tokio::select! {
            _ = stop.wait_for(|stop| *stop) => return,
            ask = asks.recv() => ask,
        };
        let Some(ask) = ask else { return };
        let now = clock::now();
        match rates.allow(ask.from, now).then(|| Question::decode(&ask.body)).flatten() {
            Some(Question::Search(search)) => shared.answer_search(ask, search),
            Some(question) => {
                if let Some(answer) = shared.answer(&ask.from, question, MAX_ANSWER, now) {
                    ask.reply(answer);
                }
            }
            // Dropping the request refuses it.
            None => shared.counts.asks_refused.inc(),
        }
    }
}

impl DiscoveryState {
    /// The answer to any question but a search. A page of instances has at most `max_bytes`.
    pub(crate) fn answer(&self, asker: &PeerId, question: Question, max_bytes: usize, now: Instant) -> Option<Bytes> {
        let region = self.config.region.clone();
        let answer = match question {
            Question::Search(_) | Question::Unused0 | Question::Unused2 | Question::Unused3 => return None,
            Question::Absent => return Some(self.absent_nodes(now)),
            Question::Changed { names } => {
                self.noticed(*asker, names);
                Answer::Noted
            }
            Question::Listing { name, start, max } => {
                self.add_reader(&name, *asker);

                // In this order, every instance that the page lacks because it has departed is among the departures.
                let (instances, more) = self.page(&name, start, max, max_bytes - MAX_DEPARTURES * DEPARTURE_BYTES, now);
                let departures = self.own_departures(&name, now);
                let split = |(detail, extra): (Detail, Extra)| {
                    let version = extra.version;
                    (detail, extra, version)
                };
                let instances = instances.into_iter().map(split).collect();
                Answer::Listing { name, region, instances, more, departures }
            }
        };

        self.counts.asks_answered.inc();
        Some(answer.encode())
    }

    /// Some instances, and whether more follow.
    fn page(&self, name: &str, start: u32, max: u32, max_bytes: usize, now: Instant) -> (Vec<(Detail, Extra)>, bool) {
        let max = (max as usize).min(MAX_INSTANCES);
        let mut page = Vec::new();
        let snapshot = self.snapshot.load();
        let Some(service) = snapshot.get(name) else { return (page, false) };

        // Stop at the last instance, because `live_from` wraps around.
        let start = start as usize;
        let rest = service.len().saturating_sub(start);
        let mut left = max_bytes - OVERHEAD - name.len() - self.config.region.len();
        for instance in service.live_from(start, now).take(rest) {
            let detail = Detail {
                provider: instance.owner.peer,
                instance: instance.owner.instance,
                metadata: instance.metadata.to_vec(),
                ttl_ms: left_ms(instance.expires, now),
                callable: callable_of(instance),
            };
            let login = instance.login.as_deref().map(str::to_owned);
            let bytes = bytes_of(&detail) + EXTRA_BYTES + login.as_ref().map_or(0, String::len);
            if page.len() == max || bytes > left {
                return (page, true);
            }

            left -= bytes;
            let age_ms = u64::try_from(instance.age(now).as_millis()).unwrap_or(u64::MAX);
            let version = Version { lease: instance.lease, number: instance.stamp.version };
            page.push((detail, Extra { number: instance.number, login, age_ms, version }));
        }
        (page, false)
    }

    fn own_departures(&self, name: &str, now: Instant) -> Vec<(Departure, u32)> {
        let state = self.state.lock();
        let own = state.departures.of(name, now).filter(|(node, ..)| *node == self.node);
        let mut own: Vec<_> = own.map(|(_, departure, age)| (departure, age.as_millis() as u32)).collect();
        drop(state);

        own.sort_unstable_by_key(|(_, age_ms)| *age_ms);
        own.truncate(MAX_DEPARTURES);
        own
    }
}

/// Upper bounds on the encoded sizes of a departure, and of an [`Extra`] without its login.
const DEPARTURE_BYTES: usize = 21;
const EXTRA_BYTES: usize = 37;

/// Upper bound on the size of an answer without its strings and instances.
const OVERHEAD: usize = 64;

/// Upper bound on the encoded size of an instance.
fn bytes_of(detail: &Detail) -> usize {
    let cache = detail.callable.as_ref().and_then(|callable| callable.procedure.cache.as_ref());
    let vary = cache.map_or(0, |cache| cache.vary.iter().map(|header| 8 + header.len()).sum());
    128 + detail.metadata.iter().map(|(key, value)| 16 + key.len() + value.len()).sum::<usize>() + vary
}

fn callable_of(instance: &Instance) -> Option<Callable> {
    let procedure = instance.procedure.as_deref()?.clone();
    Some(Callable { id: instance.number, procedure, health: instance.health })
}

/// A token bucket per node. The burst is half a second's worth of questions.
struct RateLimiter {
    per_second: f64,
    askers: HashMap<PeerId, (f64, Instant)>,
}

impl RateLimiter {
    fn new(per_second: f64) -> Self {
        Self { per_second, askers: HashMap::new() }
    }

    fn allow(&mut self, node: PeerId, now: Instant) -> bool {
        let burst = (self.per_second / 2.0).max(1.0);
        if self.askers.len() >= self.askers.capacity().min(MAX_ASKERS) && !self.askers.contains_key(&node) {
            // After a second of silence a bucket is full, so it is dropped before the table grows.
            self.askers.retain(|_, (_, last)| now.saturating_duration_since(*last).as_secs() < 1);
            if self.askers.len() >= MAX_ASKERS {
                return false;
            }
        }
        let (left, last) = self.askers.entry(node).or_insert((burst, now));
        *left = (*left + now.saturating_duration_since(*last).as_secs_f64() * self.per_second).min(burst);
        *last = now;
        if *left < 1.0 {
            return false;
        }
        *left -= 1.0;
        true
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn node(n: u16) -> PeerId {
        let mut key = [0; 32];
        key[..2].copy_from_slice(&n.to_le_bytes());
        PeerId::from_public_key(key)
    }

    #[test]
    fn nodes_that_no_longer_ask_make_room_for_new_ones() {
        let mut limiter = RateLimiter::new(10.0);
        let start = Instant::now();

        assert!((0..1_000).all(|n| limiter.allow(node(n), start + Duration::from_secs(n.into()))));
        assert!(limiter.askers.len() < 10);
    }

    #[test]
    fn each_node_has_a_rate_of_its_own() {
        let mut rates = RateLimiter::new(100.0);
        let now = Instant::now();
        let allowed = |rates: &mut RateLimiter, of, now| (0..1_000).filter(|_| rates.allow(of, now)).count();
        assert_eq!(allowed(&mut rates, node(1), now), 50);
        assert_eq!(allowed(&mut rates, node(2), now), 50);
        assert_eq!(allowed(&mut rates, node(1), now + Duration::from_millis(100)), 10);
        assert_eq!(allowed(&mut rates, node(1), now + Duration::from_secs(3_600)), 50);
    }

    #[test]
    fn the_rate_limiter_tracks_a_bounded_number_of_nodes() {
        let mut rates = RateLimiter::new(100.0);
        let now = Instant::now();
        let allowed = (0..10_000).filter(|n| rates.allow(node(*n), now)).count();
        assert_eq!((allowed, rates.askers.len()), (MAX_ASKERS, MAX_ASKERS));
        assert!(rates.allow(node(9_999), now + Duration::from_secs(2)));
        assert_eq!(rates.askers.len(), 1);
    }
}
