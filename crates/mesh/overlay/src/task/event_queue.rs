//! Events that wait for the event channel.
//!
//! For connection changes, only the peer is queued, and only once. When it reaches the front, the event is the
//! difference between its last reported state and its current one. So the queue is bounded by the number of peers and
//! never loses a change.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;

use hashbrown::{HashMap, HashSet};
use sinew_wire::PeerId;
use tokio::sync::mpsc::Sender;
use tokio::sync::mpsc::error::TrySendError;

use super::peer::Peer;
use crate::Event;
use crate::shared::Shared;

/// Maximum messages, requests and links in this queue. The channel holds more.
const CAPACITY: usize = 64;

#[expect(clippy::large_enum_variant, reason = "few items wait, and a link is moved once")]
enum Item {
    State(PeerId),
    Ready(Event),
    Addresses,
}

#[derive(Default)]
pub(super) struct EventQueue {
    queue: VecDeque<Item>,
    queued_peers: HashSet<PeerId>,
    addresses_queued: bool,
    /// For each peer reported as connected: its value of `Peer::member`, and whether the path was direct.
    reported: HashMap<PeerId, (u64, bool)>,
    /// Number of queued messages, requests and links.
    items: usize,
}

impl EventQueue {
    pub(super) fn has_room(&self) -> bool {
        self.items < CAPACITY
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(super) fn has_peer_changes(&self) -> bool {
        !self.queued_peers.is_empty()
    }

    pub(super) fn peer_changed(&mut self, peer: PeerId) {
        if self.queued_peers.insert(peer) {
            self.queue.push_back(Item::State(peer));
        }
    }

    pub(super) fn addresses_changed(&mut self) {
        if !self.addresses_queued {
            self.addresses_queued = true;
            self.queue.push_back(Item::Addresses);
        }
    }

    /// Queues a message, a request or a link.
    pub(super) fn push(&mut self, event: Event) {
        self.items += 1;
        self.queue.push_back(Item::Ready(event));
    }

    /// Moves events to the channel until it is full.
    pub(super) fn deliver(&mut self, events: &Sender<Event>, peers: &HashMap<PeerId, Peer>, shared: &Shared) {
        while !self.queue.is_empty() {
            let permit = match events.try_reserve() {
                Ok(permit) => permit,
                Err(TrySendError::Full(())) => return,
                Err(TrySendError::Closed(())) => {
                    // Without a receiver, discard everything. That refuses the queued requests.
                    *self = Self::default();
                    return;
                }
            };
            let event = match self.queue.pop_front() {
                Some(Item::State(peer)) => self.change(peer, peers),
                Some(Item::Ready(event)) => {
                    self.items -= 1;
                    Some(event)
                }
                Some(Item::Addresses) => {
                    self.addresses_queued = false;
                    Some(Event::ListenAddresses(shared.addresses.load().to_vec()))
                }
                None => None,
            };
            let Some(event) = event else { continue };
            if let Event::Message { body, .. } = &event {
                shared.counters.messages_received.fetch_add(1, Ordering::Relaxed);
                shared.counters.message_bytes_received.fetch_add(body.len() as u64, Ordering::Relaxed);
            }
            permit.send(event);
        }
    }

    /// The event for a peer's unreported change, if there is one.
    fn change(&mut self, peer: PeerId, peers: &HashMap<PeerId, Peer>) -> Option<Event> {
        self.queued_peers.remove(&peer);
        let now = peers.get(&peer).filter(|peer| peer.is_member());
        let now = now.and_then(|peer| Some((peer.member?, peer.is_direct())));
        match (self.reported.get(&peer).copied(), now) {
            (None, Some((admission, direct))) => {
                self.reported.insert(peer, (admission, direct));
                Some(Event::Connected { peer, direct })
            }
            (Some(_), None) => {
                self.reported.remove(&peer);
                Some(Event::Disconnected { peer })
            }
            (Some((before, _)), Some((admission, _))) if before != admission => {
                // It disconnected and reconnected. `Connected` follows next.
                self.reported.remove(&peer);
                self.queued_peers.insert(peer);
                self.queue.push_front(Item::State(peer));
                Some(Event::Disconnected { peer })
            }
            (Some((_, before)), Some((admission, direct))) if before != direct => {
                self.reported.insert(peer, (admission, direct));
                Some(Event::Path { peer, direct })
            }
            _ => None,
        }
    }
}
