//! The leader's duties: batches, changes of replicas, full disks and handing over.

use bytes::Bytes;
use raft::ProgressState;
use raft::eraftpb::Message;
use sinew_store::{Kind, Record};

use super::core::{Core, OLDEST};
use super::members::Members;
use super::message::to_entry;
use crate::channel::json;

/// While this many batches are uncommitted, the next one keeps growing.
const BATCHES_IN_FLIGHT: u64 = 4;
/// A leader hands over if a write takes this long, and a follower has finished it.
const SLOW_WRITE_MS: u64 = 1_000;
/// No batches are written during a handover, so a failed one is not repeated at once.
const HANDOVER_INTERVAL_MS: u64 = 1_500;
/// How long a handover waits for the open items. Clients cannot repeat a write that has neither a number nor an id.
const OPEN_ITEMS_MS: u64 = 500;

impl Core {
    fn may_append(&self) -> bool {
        self.is_leading() && self.node.raft.lead_transferee.is_none()
    }

    /// The batches in the log that are not applied yet.
    pub(crate) fn unapplied(&self) -> u64 {
        self.node.raft.raft_log.last_index() - self.applied().index
    }

    /// A batch is all that arrived during the previous write.
    pub(crate) fn wants_batch(&self) -> bool {
        self.may_append() && self.writes.is_idle() && self.unapplied() < BATCHES_IN_FLIGHT
    }

    /// Call it only if [`Core::wants_batch`].
    pub(crate) fn propose(&mut self, data: Bytes) {
        self.append(Kind::Data, data);
    }

    /// Does nothing while another change is in progress.
    pub(crate) fn change_members(&mut self, members: &Members) {
        let stays_joint = !self.members().outgoing.is_empty() && !members.outgoing.is_empty();
        if self.may_append() && !self.node.raft.has_pending_conf() && !stays_joint {
            self.append(Kind::Members, json(members).into());
            self.node.raft.pending_conf_index = self.node.raft.raft_log.last_index();
        }
    }

    /// Bypasses `RawNode::propose`, which would parse a membership entry as protobuf.
    fn append(&mut self, kind: Kind, data: Bytes) {
        let entry = to_entry(Record { kind, index: 0, term: 0, time: self.log_time(), base: 0, data });
        assert!(self.node.raft.append_entry(&mut [entry]), "raft-rs has no limit on uncommitted bytes here");
        self.node.raft.bcast_append();
    }

    /// The result of the last fetch. It is empty if the batches have been compacted meanwhile.
    pub(crate) fn fetched(&mut self, records: Vec<Record>) {
        self.fetching = false;
        let first = self.node.store().to_fetch.borrow_mut().pop_front();
        if self.is_leader() && !records.is_empty() {
            let waiting = self.node.raft.prs().iter().filter(|(_, progress)| Some(progress.next_idx) == first);
            let waiting: Vec<u64> = waiting.map(|(id, _)| *id).collect();
            self.node.mut_store().fetched = records;
            waiting.into_iter().for_each(|id| self.node.raft.send_append(id));
            self.node.mut_store().fetched = Vec::new();
        }
    }

    /// How many voters that are up and can write could fail before the rest is no majority.
    pub(crate) fn spare_voters(&self) -> Option<usize> {
        let Members { voters, outgoing, .. } = self.members();
        let can_write = |id: &&u64| self.report_of(**id).is_some_and(|report| !report.full && !report.stalled);
        let sets = [voters, outgoing].into_iter().filter(|set| !set.is_empty());
        sets.map(|set| set.iter().filter(can_write).count().checked_sub(set.len() / 2 + 1)).min().flatten()
    }

    /// Whether a commit needs a replica whose disk is full.
    pub(crate) fn disks_full(&self) -> bool {
        let is_full = |id| self.members().votes(id) && self.report_of(id).is_some_and(|report| report.full);
        self.spare_voters().is_none() && self.members().replicas.iter().any(|replica| is_full(replica.id))
    }

    fn matched(&self, id: u64) -> u64 {
        self.node.raft.prs().get(id).map_or(0, |progress| progress.matched)
    }

    fn has_caught_up(&self, id: u64) -> bool {
        let matched = self.matched(id);
        let is_working = self.report_of(id).is_some_and(|report| !report.stalled);
        is_working && matched > 0 && !self.lags(id, matched)
    }

    pub(super) fn supervise_replicas(&mut self) {
        self.pause_full_followers();
        self.probe_at_oldest();

        let since = self.handover_since.take().unwrap_or(self.now);
        if let Some(successor) = self.successor() {
            if self.has_open_items && !self.is_slow() && self.now - since < OPEN_ITEMS_MS {
                self.handover_since = Some(since);
            } else {
                self.next_handover = self.now + HANDOVER_INTERVAL_MS;
                self.node.transfer_leader(successor);
            }
        } else if let Some(next) = self.members().next_step(self.id(), &|id| self.has_caught_up(id)) {
            self.change_members(&next);
        }
    }

    /// A full follower gets no batches, unless messages are refused anyway and only deletes and the like remain.
    fn pause_full_followers(&mut self) {
        let (own, refusing) = (self.id(), self.disks_full());
        for (id, progress) in self.node.raft.mut_prs().iter_mut().filter(|(id, _)| **id != own) {
            // raft-rs sends only heartbeats in this state, which is otherwise unused.
            if !refusing && self.contacts.get(id).is_some_and(|contact| contact.report.full) {
                progress.become_snapshot(u64::MAX);
            } else if progress.state == ProgressState::Snapshot {
                progress.snapshot_failure();
                progress.become_probe();
            }
        }
    }

    /// A follower that cannot accept this append copies files, and accepts a later one.
    fn probe_at_oldest(&mut self) {
        for to in self.node.store().too_far_behind.take() {
            let probe = self.empty_append(to, self.node.raft.raft_log.first_index() - 1);
            self.node.raft.msgs.push(Message { context: OLDEST.into(), ..probe });
        }
    }

    pub(crate) fn is_handing_over(&self) -> bool {
        self.is_leader() && (self.handover_since.is_some() || self.node.raft.lead_transferee.is_some())
    }

    fn is_slow(&self) -> bool {
        self.writes.is_writing() && self.now - self.writes.started >= SLOW_WRITE_MS
    }

    /// The voter to hand over to, if this replica should not lead.
    fn successor(&self) -> Option<u64> {
        let (own, members) = (self.id(), self.members());
        let stays = |id| {
            members.voters.contains(&id)
                && members.eligible().any(|placement| members.node_of(id) == Some(placement.node))
                && self.report_of(id).is_some_and(|report| !report.draining)
        };
        let is_slow = self.is_slow();
        let has_room = |id| self.report_of(id).is_some_and(|report| !report.full);
        // A write that hangs may hold no batch, and then no follower ever gets ahead.
        let cannot_write = self.report.full || self.report.stalled;
        let is_better =
            |id| !stays(own) || (has_room(id) && (cannot_write || (is_slow && self.matched(id) > self.matched(own))));
        let candidates = members.voters.iter().copied().filter(|id| *id != own && self.now >= self.next_handover);
        candidates
            .filter(|id| is_better(*id) && stays(*id) && self.has_caught_up(*id))
            .max_by_key(|id| self.matched(*id))
    }
}
