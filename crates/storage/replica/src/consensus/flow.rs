//! Sends each batch to a follower about once.
//!
//! raft-rs takes every answer to a heartbeat for a sign that an append was lost, and sends more. But heartbeats have a
//! link of their own, and overtake the appends. So the leader asks with empty appends, which stay in line.

use raft::ProgressState;
use raft::eraftpb::{Message, MessageType};

use super::core::Core;

impl Core {
    pub(super) fn step_raft(&mut self, message: Message) {
        let is_for_leader = self.is_leader() && message.term == self.term();
        let progress = self.node.raft.prs().get(message.from).filter(|_| is_for_leader);
        let is_probing = progress.is_some_and(|it| it.state == ProgressState::Probe);
        let is_busy = self.contacts.get(&message.from).is_some_and(|contact| contact.report.busy);
        let has_enough = progress.is_some_and(|it| it.state == ProgressState::Replicate && (is_busy || it.ins.full()));

        match message.msg_type {
            MessageType::MsgAppendResponse if is_probing && !message.reject => self.end_probing(message),
            MessageType::MsgHeartbeatResponse if has_enough => self.hold_back(message),
            _ => _ = self.node.step(message),
        }
    }

    /// A probe is repeated until it is answered, so it must be small.
    pub(super) fn shorten_probes(&mut self) {
        let mut messages = std::mem::take(&mut self.node.raft.msgs);
        for append in messages.iter_mut().filter(|message| message.msg_type == MessageType::MsgAppend) {
            let is_probe = self.node.raft.prs().get(append.to).is_some_and(|it| it.state == ProgressState::Probe);
            if is_probe && append.entries.iter().map(|it| it.data.len()).sum::<usize>() > self.limits.probe_bytes {
                append.entries = Vec::new().into();
            }
        }
        self.node.raft.msgs = messages;
    }

    /// raft-rs ignores an answer that acknowledges nothing new, such as that to an empty probe.
    fn end_probing(&mut self, answer: Message) {
        let Message { from, index, .. } = answer;
        self.shorten_probes();
        let _the_sender_is_known = self.node.step(answer);

        let progress = self.node.raft.mut_prs().get_mut(from);
        if let Some(progress) = progress.filter(|it| it.state == ProgressState::Probe && it.next_idx - 1 == index) {
            progress.become_replicate();
            self.node.raft.send_append(from);
        }
    }

    /// Takes the answer to a heartbeat without sending more batches, and asks whether the earlier ones have arrived.
    fn hold_back(&mut self, answer: Message) {
        let to = answer.from;
        self.set_state(to, ProgressState::Snapshot);
        let _the_sender_is_known = self.node.step(answer);
        self.set_state(to, ProgressState::Replicate);

        let last_sent = self.node.raft.prs().get(to).map_or(0, |progress| progress.next_idx - 1);
        let question = self.empty_append(to, last_sent.max(self.node.raft.raft_log.first_index() - 1));
        self.node.raft.msgs.push(question);
    }

    fn set_state(&mut self, id: u64, state: ProgressState) {
        if let Some(progress) = self.node.raft.mut_prs().get_mut(id) {
            progress.state = state;
        }
    }

    /// The follower accepts it if it has the batch `index`.
    pub(super) fn empty_append(&self, to: u64, index: u64) -> Message {
        let log = &self.node.raft.raft_log;
        Message {
            msg_type: MessageType::MsgAppend,
            from: self.id(),
            to,
            term: self.term(),
            index,
            log_term: log.term(index).unwrap_or(0),
            commit: log.committed.min(index),
            ..Message::default()
        }
    }
}
