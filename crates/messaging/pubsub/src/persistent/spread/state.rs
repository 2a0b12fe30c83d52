//! Which nodes get copies from this one, and what is under way with each.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hashbrown::HashMap;
use sinew_core::Progress;
use sinew_topic::Topic;
use sinew_wire::PeerId;
use sinew_wire::retained::Stamp;
use sinew_wire::spread::Note;
use tokio::sync::{Notify, watch};

use super::catch_up::CatchUp;
use super::comparisons::Comparisons;
use super::flight::Flight;
use super::held::{Held, Version};
use super::outbox::{Outbox, Reason};
use super::wanted::Wanted;
use crate::node::Remote;
use crate::retained::value::Value;
use crate::retained::values::Values;
use crate::subscriber::Shared;

/// How long an update takes to reach all nodes of a large realm.
pub(super) const PASS_ON_TIME: Duration = Duration::from_secs(10);

/// The members that keep persistent values.
#[derive(Debug, Clone, Default)]
pub struct Replicas {
    /// All other live members.
    pub members: Vec<PeerId>,
    /// This node's neighbours among them. `None` if all are, so that no node has to pass anything on.
    pub neighbours: Option<Vec<PeerId>>,
    /// The members that are not closing, in the order in which a closing node offers them its last updates.
    pub heirs: Vec<PeerId>,
}

#[derive(Debug)]
pub(crate) struct Spread {
    shared: Arc<Shared>,
    max_topics: usize,
    /// The persistent values of each shard.
    pub(super) tables: Arc<[Values]>,
    pub(super) work: Arc<Notify>,
    pub(super) members: HashMap<PeerId, Arc<Remote>>,
    /// With the numbers of their queues, which change with a restart.
    pub(super) neighbours: HashMap<PeerId, u64>,
    pub(super) passes_on: bool,
    /// The updates of other nodes must not keep a drain waiting. The nodes that become neighbours repair each other.
    pub(super) is_closing: bool,
    pub(super) hand_over: HandOver,
    /// The neighbours, and the other members with which something is under way.
    pub(super) contacts: HashMap<PeerId, Contact>,
    pub(super) wanted: Wanted,
    pub(super) check_wanted_at: Option<Instant>,
    pub(super) comparisons: Comparisons,
    /// When to offer the neighbours a repair, because this node has got values that they may lack too.
    pub(super) compare_at: Option<Instant>,
    pub(super) last_flush: u64,
    /// Versions that are not held back any more.
    pub(super) released: Vec<Version>,
    /// Repaired values that are being stored, and may yet show that a neighbour has to be asked again.
    pub(super) storing: usize,
    /// Whether this node has caught up. Each view of retained values has a receiver.
    pub(crate) progress: watch::Sender<Progress>,
    pub(super) is_cut_off: bool,
    /// See [`PubSub::trust_retained_until`](crate::PubSub::trust_retained_until).
    pub(super) trusted_until: Option<Instant>,
    pub(super) catch_up: CatchUp,
}

/// What a closing node has to send to its heirs.
#[derive(Debug, Default)]
pub(super) struct HandOver {
    pub(super) heirs: Vec<PeerId>,
    /// When this node last accepted an update that other nodes had to pass on.
    pub(super) updated_at: Option<Instant>,
    /// When this node last took over the updates of a closing node.
    pub(super) inherited_at: Option<Instant>,
    /// The updates that no heir has confirmed yet.
    pub(super) topics: Vec<Topic>,
    /// The queues of the heirs that were sent these updates, and may still confirm them.
    pub(super) asked: Vec<Arc<Remote>>,
    /// When a further heir is asked if none has confirmed.
    pub(super) ask_next_at: Option<Instant>,
}

#[derive(Debug)]
pub(super) struct Contact {
    pub(super) outbox: Outbox,
    pub(super) is_neighbour: bool,
    pub(super) held: Held,
    /// The number of the flush that the node has asked for, and when it did.
    pub(super) owed_flush: Option<(u64, Instant)>,
}

impl Contact {
    pub(super) fn is_needed(&self) -> bool {
        self.is_neighbour || !self.outbox.is_idle() || self.held.len() > 0 || self.owed_flush.is_some()
    }

    pub(super) fn offer_repair(&self, sum: u64, with_recent: bool, now: Instant) {
        self.outbox.flight.send_note(&Note::Compare { with_recent, sum }, now);
    }
}

impl Spread {
    pub(crate) fn new(shared: Arc<Shared>, tables: Arc<[Values]>) -> Self {
        Self {
            // Enough for all values and remembered deletions.
            max_topics: shared.config.retained_values.saturating_mul(3).max(1_024),
            shared,
            tables,
            work: Arc::default(),
            members: HashMap::new(),
            neighbours: HashMap::new(),
            passes_on: false,
            is_closing: false,
            hand_over: HandOver::default(),
            contacts: HashMap::new(),
            wanted: Wanted::default(),
            check_wanted_at: None,
            comparisons: Comparisons::default(),
            compare_at: None,
            last_flush: 0,
            released: Vec::new(),
            storing: 0,
            progress: watch::Sender::default(),
            is_cut_off: false,
            trusted_until: None,
            catch_up: CatchUp::default(),
        }
    }

