//! Applies the rule of `presence` to this node, and tells the members and the operator of the result.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_connection::clock;
use sinew_membership::view::RealmView;
use sinew_observe::Health;
use sinew_observe::api::StoredTopics;
use tokio::time::sleep;

use super::contents::{Contents, Knowledge};
use super::handle::Catalog;
use super::presence::{Facts, Opinion, judge};
use crate::bugs::Bug;
use crate::network::{Network, Tag};

/// A node that has answered needs a moment to become a member, and to say what it has.
const INTRODUCTION: Duration = Duration::from_secs(1);

/// A shorter doubt is part of an ordinary start, and is not reported.
const ORDINARY_DOUBT: Duration = Duration::from_secs(3);

pub(super) struct Review {
    catalog: Arc<Catalog>,
    health: Health,
    opinion: Option<Opinion>,
    all_answer_since: Option<Instant>,
    /// The members that were up when this node had met all its addresses.
    first_members: Option<BTreeSet<String>>,
    in_doubt_since: Option<Instant>,
    reported: Option<String>,
}

impl Review {
    pub(super) const fn new(catalog: Arc<Catalog>, health: Health) -> Self {
        Self {
            catalog,
            health,
            opinion: None,
            all_answer_since: None,
            first_members: None,
            in_doubt_since: None,
            reported: None,
        }
    }

    /// Never returns.
    pub(super) async fn run(&mut self) {
        let mut news = self.catalog.local.log.news();
        let mut state = self.catalog.state.subscribe();
        let mut replica = self.catalog.local.topics_changed.subscribe();
        loop {
            // Taken first, so that a deadline that passes during the update is not lost.
            let now = clock::now();
            self.update();

            let introduced = self.all_answer_since.map(|since| since + INTRODUCTION);
            let reported = self.in_doubt_since.map(|since| since + ORDINARY_DOUBT);
            let deadline = introduced.into_iter().chain(reported).filter(|at| *at > now).min();
            tokio::select! {
                () = news.next() => {}
                _ = state.changed() => {}
                _ = replica.changed() => {}
                () = sleep(deadline.map_or(Duration::ZERO, |at| at - now)), if deadline.is_some() => {}
            }
        }
    }

    pub(super) fn update(&mut self) {
        // The operator has removed the only replica, or has set up a new realm at the same addresses.
        if (self.knowledge() == Knowledge::Own && !self.catalog.local.log.exists()) || self.has_outdated_copy() {
            self.catalog.edit(|state| state.contents = Contents::default());
        }

        let opinion = if self.knowledge().has_streams() { None } else { self.decide() };
        if std::mem::replace(&mut self.opinion, opinion) != opinion
            && let Some(network) = self.network()
        {
            network.set_tag(Tag::Catalog, opinion.map(|opinion| opinion.tag().to_owned()));
        }
        self.report();
    }

    /// A copy in the user's state directory outlasts the data directories of its realm. It yields if the nodes at all of
    /// this node's addresses know of no store.
    fn has_outdated_copy(&self) -> bool {
        let log = &self.catalog.local.log;
        let is_copy = log.config().data_dir.is_none() && self.knowledge().has_streams() && !log.exists();
        if !is_copy {
            return false;
        }

        let realm = log.realm();
        let (known, count) = self.addresses_without_store(&realm);
        known == count && known > usize::from(realm.addresses().includes_own)
    }

    /// How many nodes at this node's addresses know of no store, and how many nodes the addresses name.
    fn addresses_without_store(&self, realm: &RealmView) -> (usize, usize) {
        let addresses = realm.addresses();
        let members = self.catalog.opinions();
        let others = members.iter().filter(|(peer, opinion)| opinion.is_some() && addresses.nodes.contains(&peer.node));

        let known = others.count() + usize::from(addresses.count > 0 && addresses.includes_own);
        (known, addresses.count.max(known))
    }

