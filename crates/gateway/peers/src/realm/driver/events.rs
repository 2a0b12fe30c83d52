//! Passes the membership's events on to pub/sub, discovery, the knowledge and the pool.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use sinew_membership::knowledge::{Subscriptions, Traits, USUAL_DELAY};
use sinew_membership::{DownReason, Event, Interest, Key, Record, ServiceSummary, Tag, Trait, Value, tags};
use sinew_pubsub::NodeInterest;
use sinew_services::find::is_watching_flag;
use sinew_topic::Pattern;
use sinew_wire::{Features, PeerId};
use tracing::info;

use super::Driver;
use crate::node::greet;
use crate::realm::anchors;
use crate::realm::config::RECONNECT_TIME;
use crate::realm::farewell::Gaps;
use crate::realm::info::Settled;
use crate::realm::member::Member;

impl Driver {
    /// Tells the subscribers that a node has named in its goodbye.
    fn report_farewell(&self, peer: PeerId) {
        if let Some(gaps) = self.membership.member(&peer).and_then(|member| Gaps::of(&member.record().info)) {
            self.pubsub.report_gap(|pattern| gaps.contains(self.context.peer, pattern.as_str()));
        }
    }

    pub(super) fn apply(&mut self, event: Event) {
        match event {
            Event::Up(record) => self.up(record),
            Event::Back(record) => self.back(record),
            Event::Forgotten { peer } => self.forget(peer),
            Event::Updated(record) => self.updated(record),
            Event::Down { peer, reason } => self.down(peer, Some(reason)),
            Event::Changed { peer, key, value, version } => self.changed(peer, key, value, version),
            Event::TooOld { record, is_new } => self.refused(&record, is_new),
            Event::Settled { token, nodes, missing } => {
                if let Some(answer) = self.settles.remove(&token) {
                    let _timed_out = answer.send(Settled { nodes, missing });
                }
            }
        }
    }

    fn up(&mut self, record: Arc<Record>) {
        let peer = record.info.peer;
        info!(peer = %peer.short(), name = Tag::Name.of(&record.info), epoch = record.info.epoch, region = %record.info.region, "a node is up");
        self.context.overlay.add_addresses(peer, &record.info.mesh);
        let remote = self.pubsub.add_remote(peer);
        remote.set_features(Features(record.info.features));
        let inbound = self.pubsub.inbound(&remote);
        self.insert(Member::new(record, remote, inbound, self.context.calls.clone()));
    }

    /// A node is too old to be a member. It counts as missing while it runs, because it may have any service.
    fn refused(&mut self, record: &Record, is_new: bool) {
        let (peer, name) = (record.peer(), Tag::Name.of(&record.info));
        let traits = Traits { name: name.unwrap_or_default().to_owned(), ..Traits::default() };
        self.context.learn(|knowledge| knowledge.refused(peer, traits, Instant::now()));
        self.is_review_due = true;

        self.context.config.access.nodes.refuse_outdated(peer, name);
        if is_new && self.context.overlay.path(&peer).is_some() {
            self.context.spawn(greet::explain_refusal(Arc::clone(&self.context), peer));
        }
    }

    /// Tells the membership whether the path to a member is thin. Call it when that may have changed.
    pub(super) fn review_path(&mut self, peer: PeerId) {
        if self.context.overlay.is_path_thin(peer) {
            self.membership.expect_slow_answer(peer);
        } else {
            self.membership.expect_usual_answer(&peer);
        }
    }

    fn insert(&mut self, member: Arc<Member>) {
        self.context.overlay.member_up(member.peer, anchors::of(&member.record.load().info));
        self.review_path(member.peer);
        self.membership.set_connecting(member.peer, self.context.overlay.path(&member.peer).is_none());

        let record = member.record.load();
        let traits = tags::traits(&record.info, self.context.socket_of(&member).is_some());
        self.context.learn(|knowledge| knowledge.came_up(member.peer, traits, record.version, Instant::now()));
        self.is_review_due = true;
        drop(record);

        if let Some(notify) = self.on_first_member.take() {
            notify();
        }
        self.context.members.insert(member);
        self.context.metrics.peers.set(self.context.members.len() as i64);
    }

