//! The state, and the facts that change it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_wire::PeerId;

use super::member::{AbsentMember, Contact, KeyStorage, Loss, Memory, Source, Subscriptions, Traits};
use super::unsteady::Unsteady;
use crate::record::Record;

/// For how long an unreachable node whose services are unknown counts as a possible provider of all.
pub const UNKNOWN_TIME: Duration = Duration::from_secs(60);

/// The most lost members. Beyond that, the oldest is dropped, if possible one that does not count towards the realm.
const MAX_LOST: usize = 4_096;

/// What one node knows of the other members of its realm. It takes the time as an argument.
#[derive(Debug)]
pub struct Knowledge {
    pub(super) node: PeerId,
    /// For how long a lost member counts as missing.
    pub(super) missing_time: Duration,
    pub(super) is_embedded: bool,
    pub(super) standing: Standing,
    /// Bounded by the membership.
    pub(super) up: BTreeMap<PeerId, Contact>,
    /// Those of `up` whose published state has not arrived, with the version that it had when they came up or fell behind.
    pub(super) arriving: BTreeMap<PeerId, u64>,
    pub(super) lost: BTreeMap<PeerId, Loss>,
    pub(super) unsteady: Unsteady,
    /// The services that a member had before it crashed, and the time in which their providers are expected back.
    pub(super) restarted: BTreeMap<PeerId, (BTreeSet<String>, Range<Instant>)>,
    /// The members of the last run that may still be running.
    pub(super) awaited: BTreeSet<PeerId>,
    /// How often a member has come up or fallen behind.
    pub(super) arrivals: u64,
    /// When this node last met another, or got a part of the state that it lacks.
    pub(super) progressed: Option<Instant>,
    /// See [`Self::trust_until`].
    pub(super) trusted_until: Option<Instant>,
    /// Whether it is comparing its records with its neighbours, after a pause.
    pub(super) is_rechecking: bool,
    pub(super) requests: Requests,
    pub(super) verdict: Verdict,
}

/// How far a node has got in meeting its realm.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// The node was set up to join a realm, and has not reached it. Or it is still searching its host or its network.
    Searching,
    /// The node remembers members from its last run, and has reached none.
    Rejoining,
    /// The node is a host of its own invite, and the other hosts are silent. They may be cut off, but they may also be
    /// this node's own addresses behind a NAT, so the doubt ends at this time.
    MayBeCutOff(Instant),
    /// The node has reached its realm, and is still learning of the members, their subscriptions and their services.
    CatchingUp,
    /// The node has met its realm, or is alone by design. Members that come later make their own clients wait.
    Met,
}