    fn decide(&mut self) -> Option<Opinion> {
        let realm = self.catalog.local.log.realm();
        let facts = self.facts(&realm);
        let (opinion, mut doubt) = judge(&facts);

        let log = &self.catalog.local.log;
        if Bug::NewNodeAcknowledgesAtOnce.is_planted() || (Bug::BackupCountsAsNoStore.is_planted() && log.has_backup())
        {
            doubt = None;
        }

        // What a node finds while it has nobody to join says nothing about a realm that it joins later.
        let is_lasting = opinion == Some(Opinion::NoStore) && (facts.was_without_store || realm.is_told_to_join());
        self.catalog.edit(|state| {
            state.contents.knowledge = if is_lasting { Knowledge::NoStore } else { Knowledge::Unknown };
            state.doubt = doubt;
            state.has_met_all = facts.has_met_all;
        });
        opinion
    }

    fn facts(&mut self, realm: &RealmView) -> Facts {
        let log = &self.catalog.local.log;
        let has_patterns = !self.catalog.state.borrow().contents.patterns.is_empty();
        let facts = Facts {
            sees_store: has_patterns || log.exists(),
            expected: log.config().expected,
            restore_awaited_by: log.restore_awaited_by(),
            was_without_store: self.knowledge() == Knowledge::NoStore || realm.is_founder(),
            has_met_all: true,
            ..Facts::default()
        };
        if !realm.is_told_to_join() || facts.was_without_store {
            return facts;
        }

        self.all_answer_since = realm.may_create_store().then(|| self.all_answer_since.unwrap_or_else(clock::now));

        let has_met_all = self.all_answer_since.is_some_and(|since| clock::since(since) >= INTRODUCTION);
        let (known, count) = self.addresses_without_store(realm);
        let joins = realm.names_others();
        let has_majority = joins && realm.addresses().includes_own && 2 * known > count;
        Facts { joins, has_majority, has_met_all, members: self.opinions(has_met_all), ..facts }
    }

    /// Leaves out the undecided members that have come after this node had met all its addresses. Each new node is
    /// undecided for a moment, so this node would otherwise wait for as long as nodes keep joining.
    fn opinions(&mut self, has_met_all: bool) -> Vec<(String, Option<Opinion>)> {
        let mut members: Vec<_> = self.catalog.opinions().into_iter().map(|(peer, said)| (peer.name, said)).collect();
        if !has_met_all {
            self.first_members = None;
            return members;
        }

        let first = self.first_members.get_or_insert_with(|| members.iter().map(|(name, _)| name.clone()).collect());
        members.retain(|(name, opinion)| !matches!(opinion, None | Some(Opinion::Undecided)) || first.contains(name));
        members
    }

    fn report(&mut self) {
        let doubt = self.catalog.state.borrow().doubt.clone();
        self.in_doubt_since = doubt.as_ref().map(|_| self.in_doubt_since.unwrap_or_else(clock::now));

        let is_long = self.in_doubt_since.is_some_and(|since| clock::since(since) >= ORDINARY_DOUBT);
        let realm = self.catalog.local.log.realm();
        let cause = doubt.filter(|_| is_long).map(|doubt| doubt.explain(&realm.addresses().silent));
        match &cause {
            _ if cause == self.reported => {}
            Some(cause) => tracing::warn!(%cause, "acknowledgements are held until the stored topics are known"),
            None => tracing::info!("acknowledgements are no longer held"),
        }

        let log = &self.catalog.local.log;
        let has_streams = self.knowledge().has_streams();
        let needs_expected =
            has_streams && log.config().expected.is_none() && !realm.names_others() && log.is_elsewhere();
        if has_streams || cause != self.reported {
            let topics = StoredTopics { unknown: cause.clone(), needs_expected };
            self.health.state_facts(|facts| facts.stored_topics = Some(topics));
        }
        self.reported = cause;
    }

    fn knowledge(&self) -> Knowledge {
        self.catalog.state.borrow().contents.knowledge
    }

    fn network(&self) -> Option<&dyn Network> {
        self.catalog.local.log.network()
    }
}