    /// The same incarnation is reachable again, so forwarding resumes where it stopped.
    fn back(&mut self, record: Arc<Record>) {
        let peer = record.info.peer;
        let Some(before) = self.away.remove(&peer) else { return self.up(record) };
        info!(peer = %peer.short(), name = Tag::Name.of(&record.info), epoch = record.info.epoch, "a node is back");
        self.context.overlay.add_addresses(peer, &record.info.mesh);
        self.pubsub.remote_back(&before.remote);
        if Tag::Departures.of(&record.info) != Tag::Departures.of(&before.record.load().info) {
            self.pubsub.report_gap(|_| true);
        }
        self.context.members.faults.fetch_add(1, Ordering::Relaxed);
        self.insert(before.back(record));
        // Discovery dropped its services when it failed. Pub/sub has kept its subscriptions.
        for (name, instances) in self.services_of(&peer) {
            self.context.discovery.remote_changed(peer, name, Some(instances));
        }
        let mut published = self.membership.member(&peer).into_iter().flat_map(sinew_membership::Member::published);
        if let Some((flag, _)) = published.find(|(key, _)| matches!(key, Key::Service(name) if is_watching_flag(name)))
        {
            self.context.discovery.remote_changed(peer, flag.name(), Some(0));
        }
    }

    /// The services that a member has published, with their numbers of instances.
    pub(super) fn services_of(&self, peer: &PeerId) -> impl Iterator<Item = (&str, u32)> {
        let published = self.membership.member(peer).into_iter().flat_map(sinew_membership::Member::published);
        published.filter_map(|entry| match entry {
            (Key::Service(name), Value::Service(ServiceSummary { instances: instances @ 1.. })) => {
                Some((name.as_str(), *instances))
            }
            _ => None,
        })
    }

    /// The subscriptions that a member has published for its clients.
    fn subscriptions_of(&self, peer: &PeerId) -> Subscriptions {
        let mut subscriptions = Subscriptions::new();
        for entry in self.membership.member(peer).into_iter().flat_map(sinew_membership::Member::published) {
            let (Key::Interest(pattern), Value::Interest(interest)) = entry else { continue };
            if sinew_topic::is_internal(pattern) || sinew_topic::is_inbox(pattern) {
                continue;
            }

            let groups = interest.groups.iter().map(|(name, _)| Some(name.clone()));
            let listeners = (interest.direct > 0).then_some(None).into_iter().chain(groups);
            subscriptions.extend(listeners.map(|group| (pattern.clone(), group)));
        }
        subscriptions
    }

    /// The membership has given up on a failed member, or knows what has become of it.
    pub(super) fn forget(&mut self, peer: PeerId) {
        let Some(member) = self.away.remove(&peer) else { return };
        let known = self.membership.member(&peer);

        if known.is_some_and(|now| now.record().info.epoch != member.epoch) {
            self.note_restart(peer);
            self.pubsub.await_subscribers_of(&member.remote);
        }

        if known.is_some_and(sinew_membership::Member::has_left) {
            self.remove(&peer);
        } else {
            // It may be on the other side of a long partition, and may say goodbye there.
            let missing = self.context.knowledge().missing().map(|member| member.node).collect::<Vec<_>>();
            let unknown: Vec<_> = missing.into_iter().filter(|peer| self.membership.member(peer).is_none()).collect();
            self.membership.remember_former(unknown);
        }
        self.end(member);
    }

    /// Call it while discovery still has the services of a member that has restarted without a drain.
    fn note_restart(&self, peer: PeerId) {
        let (services, now) = (self.context.discovery.services_of(peer), Instant::now());
        self.context.learn(|knowledge| knowledge.restarted(peer, services, now + RECONNECT_TIME, now));
    }

    /// Ends an incarnation. Messages that are queued for it are dropped and counted.
    fn end(&self, member: Arc<Member>) {
        self.report_farewell(member.peer);
        self.pubsub.remove_remote(&member.remote);
        self.context.tasks.spawn(async move { member.retire().await });
    }

    fn updated(&mut self, record: Arc<Record>) {
        let peer = record.info.peer;
        let Some(member) = self.context.members.get(&peer) else { return };
        let before = self.context.members.set_record(&member, Arc::clone(&record));
        if before.info.mesh != record.info.mesh {
            self.context.overlay.add_addresses(peer, &record.info.mesh);
        }
        self.context.overlay.member_up(peer, anchors::of(&record.info));
        if Trait::Thin.is_in(&record.info) != Trait::Thin.is_in(&before.info) {
            self.review_path(peer);
        }
        if before.info.data != record.info.data {
            self.context.note(|knowledge| knowledge.updated(&peer, tags::traits(&record.info, false)));
            self.is_review_due = true;
            self.context.members.mark_changed(peer);
        }
    }