impl Standing {
    /// Whether the node has yet to learn the members of its realm and what they have.
    pub const fn is_joining(self) -> bool {
        matches!(self, Self::Searching | Self::Rejoining | Self::CatchingUp)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Verdict {
    /// Half of the members are lost.
    pub(super) lacks_half: bool,
    /// That, or so many members are silent that it may be about to happen.
    pub(super) is_out_of_contact: bool,
    /// This node has joined members that are cut off.
    pub(super) has_joined_minority: bool,
}

/// What the membership is waiting for.
#[derive(Debug, Clone, Copy, Default)]
pub struct Requests {
    /// The list of members, or their records.
    pub is_learning: bool,
    /// The response to any request.
    pub is_asking: bool,
    /// See [`crate::Membership::slowness`].
    pub slowness: u32,
}

impl Knowledge {
    /// The knowledge of a node that is alone by design.
    pub fn new(node: PeerId) -> Self {
        Self {
            node,
            missing_time: Duration::from_secs(900),
            is_embedded: false,
            standing: Standing::Met,
            up: BTreeMap::new(),
            arriving: BTreeMap::new(),
            lost: BTreeMap::new(),
            unsteady: Unsteady::default(),
            restarted: BTreeMap::new(),
            awaited: BTreeSet::new(),
            arrivals: 0,
            progressed: None,
            trusted_until: None,
            is_rechecking: false,
            requests: Requests::default(),
            verdict: Verdict::default(),
        }
    }

    /// The node begins to search for its realm. A lost member will count as missing for `missing_time`.
    pub const fn start(&mut self, missing_time: Duration, is_embedded: bool) {
        self.missing_time = missing_time;
        self.is_embedded = is_embedded;
        self.standing = Standing::Searching;
    }

    /// Adds a member of the last run, which is lost until it comes up.
    pub fn remember(&mut self, peer: PeerId, memory: &Memory, now: Instant) {
        // A restart must not make this node give up on a member sooner than the others do.
        let patience = if memory.is_gone { UNKNOWN_TIME } else { self.missing_time };
        let left = patience.saturating_sub(memory.age);
        let counts = memory.counts && !memory.is_gone;
        if peer == self.node || (left.is_zero() && !counts) {
            return;
        }

        if !left.is_zero() {
            self.awaited.insert(peer);
        }

        let source = if memory.is_gone { Source::Goodbye } else { Source::Memory };
        let loss = Loss::new(source, memory.traits.clone(), now, now + left);
        self.add_loss(peer, Loss { unknown_until: Some(now + left), counts, ..loss });
    }

    /// The overlay has a new connection, which may bring members.
    pub const fn connected(&mut self, now: Instant) {
        self.progressed = Some(now);
    }

    /// A member has joined, returned or restarted. Its published state has arrived once it has reached `version`.
    pub fn came_up(&mut self, peer: PeerId, traits: Traits, version: u64, now: Instant) {
        let loss = self.lost.remove(&peer);
        let has_counted = loss.as_ref().is_some_and(|loss| loss.counts);
        let is_new_here = self.standing != Standing::Met || self.arrivals == 0;

        let contact = Contact {
            counts: has_counted || traits.key != KeyStorage::Unsaved || !self.lacks_saved_key(),
            passes_doubt_on: traits.is_cut_off && is_new_here,
            traits,
            since: now,
            heard: None,
            suspected: None,
            has_ended: false,
            former_subscriptions: loss.filter(|loss| loss.is_missing(now)).and_then(|loss| loss.subscriptions),
        };
        self.up.insert(peer, contact);
        self.arriving.insert(peer, version);
        self.arrivals += 1;
        self.progressed = Some(now);
    }

    /// The record of a member that is up has changed. Its host has not.
    pub fn updated(&mut self, peer: &PeerId, traits: Traits) {
        if let Some(contact) = self.up.get_mut(peer) {
            contact.passes_doubt_on &= traits.is_cut_off;
            contact.traits = Traits { is_local: contact.traits.is_local, ..traits };
        }
    }

    /// A member has announced this `version` of its published state, whose changes have not arrived in their usual time.
    /// Returns whether that may change a result.
    pub fn fell_behind(&mut self, peer: PeerId, version: u64) -> bool {
        let is_news = self.up.contains_key(&peer) && !self.arriving.contains_key(&peer);
        if is_news {
            self.arriving.insert(peer, version);
            self.arrivals += 1;
        }
        is_news
    }

    /// A part of a member's published state has arrived.
    pub fn changed(&mut self, peer: &PeerId, now: Instant) {
        if self.arriving.contains_key(peer) {
            self.progressed = Some(now);
        }
    }

    /// `held` gives the version of a member's state that has been applied. Returns those whose state has arrived now.
    pub fn applied(&mut self, held: impl Fn(&PeerId) -> u64, requests: Requests) -> Vec<PeerId> {
        self.requests = requests;

        let arrived: Vec<_> =
            self.arriving.iter().filter(|(peer, version)| held(peer) >= **version).map(|(peer, _)| *peer).collect();
        for peer in &arrived {
            self.arriving.remove(peer);
            self.up.entry(*peer).and_modify(|contact| contact.former_subscriptions = None);
        }
        arrived
    }

    /// A message, request or response of the member itself has arrived.
    pub fn heard(&mut self, peer: &PeerId, now: Instant) {
        if let Some(contact) = self.up.get_mut(peer) {
            contact.heard = Some(now);
        }
    }

    /// A member with these `services` does not answer its probes. Returns whether that may change a result.
    pub fn suspected(&mut self, peer: &PeerId, services: impl FnOnce() -> BTreeSet<String>, now: Instant) -> bool {
        let Some(contact) = self.up.get_mut(peer) else { return false };
        contact.suspected = Some(now);
        self.unsteady.suspected(*peer, services, now)
    }

    /// A member's process is known to have ended.
    pub fn ended(&mut self, peer: &PeerId) {
        if let Some(contact) = self.up.get_mut(peer) {
            contact.has_ended = true;
        } else if let Some(loss) = self.lost.get_mut(peer) {
            loss.end();
        }
    }

    /// A member has failed without a goodbye. It is known to have had `services`.
    pub fn failed(&mut self, peer: PeerId, mut services: BTreeSet<String>, now: Instant) {
        let Some(contact) = self.up.remove(&peer) else { return };
        let is_unread = self.arriving.remove(&peer).is_some();

        // After a restart, the news of its providers may not have got here yet.
        let expected = self.restarted.get(&peer).filter(|(_, expected)| now < expected.end || services.is_empty());
        services.extend(expected.into_iter().flat_map(|(former, _)| former).cloned());

        for earlier in self.lost.values_mut().filter(|earlier| contact.since <= earlier.since) {
            earlier.last_failure = now;
        }

        let mut loss = Loss {
            services: Some(services),
            unknown_until: is_unread.then(|| now + UNKNOWN_TIME),
            counts: contact.counts,
            ..Loss::new(Source::Failure, contact.traits, now, now + self.missing_time)
        };
        if contact.has_ended {
            loss.end();
        }
        self.add_loss(peer, loss);
    }

    /// A member that has just [failed](Self::failed) is known to have had these subscriptions.
    pub fn had_subscriptions(&mut self, peer: &PeerId, subscriptions: Subscriptions) {
        if let Some(loss) = self.lost.get_mut(peer) {
            loss.subscriptions = Some(subscriptions);
        }
    }

    /// Gives the lost members their records: those of the members that the membership has as failed.
    pub fn take_records<'a>(&mut self, failed: impl Iterator<Item = &'a Arc<Record>>) {
        self.lost.values_mut().for_each(|loss| loss.record = None);
        for record in failed {
            self.lost.entry(record.peer()).and_modify(|loss| loss.record = Some(Arc::clone(record)));
        }
    }

    /// A node is running, but is refused as too old. Its services are unknown, so it counts for all.
    pub fn refused(&mut self, peer: PeerId, traits: Traits, now: Instant) {
        // A member of the last run still counts towards half of the realm, and that run's end is when it was lost.
        let before = self.lost.remove(&peer);
        let counts = before.as_ref().is_some_and(|loss| loss.counts);
        let since = before.map_or(now, |loss| loss.since);

        let loss = Loss::new(Source::Refusal, traits, since, now + self.missing_time);
        self.awaited.remove(&peer);
        self.add_loss(peer, Loss { unknown_until: Some(now + UNKNOWN_TIME), counts, ..loss });
    }

    /// Another member has said that a node has been unreachable. What this node has seen itself stays.
    pub fn reported(&mut self, absent: AbsentMember, now: Instant) {
        let AbsentMember { node, services, subscriptions, may_have_any_name, age } = absent;
        let known = self.lost.get(&node);
        if node == self.node
            || age >= self.missing_time
            || self.up.contains_key(&node)
            || known.is_some_and(|loss| {
                matches!(loss.source, Source::Report | Source::Refusal) || loss.has_known_services()
            })
        {
            return;
        }

        let until = now + (self.missing_time - age);
        let mut loss =
            self.lost.remove(&node).unwrap_or_else(|| Loss::new(Source::Report, Traits::default(), now, until));
        loss.source = Source::Report;
        loss.traits.has_only_own_clients = !may_have_any_name;
        loss.age = age.saturating_sub(now.saturating_duration_since(loss.since));
        loss.missing_until = until;
        loss.unknown_until = services.is_none().then_some(until);
        loss.services = services;
        loss.subscriptions = subscriptions;
        self.add_loss(node, loss);
    }

    /// A member has restarted without a drain. Until `until`, it counts for `services`, and for those that it had when
    /// it was lost.
    pub fn restarted(&mut self, peer: PeerId, mut services: BTreeSet<String>, until: Instant, now: Instant) {
        let former = self.lost.get(&peer).and_then(|loss| loss.services.as_ref());
        services.extend(former.into_iter().flatten().cloned());

        self.restarted.retain(|_, (_, expected)| now < expected.end);
        self.restarted.insert(peer, (services, now..until));
    }

    /// A node is no member any more: it has said goodbye, is revoked, or the operator says that it is gone for good.
    pub fn left(&mut self, peer: &PeerId) {
        self.up.remove(peer);
        self.arriving.remove(peer);
        self.lost.remove(peer);
        self.awaited.remove(peer);
    }

    pub(super) fn counted_losses(&self) -> impl Iterator<Item = &Loss> {
        self.lost.values().filter(|loss| loss.counts)
    }

    /// Whether a member with a saved key is lost, and most of the realm has not answered since.
    pub(super) fn lacks_saved_key(&self) -> bool {
        self.counted_losses().any(|loss| loss.traits.key == KeyStorage::Saved)
    }

    fn add_loss(&mut self, peer: PeerId, loss: Loss) {
        self.lost.insert(peer, loss);

        if self.lost.len() > MAX_LOST
            && let Some((&oldest, _)) = self.lost.iter().min_by_key(|(_, loss)| (loss.counts, loss.since))
        {
            self.left(&oldest);
        }
    }
}