    /// Makes the task that spreads the values look for work.
    pub(crate) fn wake(&self) {
        self.work.notify_one();
    }

    /// Returns the neighbours that are new, or have restarted.
    pub(super) fn set_replicas(
        &mut self,
        replicas: &Replicas,
        remotes: &HashMap<PeerId, Arc<Remote>>,
        now: Instant,
    ) -> Vec<PeerId> {
        let find = |peer: &PeerId| Some((*peer, Arc::clone(remotes.get(peer)?)));
        self.members = replicas.members.iter().filter_map(find).collect();
        self.passes_on = replicas.neighbours.is_some();
        self.hand_over.heirs.clone_from(&replicas.heirs);

        let numbered = |peer: &PeerId| Some((*peer, self.members.get(peer)?.number));
        let neighbours =
            replicas.neighbours.as_ref().unwrap_or(&replicas.members).iter().filter_map(numbered).collect();
        let before = std::mem::replace(&mut self.neighbours, neighbours);

        for (peer, contact) in &mut self.contacts {
            contact.is_neighbour &= self.neighbours.contains_key(peer);
        }
        let mut joined = Vec::new();
        for (peer, number) in self.neighbours.clone() {
            // Without a contact, the node has been away in between.
            let is_back =
                self.contact_of(peer, now).is_some_and(|contact| !std::mem::replace(&mut contact.is_neighbour, true));
            if is_back || before.get(&peer) != Some(&number) {
                joined.push(peer);
            }
        }

        self.catch_up.retain(|peer| self.members.contains_key(peer));
        self.catch_up.doubt(|peer| joined.contains(peer));

        self.work.notify_one();
        joined
    }

    /// `None` unless the node is a member, and has not gone.
    pub(super) fn contact_of(&mut self, peer: PeerId, now: Instant) -> Option<&mut Contact> {
        let remote = self.members.get(&peer).filter(|remote| !is_gone(remote)).cloned()?;
        Some(self.contact(&remote, now))
    }

    pub(super) fn contact(&mut self, remote: &Arc<Remote>, now: Instant) -> &mut Contact {
        let peer = remote.node();
        if self.contacts.get(&peer).is_some_and(|old| old.outbox.flight.remote.number < remote.number) {
            self.released.extend(self.contacts.remove(&peer).into_iter().flat_map(|mut old| old.held.take_all()));
        }

        self.contacts.entry(peer).or_insert_with(|| {
            let flight = Flight::new(Arc::clone(remote), Arc::clone(&self.shared), Arc::clone(&self.work));
            let outbox = Outbox::new(flight, self.max_topics, now);
            Contact { outbox, is_neighbour: false, held: Held::default(), owed_flush: None }
        })
    }

    /// Sends the neighbours an update that this node has accepted.
    pub(crate) fn start(&mut self, topic: &Topic, value: &Value, gets_message: impl Fn(&Remote) -> bool, now: Instant) {
        for Contact { outbox, .. } in self.contacts.values_mut().filter(|contact| contact.is_neighbour) {
            let has_work = match gets_message(&outbox.flight.remote) {
                true => outbox.add(topic, Reason::Forwarded(value.stamp())),
                false => outbox.add_own(topic, value, now),
            };
            if has_work {
                self.work.notify_one();
            }
        }

        if self.passes_on {
            self.hand_over.updated_at = Some(now);
        }
    }

    /// Sends the other neighbours an update that this node has got from another one.
    pub(crate) fn pass_on(&mut self, topic: &Topic, stamp: Stamp, from: PeerId) {
        if !self.passes_on || self.is_closing {
            return;
        }

        for (peer, contact) in &mut self.contacts {
            if contact.is_neighbour && *peer != from && contact.outbox.add(topic, Reason::PassOn(stamp)) {
                self.work.notify_one();
            }
        }
    }

    /// How long an update takes to reach all nodes. A periodic repair leaves out younger ones.
    pub(super) const fn transit_time(&self) -> Duration {
        if self.passes_on { PASS_ON_TIME } else { Duration::from_secs(2) }
    }

    pub(super) fn review_catch_up(&mut self) {
        self.catch_up.review(|peer| self.neighbours.contains_key(peer), || self.wanted.has_repairs());
    }

    /// The number of values that are waiting to be sent, are held back, or were asked for.
    pub(crate) fn pending(&self) -> usize {
        let with_contacts = self.contacts.values().map(|contact| contact.outbox.len() + contact.held.len());
        with_contacts.sum::<usize>() + self.wanted.len() + self.comparisons.len()
    }
}

pub(super) fn is_gone(remote: &Remote) -> bool {
    remote.is_away() || remote.is_closed()
}