    /// `reason` is `None` when this node itself stops.
    pub(super) fn down(&mut self, peer: PeerId, reason: Option<DownReason>) {
        let Some(member) = self.context.members.get(&peer) else { return };
        info!(peer = %peer.short(), name = Tag::Name.of(&member.record.load().info), reason = reason.map(tracing::field::debug), "a node is gone");
        // Set before the removal, which makes the pool close the link.
        member.left.store(reason == Some(DownReason::Left), Ordering::Release);
        // Also before it, so that no publish matches a member that is shown as gone.
        if reason == Some(DownReason::Failed) {
            self.pubsub.remote_away(&member.remote);
        } else {
            if matches!(reason, Some(DownReason::Left | DownReason::Restarted)) {
                self.pubsub.await_subscribers_of(&member.remote);
            }
            self.pubsub.remove_remote(&member.remote);
        }
        if matches!(reason, Some(DownReason::Failed | DownReason::Restarted)) {
            self.context.members.faults.fetch_add(1, Ordering::Relaxed);
        }
        // A failed member is added to the lost ones first, so that it is always in at least one list.
        if reason == Some(DownReason::Failed) {
            self.note_failure(&member);
        }
        self.context.members.remove(&peer);
        member.gone.cancel();
        self.context.overlay.member_down(peer);
        if reason != Some(DownReason::Failed) {
            self.note_end(peer, reason);
        }
        self.context.discovery.remote_gone(peer);
        self.context.metrics.peers.set(self.context.members.len() as i64);
        if reason == Some(DownReason::Failed) {
            self.context.overlay.disconnect(peer);
            self.away.insert(peer, member);
        } else {
            self.end(member);
        }

        if matches!(reason, Some(DownReason::Left | DownReason::Restarted)) && self.context.knowledge().is_cut_off() {
            let departures = self.absence.count_departure();
            self.context.tags.send_modify(|tags| _ = tags.set(Tag::Departures, Some(departures)));
        }
    }

    /// Call it while discovery still has the member's services, so that they are never in neither place.
    fn note_failure(&mut self, member: &Member) {
        let peer = member.peer;
        self.is_review_due = true;
        self.look_for_end_of(member);

        let services = self.services_of(&peer).map(|(name, _)| name.to_owned()).collect();
        let subscriptions = self.subscriptions_of(&peer);
        self.context.learn(|knowledge| {
            knowledge.failed(peer, services, Instant::now());
            knowledge.had_subscriptions(&peer, subscriptions);
            knowledge.take_records(self.membership.failed().map(sinew_membership::Member::record));
        });
    }

    /// The same for an incarnation that has ended.
    fn note_end(&mut self, peer: PeerId, reason: Option<DownReason>) {
        self.is_review_due = true;

        let has_restarted = reason == Some(DownReason::Restarted);
        if has_restarted {
            self.note_restart(peer);
        }

        // The new incarnation takes the place of the old one, so that no result is complete in between.
        if !(has_restarted && self.membership.member(&peer).is_some_and(sinew_membership::Member::is_up)) {
            self.remove(&peer);
        }
    }

    fn changed(&mut self, peer: PeerId, key: Key, value: Option<Value>, version: u64) {
        let Some(member) = self.context.members.get(&peer) else { return };
        self.context.note(|knowledge| knowledge.changed(&peer, Instant::now()));
        let late_after = self.context.knowledge().late_after(&peer, Instant::now());
        let late_after = late_after.or_else(|| self.absence.is_recent(Instant::now()).then_some(USUAL_DELAY));

        match (key, value) {
            (Key::Interest(text), value) => {
                // The membership has checked it.
                let Ok(pattern) = Pattern::parse(&text) else { return };
                let interest = match value {
                    Some(Value::Interest(interest)) => Some(from_published(interest)),
                    _ => None,
                };
                if let Some(interest) = &interest
                    && let Some(delay) = late_after
                {
                    self.overlooked.add(&self.pubsub, &member.remote, &pattern, interest, delay);
                }
                member.remote.knows(version);
                if !self.pubsub.set_remote_interest(&member.remote, &pattern, interest) {
                    self.context.counters.interest_refused.inc();
                }
            }
            (Key::Service(name), value) => {
                let instances = match value {
                    Some(Value::Service(ServiceSummary { instances })) => Some(instances),
                    _ => None,
                };
                self.context.discovery.remote_changed(peer, &name, instances);
            }
        }
    }
}

fn from_published(interest: Interest) -> NodeInterest {
    let Interest { direct, blocking, groups } = interest;
    let groups = groups.into_iter().map(|(name, members)| (Arc::from(name), members)).collect();
    NodeInterest { direct, blocking, groups }
}
