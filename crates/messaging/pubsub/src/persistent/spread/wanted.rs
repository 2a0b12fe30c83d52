//! The offered values that this node has asked for. It asks one neighbour at a time for each topic.

use std::time::{Duration, Instant};

use hashbrown::HashMap;
use sinew_topic::Topic;
use sinew_wire::PeerId;
use sinew_wire::retained::Stamp;
use sinew_wire::spread::Cause;

use super::held::Version;

/// Further offers are left to a repair.
const MAX_TOPICS: usize = 65_536;

/// If a neighbour has answered no request for this long, another one is asked too. A large value can take that long on a
/// thin link.
pub(super) const PATIENCE: Duration = Duration::from_secs(20);

#[derive(Debug, Default)]
pub(super) struct Wanted {
    requests: HashMap<Topic, Request>,
    /// When each neighbour has last answered a request, for as long as that prolongs the others.
    answered: HashMap<PeerId, Instant>,
}

#[derive(Debug)]
pub(super) struct Request {
    pub(super) stamp: Stamp,
    pub(super) to: PeerId,
    pub(super) cause: Cause,
    sent: Instant,
    /// The newest offer that has come since.
    pub(super) next: Option<Version>,
}

impl Wanted {
    pub(super) fn len(&self) -> usize {
        self.requests.len()
    }

    /// Whether a value that a repair has offered is still missing.
    pub(super) fn has_repairs(&self) -> bool {
        self.requests.values().any(|request| request.cause == Cause::Repair)
    }

    /// Returns whether to ask for the offered value now. Call it only if [there is room](Self::has_room_for).
    pub(super) fn add(&mut self, offer: &Version, now: Instant) -> bool {
        if let Some(request) = self.requests.get_mut(&offer.topic) {
            if request.next.as_ref().is_none_or(|next| next.stamp < offer.stamp) {
                request.next = Some(offer.clone());
            }
            return false;
        }

        let request = Request { stamp: offer.stamp, to: offer.from, cause: offer.cause, sent: now, next: None };
        self.requests.insert(offer.topic.clone(), request);
        true
    }

    pub(super) fn has_room_for(&self, topic: &Topic) -> bool {
        self.requests.len() < MAX_TOPICS || self.requests.contains_key(topic)
    }

    /// Whether this node has asked for exactly this version.
    pub(super) fn awaits(&self, version: &Version) -> bool {
        self.requests.get(&version.topic).is_some_and(|request| request.stamp == version.stamp)
    }

    /// Whether this node has asked for this version or a newer one.
    pub(super) fn includes(&self, topic: &Topic, stamp: Stamp) -> bool {
        self.requests.get(topic).is_some_and(|request| request.stamp >= stamp)
    }

    /// Ends the request that this value answers.
    pub(super) fn answered(&mut self, value: &Version, now: Instant) -> Option<Request> {
        let request = self.requests.get(&value.topic).filter(|request| request.stamp <= value.stamp)?;
        if request.to == value.from && request.cause == Cause::Repair {
            self.answered.insert(value.from, now);
        }
        self.requests.remove(&value.topic)
    }

    /// Ends and returns the requests that are unlikely to be answered.
    pub(super) fn give_up(&mut self, is_member: impl Fn(&PeerId) -> bool, now: Instant) -> Vec<Request> {
        self.answered.retain(|_, at| now < *at + PATIENCE);

        let is_late = |request: &Request| now >= request.sent + PATIENCE && !self.answered.contains_key(&request.to);
        let ended = self.requests.extract_if(|_, request| is_late(request) || !is_member(&request.to));
        let requests = ended.map(|(_, request)| request).collect();

        self.requests.shrink_to_fit();
        requests
    }
}
