//! Keeps the latest updates from ending with a node that closes.
//!
//! A closing node passes on nothing, and in a large realm all its neighbours may be closing too. So the node also sends
//! its recent updates to an *heir*, and asks further heirs until one confirms that it stays. If that heir closes
//! soon afterwards, it hands these updates over in turn.

use std::cell::LazyCell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use sinew_topic::Topic;
use sinew_wire::PeerId;
use sinew_wire::spread::{Cause, Note};

use super::flight::Flight;
use super::outbox::Reason;
use super::state::{Contact, HandOver, PASS_ON_TIME, Spread, is_gone};
use crate::hub::PubSub;
use crate::node::Remote;
use crate::retained::value::{Value, wall_clock};
use crate::retained::values::Values;

/// By this age, the neighbours have asked for an update whose message was dropped.
const RECENT: Duration = Duration::from_secs(60);

/// How long a closing node waits, for each heir that it has asked, before it asks one more. An heir may be dead, or be
/// behind a slow link that many closing nodes share.
const HEIR_PATIENCE: Duration = Duration::from_secs(1);

impl PubSub {
    /// Queues all copies that wait for room, so that a drain delivers them. The node passes on no further updates.
    pub fn hand_over_retained(&self, now: Instant) {
        let remotes = self.remotes().into_iter();
        let with_drops: Vec<_> =
            remotes.filter(|remote| remote.stats().dropped > 0).map(|remote| remote.node()).collect();

        let mut spread = self.0.spread.lock();
        // A shutdown after a drain comes here again.
        if std::mem::replace(&mut spread.is_closing, true) {
            return;
        }

        let read = self.0.reader(&spread);
        let tables = Arc::clone(&spread.tables);
        let recent = LazyCell::new(|| recently_set(&tables, Some(self.node()), RECENT));

        for Contact { outbox, is_neighbour, .. } in spread.contacts.values_mut() {
            // The neighbour would ask for the values of dropped messages only when this node has gone.
            if *is_neighbour && with_drops.contains(&outbox.flight.remote.node()) {
                recent.iter().for_each(|topic| _ = outbox.add(topic, Reason::Wanted(Cause::Repair)));
            }
            outbox.hand_over(&read, now);
        }

        let may_be_spreading = |at: Option<Instant>| at.is_some_and(|at| now < at + PASS_ON_TIME);
        if may_be_spreading(spread.hand_over.inherited_at) {
            // The inherited updates have aged while their node was waiting for an heir.
            spread.hand_over.topics = recently_set(&tables, None, RECENT);
        } else if may_be_spreading(spread.hand_over.updated_at) {
            spread.hand_over.topics = recently_set(&tables, Some(self.node()), PASS_ON_TIME);
        }
        spread.ask_heir(&read, now);
        spread.wake();
    }

    /// The number of updates that a closing node is still handing over. It is 0 once an heir has confirmed them, and
    /// while all other members are closing too.
    pub fn retained_to_hand_over(&self) -> usize {
        let hand_over = &self.0.spread.lock().hand_over;
        if hand_over.heirs.is_empty() { 0 } else { hand_over.topics.len() }
    }

    /// The number of updates that may be lost if a closing node discards its queues now: those that no heir has
    /// confirmed, or whose copies no neighbour has acknowledged.
    pub fn retained_at_risk(&self) -> usize {
        let unacknowledged = self.0.spread.lock().neighbour_flights().map(Flight::own_updates).min();
        self.retained_to_hand_over().max(unacknowledged.unwrap_or(0))
    }
}

impl Spread {
    /// Sends the unconfirmed updates to one more heir, if the earlier ones have gone or are late. Returns when to call
    /// it again, if that does not depend on the membership.
    pub(super) fn ask_heir(&mut self, read: &impl Fn(&Topic) -> Option<Value>, now: Instant) -> Option<Instant> {
        if self.hand_over.topics.is_empty() {
            return None;
        }

        let HandOver { heirs, asked, .. } = &mut self.hand_over;
        asked.retain(|remote| !is_gone(remote) && heirs.contains(&remote.node()));

        if let Some(at) = self.hand_over.ask_next_at.filter(|_| !self.hand_over.asked.is_empty()) {
            if now < at {
                return Some(at);
            }

            // More copies would only fill that link.
            if self.is_own_link_slow() {
                return Some(now + HEIR_PATIENCE);
            }
        }

        let heir = self.next_heir()?;
        self.send_updates(&heir, read, now);

        self.hand_over.asked.push(heir);
        self.hand_over.ask_next_at = Some(now + HEIR_PATIENCE * self.hand_over.asked.len() as u32);
        self.hand_over.ask_next_at
    }

    /// If no neighbour keeps up, the cause is more likely this node's link than all of theirs.
    fn is_own_link_slow(&self) -> bool {
        let mut flights = self.neighbour_flights().peekable();
        flights.peek().is_some() && flights.all(|flight| !flight.is_empty())
    }

    fn next_heir(&self) -> Option<Arc<Remote>> {
        let is_asked = |remote: &Arc<Remote>| self.hand_over.asked.iter().any(|asked| Arc::ptr_eq(asked, remote));
        let mut heirs = self.hand_over.heirs.iter().filter_map(|peer| self.members.get(peer));
        heirs.find(|remote| !is_gone(remote) && !is_asked(remote)).cloned()
    }

    fn send_updates(&mut self, heir: &Arc<Remote>, read: &impl Fn(&Topic) -> Option<Value>, now: Instant) {
        let topics = self.hand_over.topics.clone();
        let outbox = &mut self.contact(heir, now).outbox;
        for topic in &topics {
            outbox.add(topic, Reason::Wanted(Cause::Update));
        }
        outbox.hand_over(read, now);

        // As a batch, the question cannot overtake the values.
        let mut question = BytesMut::new();
        Note::HandOver.encode(&mut question);
        outbox.flight.send_batch(&question, 0, now);
    }

    fn neighbour_flights(&self) -> impl Iterator<Item = &Flight> {
        let neighbours = self.contacts.values().filter(|contact| contact.is_neighbour);
        neighbours.map(|contact| &contact.outbox.flight)
    }

    /// A closing node does not answer. The other node then learns from the membership that it needs another heir.
    pub(super) fn take_over(&mut self, from: &Arc<Remote>, now: Instant) {
        if !self.is_closing {
            self.hand_over.inherited_at = Some(now);
            self.contact(from, now).outbox.flight.send_note(&Note::TakenOver, now);
        }
    }

    pub(super) fn end_hand_over(&mut self) {
        self.hand_over.topics.clear();
    }
}

/// The topics whose last update is at most `max_age` old, and was accepted by this node if one is given.
fn recently_set(tables: &[Values], node: Option<PeerId>, max_age: Duration) -> Vec<Topic> {
    let since = wall_clock().saturating_sub(max_age.as_micros() as u64);
    let is_recent =
        move |value: &Value| node.is_none_or(|node| value.stamp().node == node) && value.stamp().time >= since;
    let values = tables.iter().flat_map(|values| values.walk().select(is_recent));
    values.filter_map(|value| Topic::parse(value.topic()).ok()).collect()
}
