//! Reports the members on this host whose processes have ended, and acts on such reports.

use std::time::Instant;

use sinew_membership::Tag;
use sinew_wire::PeerId;
use tracing::info;

use super::Driver;
use crate::realm::member::Member;

impl Driver {
    /// Call it for a member that has failed.
    pub(super) fn look_for_end_of(&mut self, member: &Member) {
        let may_see = self.context.knowledge().may_see_end_of(&member.peer);
        if !may_see || !self.context.has_closed_socket(member) {
            return;
        }

        self.context.learn(|knowledge| knowledge.ended(&member.peer));
        let seen = self.ends.see(&member.record.load().info);
        self.context.tags.send_if_modified(|tags| tags.set(Tag::Ended, Some(seen)));
    }

    /// Ends the calls with the failed members whose end is reported, and stops missing those that cannot return.
    pub(super) fn review_ends(&mut self, now: Instant) {
        let missing: Vec<_> = self.context.knowledge().missing().map(|member| member.node).collect();
        if missing.is_empty() {
            return;
        }

        let witnesses = self.context.members.with_tag(Tag::Ended);
        let records: Vec<_> = witnesses.iter().map(|member| member.record.load_full()).collect();
        let reports = self.ends.reports(records.iter().map(|record| &record.info));

        for member in self.away.values().filter(|member| reports.has_ended(member.peer, member.epoch)) {
            member.call_slot.close();
        }

        let gone = self.ends.gone_for_good(&missing, &reports, now);
        for peer in &gone {
            info!(peer = %peer.short(), "a node is forgotten, because its process has ended and its key was not saved");
        }
        if !gone.is_empty() {
            self.stop_missing(&gone, now);
        }
    }

    /// Forgets those of these nodes that are not up.
    pub(super) fn stop_missing(&mut self, nodes: &[PeerId], now: Instant) {
        nodes.iter().for_each(|peer| self.membership.give_up_on(peer, now));
        self.perform();

        for peer in nodes {
            if self.context.members.get(peer).is_none() {
                self.remove(peer);
            }
        }
        self.review();
        self.context.members.watchers.send_replace(());
    }
}
