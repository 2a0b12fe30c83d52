//! Turns the results of raft-rs into writes, messages and committed batches, in a safe order.

use raft::eraftpb::{ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, Message, MessageType};
use sinew_store::{Kind, Record};

use super::core::{Core, Output};
use super::members::Members;
use super::message::to_record;
use crate::bugs::Bug;
use crate::error::{LogError, Result};

impl Core {
    pub(crate) fn output(&mut self) -> Result<Output> {
        self.request_read();
        while self.node.has_ready() {
            self.handle_ready()?;
            self.start_log_clock();
            self.request_read();
        }
        let applied = self.applied().index;
        self.report.applied = applied;
        self.node.mut_store().evict(self.limits.tail_bytes);
        // Without it, a replica could restart with a set of voters that is two changes old, and win among those.
        let committed = if Bug::CommitIndexNotStored.is_planted() { 0 } else { self.node.raft.raft_log.committed };
        self.output.write = self.writes.start(committed, self.now);
        self.output.readable = self.reads.release(applied);
        if !self.fetching {
            self.output.fetch = self.node.store().to_fetch.borrow().front().map(|first| *first..=applied);
            self.fetching = self.output.fetch.is_some();
        }
        Ok(std::mem::take(&mut self.output))
    }

    /// The last write is on the disk.
    pub(crate) fn written(&mut self) {
        let completion = self.writes.complete();
        self.node.on_persist_ready(completion.ready);
        completion.messages.into_iter().for_each(|message| self.send(message.to, Some(message)));
    }

    fn request_read(&mut self) {
        let has_leader = if self.is_leader() { self.confirms_reads() } else { self.leader().is_some() };
        if has_leader && let Some(context) = self.reads.request(self.now) {
            if Bug::ReadWithoutLeader.is_planted() {
                self.reads.confirm(&context, self.node.raft.raft_log.committed);
            }
            self.node.read_index(context);
        }
    }

    fn handle_ready(&mut self) -> Result<()> {
        self.shorten_probes();
        let mut ready = self.node.ready();
        let vote = (self.term(), self.node.raft.vote);
        if std::mem::replace(&mut self.vote, vote) != vote {
            self.writes.set_vote(vote);
        }
        for record in ready.entries().iter().map(to_record) {
            self.node.mut_store().push(record.clone());
            self.writes.push(record);
        }
        for message in ready.take_messages().into_iter().chain(ready.take_persisted_messages()) {
            match (self.waits_for_disk(&message), self.writes.last()) {
                (true, Some(completion)) => completion.messages.push(message),
                _ => self.send(message.to, Some(message)),
            }
        }
        ready.read_states().iter().for_each(|read| self.reads.confirm(&read.request_ctx, read.index));
        let (number, committed) = (ready.number(), ready.take_committed_entries());
        self.node.advance_append_async(ready);
        match (Bug::LeaderCountsUnsyncedCopy.is_planted() && self.is_leader(), self.writes.last()) {
            (false, Some(completion)) => completion.ready = number,
            _ => self.node.on_persist_ready(number),
        }
        committed.iter().try_for_each(|entry| self.apply(to_record(entry)))?;
        self.node.advance_apply();
        Ok(())
    }

    /// A message waits only for the writes that it makes a promise about.
    fn waits_for_disk(&self, message: &Message) -> bool {
        match message.msg_type {
            MessageType::MsgHeartbeatResponse | MessageType::MsgReadIndex => false,
            // A sole voter leads before its term is on the disk. After a crash it would reuse that term.
            MessageType::MsgAppend
            | MessageType::MsgHeartbeat
            | MessageType::MsgReadIndexResp
            | MessageType::MsgTimeoutNow => self.writes.has_vote() && !Bug::SoleVoterSendsBeforeSync.is_planted(),
            MessageType::MsgAppendResponse => !Bug::AcknowledgementBeforeSync.is_planted(),
            MessageType::MsgRequestVoteResponse => !Bug::VoteBeforeSync.is_planted(),
            _ => true,
        }
    }

    fn apply(&mut self, record: Record) -> Result<()> {
        let old = (record.kind == Kind::Members).then(|| self.members().clone());
        self.node.mut_store().applied.apply(&record)?;
        self.sizes.push(record.data.len());
        self.output.committed.push(record);
        let Some(old) = old else { return Ok(()) };
        // raft-rs panics if a leader or candidate is not a member.
        if self.members().node_of(self.id()).is_none() && self.node.raft.state != raft::StateRole::Follower {
            let term = self.term();
            self.node.raft.become_follower(term, raft::INVALID_ID);
        }
        for change in changes(&old, self.members()) {
            if Bug::OnlyNewMajorityCounts.is_planted() {
                let _ = [change, ConfChangeV2::default()].map(|change| self.node.apply_conf_change(&change));
            } else if let Err(error) = self.node.apply_conf_change(&change) {
                return Err(LogError::Refused(format!("invalid change of replicas: {error}")));
            }
        }
        Ok(())
    }
}

/// An entry either enters joint consensus, or leaves it, or adds and removes replicas without a vote.
fn changes(old: &Members, new: &Members) -> Vec<ConfChangeV2> {
    let single = |change_type, node_id| ConfChangeSingle { change_type, node_id, ..ConfChangeSingle::default() };
    if old.voters != new.voters {
        let promoted = new.voters.difference(&old.voters).map(|id| single(ConfChangeType::AddNode, *id));
        let demoted = old.voters.difference(&new.voters).map(|id| single(ConfChangeType::AddLearnerNode, *id));
        let changes = promoted.chain(demoted).collect();
        return vec![ConfChangeV2 { transition: ConfChangeTransition::Explicit, changes, ..ConfChangeV2::default() }];
    }
    if old.outgoing != new.outgoing {
        return vec![ConfChangeV2::default()];
    }
    let added = new.replicas.iter().filter(|replica| !old.replicas.contains(replica));
    let removed = old.replicas.iter().filter(|replica| !new.replicas.contains(replica));
    added
        .map(|replica| single(ConfChangeType::AddLearnerNode, replica.id))
        .chain(removed.map(|replica| single(ConfChangeType::RemoveNode, replica.id)))
        .map(|change| ConfChangeV2 { changes: vec![change].into(), ..ConfChangeV2::default() })
        .collect()
}
