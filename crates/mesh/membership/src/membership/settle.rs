//! Waits until all members have confirmed this node's published state.

use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_wire::PeerId;

use super::Membership;
use super::pending::{Purpose, Settle};
use crate::Event;
use crate::wire::{Blob, Request, Response};

impl Membership {
    pub(super) fn open_settle(&mut self, token: u64, among: Option<Vec<PeerId>>, limit: Duration, now: Instant) {
        let version = self.own.published.version();
        if self.own.left || self.settles.len() >= self.config.max_settles {
            let (nodes, missing) = self.settle_counts(version, among.as_deref());
            let missing = if self.own.left { nodes } else { missing.max(1) };
            self.event(Event::Settled { token, nodes, missing });
            return;
        }
        let timeout = self.config.settle_timeout;
        let longest = self.table.iter_up().map(|member| self.detector.patience(timeout, &member.record.peer())).max();
        self.settles.push(Settle { token, version, among, deadline: now + longest.unwrap_or(timeout).min(limit) });
        if self.own.is_dirty() {
            self.flush(now);
        }
        self.ask_unconfirmed(now);
    }

    /// The number of live members, and how many of them have not confirmed `version`.
    fn settle_counts(&self, version: u64, among: Option<&[PeerId]>) -> (u32, u32) {
        let count = |number| u32::try_from(number).unwrap_or(u32::MAX);
        if let Some(among) = among {
            let up = || among.iter().filter_map(|peer| self.table.get(peer)).filter(|member| member.is_up());
            return (count(up().count()), count(up().filter(|member| member.confirmed < Some(version)).count()));
        }

        let missing = self.table.iter_up().filter(|member| member.confirmed < Some(version)).count();
        (count(self.table.up_len()), count(missing))
    }

    /// Requests a confirmation from each member that a settle is waiting for.
    pub(super) fn ask_unconfirmed(&mut self, now: Instant) {
        let Some(version) = self.settles.iter().map(|settle| settle.version).max() else { return };
        let silent: Vec<PeerId> = self
            .table
            .iter_up()
            .filter(|member| member.confirmed < Some(version))
            .map(|member| member.record.peer())
            .collect();
        if silent.is_empty() || self.ask_by_broadcast(version, now) {
            return;
        }

        if self.detector.is_large() {
            return self.request_receipts(version, now);
        }

        for peer in silent {
            let request = Request::Confirm { record: Blob(self.own.record().signed.clone()) };
            self.ask(peer, &request, Purpose::Confirm, now);
        }
    }

    /// Answers a peer's confirmation request.
    pub(super) fn confirm(&mut self, from: PeerId) -> Response {
        let Some(member) = self.table.get_up(&from) else { return Response::Held { epoch: 0, version: 0 } };
        member.asked = member.replica.version() < member.record.version;
        Response::Held { epoch: member.record.info.epoch, version: member.replica.version() }
    }

    pub(super) fn on_confirmed(&mut self, from: PeerId, epoch: u64, version: u64) {
        let (own, known) = (self.own.info.epoch, self.own.published.version());
        if let Some(member) = self.table.get_mut(&from).filter(|_| epoch == own) {
            member.confirmed = Some(version.min(known));
        }
    }

    /// Sends the confirmation that `peer` asked for, once our replica of its state has caught up. The message needs no
    /// payload, because every message says which version of the receiver's state we hold.
    pub(super) fn confirm_if_complete(&mut self, peer: PeerId) {
        self.give_receipt(peer);

        let Some(member) = self.table.get_up(&peer) else { return };
        if member.asked && member.replica.version() >= member.record.version {
            member.asked = false;
            self.send(peer, Bytes::new(), Vec::new());
        }
    }

    /// Completes the settles that are confirmed or have timed out.
    pub(super) fn check_settles(&mut self, now: Instant) {
        if self.settles.is_empty() {
            return;
        }
        let joining = self.is_joining();
        let least = self.table.iter_up().map(|member| member.confirmed).min().unwrap_or(Some(u64::MAX));
        let mut settles = std::mem::take(&mut self.settles);
        settles.retain(|settle| {
            let among = settle.among.as_deref();
            let known = match among {
                Some(_) => self.settle_counts(settle.version, among).1 == 0,
                None => Some(settle.version) <= least && !joining,
            };
            let done = known || settle.deadline <= now;
            if done {
                // A node that was introduced and has not answered is missing too.
                let (nodes, missing) = self.settle_counts(settle.version, among);
                let introduced = u32::from(joining && among.is_none());
                self.event(Event::Settled {
                    token: settle.token,
                    nodes: nodes + introduced,
                    missing: missing + introduced,
                });
            }
            !done
        });
        self.settles = settles;
    }

    /// Completes all settles, because this node is leaving.
    pub(super) fn end_settles(&mut self) {
        for settle in std::mem::take(&mut self.settles) {
            let (nodes, missing) = self.settle_counts(settle.version, settle.among.as_deref());
            self.event(Event::Settled { token: settle.token, nodes, missing });
        }
    }
}
