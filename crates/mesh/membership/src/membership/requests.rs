//! Sends requests, handles their responses, and answers the requests of other nodes.

use std::collections::BTreeSet;
use std::mem::discriminant;
use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_wire::PeerId;

use super::Membership;
use super::pace::Pace;
use super::pending::{PendingRequest, Purpose};
use crate::record::{UnverifiedRecord, fill_response};
use crate::wire::{self, Blob, MAX_ASKED, Request, Response};
use crate::{MAX_REQUEST, Output, Refused};

/// The node that a record claims to describe.
fn peer_of(record: &Blob) -> Result<PeerId, Refused> {
    Ok(UnverifiedRecord::peek(&record.0)?.peer)
}

/// An answer with more records than this can take seconds on a thin link.
const MANY: usize = 8;

/// How many times as long such an answer may take. A second request would only share the link with it.
const LARGE_ANSWER: u32 = 4;

impl Membership {
    /// Sends a request and returns its id. Returns `None` at a limit, or if the peer has one of this kind in flight.
    pub(super) fn ask(&mut self, to: PeerId, request: &Request, purpose: Purpose, now: Instant) -> Option<u64> {
        let is_full = self.requests.len() >= self.config.max_requests || self.outputs.len() >= self.config.max_outputs;
        if is_full || self.is_asking(to, |other| discriminant(other) == discriminant(&purpose)) {
            return None;
        }
        let body: Bytes = wire::encode(request).into();
        self.next_request += 1;
        let id = self.next_request;
        let deadline = now + self.timeout(&to, &purpose);
        self.requests.insert(id, PendingRequest { to, purpose, deadline });
        self.counters.requests_out += 1;
        self.counters.request_bytes_out += body.len() as u64;
        self.outputs.push_back(Output::Request { id, to, body });
        Some(id)
    }

    /// A full page takes many seconds on a slow link, so a pull gets more time after each one that ran out of it.
    fn timeout(&self, to: &PeerId, purpose: &Purpose) -> Duration {
        const MAX_FACTOR: u32 = 6;
        let pulled = self.table.get(to).filter(|_| matches!(purpose, Purpose::Pull { .. }));
        let factor = pulled.map_or(1, |member| member.late_pulls.saturating_mul(2).saturating_add(1).min(MAX_FACTOR));
        self.detector.patience(self.timeout_for(purpose).saturating_mul(factor), to)
    }

    fn timeout_for(&self, purpose: &Purpose) -> Duration {
        let is_large = match purpose {
            Purpose::Compare { buckets, .. } => *buckets == 0,
            Purpose::Records { asked, .. } | Purpose::Copies { asked } => asked.len() > MANY,
            _ => false,
        };
        self.config.request_timeout * if is_large { LARGE_ANSWER } else { 1 }
    }

    pub(super) fn is_asking(&self, to: PeerId, wanted: impl Fn(&Purpose) -> bool) -> bool {
        self.requests.values().any(|ask| ask.to == to && wanted(&ask.purpose))
    }

    /// Whether a request for this node's record is in flight.
    pub(super) fn is_fetching(&self, peer: &PeerId) -> bool {
        self.requests.values().any(|ask| matches!(&ask.purpose, Purpose::Records { asked, .. } if asked.contains(peer)))
    }

    pub(super) fn ask_records(&mut self, to: PeerId, peers: Vec<PeerId>, now: Instant) {
        self.ask_for(to, peers, false, now);
    }

    pub(super) fn ask_for(&mut self, to: PeerId, mut peers: Vec<PeerId>, is_introduction: bool, now: Instant) {
        // Several members may name the same missing records, and a thin link must carry them only once.
        for ask in self.requests.values() {
            if let Purpose::Records { asked, .. } = &ask.purpose
                && asked.len() > MANY
            {
                peers.retain(|peer| !asked.contains(peer));
            }
        }

        let rest = peers.split_off(peers.len().min(MAX_ASKED));
        if !peers.is_empty() {
            let purpose = Purpose::Records { asked: peers.clone(), rest, is_introduction };
            self.ask(to, &Request::Records { peers }, purpose, now);
        }
    }

    /// The answer to a request of another node.
    pub(super) fn answer(&mut self, from: PeerId, bytes: &[u8], now: Instant) -> Result<Vec<u8>, Refused> {
        let request: Request = wire::decode(bytes, "a request", MAX_REQUEST)?;
        let response = match request {
            Request::Compare { record, buckets } => {
                self.on_sender_record(from, &record, now)?;
                self.compare(from, &buckets)?
            }
            Request::Records { peers } => {
                Refused::check_size("a list of members", peers.len(), MAX_ASKED)?;
                self.known(from, now)?;
                Response::Records { records: self.records_of(&peers, from) }
            }
            Request::Pull { epoch, after, since } => {
                self.known(from, now)?;
                if epoch != self.own.info.epoch {
                    // The request is for a previous incarnation of this node.
                    let record = Blob(self.own.record().signed.clone());
                    self.send_records(from, vec![record]);
                    return Err(Refused::Replayed);
                }
                Response::Page(self.own.published.page(epoch, after, since))
            }
            Request::Copies { peers } => {
                Refused::check_size("a list of members", peers.len(), MAX_ASKED)?;
                self.known(from, now)?;
                Response::Copies(self.copies_of(&peers))
            }
            Request::Confirm { record } => {
                self.on_sender_record(from, &record, now)?;
                self.confirm(from)
            }
        };
        Ok(wire::encode(&response))
    }

    /// Handles the record in a request, which must be the sender's own. An outdated one is not an error.
    fn on_sender_record(&mut self, from: PeerId, record: &Blob, now: Instant) -> Result<(), Refused> {
        if peer_of(record)? != from {
            return Err(Refused::Impostor);
        }
        match self.on_record(from, &record.0, now) {
            Err(refused @ Refused::Replayed) => self.count(&refused),
            other => other?,
        }
        if let Some(member) = self.table.get_mut(&from) {
            member.direct = true;
        }
        Ok(())
    }

    fn known(&mut self, from: PeerId, now: Instant) -> Result<(), Refused> {
        if self.table.get(&from).is_none() {
            self.join(from, now);
            return Err(Refused::Stranger);
        }
        Ok(())
    }

    /// The known records of `peers`, as many as fit into a response.
    fn records_of(&self, peers: &[PeerId], to: PeerId) -> Vec<Blob> {
        let me = self.own.record();
        let held = peers.iter().filter_map(|peer| {
            if *peer == me.peer() {
                return Some(me);
            }
            let member = self.table.get(peer)?;
            // A failed member's record would revive it at the requester, so it is withheld. The exception is a
            // restarted node that asks for the record of its own previous incarnation.
            (member.is_up() || member.record.left || *peer == to).then_some(&member.record)
        });
        fill_response(held)
    }

    pub(super) fn on_response(
        &mut self,
        from: PeerId,
        request: u64,
        outcome: Result<&[u8], ()>,
        now: Instant,
    ) -> Result<(), Refused> {
        if self.requests.get(&request).is_none_or(|ask| ask.to != from) {
            return Err(Refused::Unsolicited);
        }
        let Some(ask) = self.requests.remove(&request) else { return Err(Refused::Unsolicited) };
        let response = outcome.map(|bytes| wire::decode::<Response>(bytes, "an answer", MAX_REQUEST));
        match response {
            Ok(Ok(response)) => self.answered(ask, response, now),
            Ok(Err(refused)) => {
                self.unanswered(ask, now);
                Err(refused)
            }
            Err(()) => {
                self.unanswered(ask, now);
                Ok(())
            }
        }
    }

    fn answered(&mut self, ask: PendingRequest, response: Response, now: Instant) -> Result<(), Refused> {
        let from = ask.to;
        match (ask.purpose, response) {
            (Purpose::Compare { buckets, is_member, .. }, Response::Differ { differing, stamps, gone, records }) => {
                self.note_answer(from, &stamps, now);
                self.joins.remove(&from);
                let is_first = !std::mem::replace(&mut self.has_compared, true);
                self.own.joined_at.get_or_insert(now);

                let was_alone = is_first || self.table.up_len() <= 1;
                let taken = self.on_records(from, &records, now);
                if was_alone {
                    self.take_as_introduction(from, now);
                }
                self.lift_listed(&stamps, now);
                if is_member {
                    self.take_verdicts(&gone, now);
                }
                self.on_differences(from, buckets, &differing, &stamps, &gone, now);

                if is_first {
                    // These nodes have waited for the first comparison, and it has not named them.
                    self.joins.retain(|peer, _| self.table.get_up(peer).is_none());
                    for peer in self.joins.keys().copied().collect::<Vec<_>>() {
                        self.start_comparison(peer, now);
                    }
                }
                taken
            }
            (Purpose::Records { asked, rest, is_introduction }, Response::Records { records }) => {
                let taken = self.on_records(from, &records, now);
                if is_introduction {
                    self.take_as_introduction(from, now);
                }

                // Request again the records that may not have fitted. If none was returned, the peer does not have
                // them.
                let received: BTreeSet<PeerId> = records.iter().filter_map(|record| peer_of(record).ok()).collect();
                let mut missing = rest;
                if asked.iter().any(|peer| received.contains(peer)) {
                    let is_missing = |peer: &PeerId| !received.contains(peer) && self.table.get(peer).is_none();
                    missing.extend(asked.into_iter().filter(is_missing));
                }
                self.ask_for(from, missing, is_introduction, now);
                taken
            }
            (Purpose::Pull { id, asked }, Response::Page(page)) => self.on_page(id, asked, page, now),
            (Purpose::Confirm, Response::Held { epoch, version }) => {
                self.on_confirmed(from, epoch, version);
                Ok(())
            }
            (Purpose::Copies { asked }, Response::Copies(copies)) => self.on_copies(from, &asked, &copies, now),
            (purpose, _) => {
                self.unanswered(PendingRequest { to: from, purpose, deadline: ask.deadline }, now);
                Err(Refused::Unsolicited)
            }
        }
    }

    /// What a joiner is told is no news to its neighbours, and no sign that many nodes are joining.
    fn take_as_introduction(&mut self, from: PeerId, now: Instant) {
        if !self.detector.is_large() {
            return;
        }

        self.rumours.news.retain(|_, source| *source != Some(from));
        self.pace = Pace::new(now);

        // The neighbours pass no changes on to this node until they know it, and its gossip may take seconds.
        if self.own.record().can_wait {
            self.rumours.add(self.own.record().peer(), None);
            self.schedule_flush(now);
        }
    }

    /// Handles a request that got no valid response.
    pub(super) fn unanswered(&mut self, ask: PendingRequest, now: Instant) {
        self.counters.requests_failed += 1;
        match ask.purpose {
            Purpose::Compare { .. } => self.join_failed(ask.to, now),
            Purpose::Pull { id, .. } => {
                if let Some(member) = self.table.get_up(&id.peer).filter(|_| ask.deadline <= now) {
                    member.late_pulls = member.late_pulls.saturating_add(1);
                }
                self.pull_failed(id, now);
            }
            Purpose::Copies { asked } => _ = self.on_copies(ask.to, &asked, &[], now),
            Purpose::Records { asked, .. } => self.note_unfetched(&asked),
            Purpose::Confirm => {}
        }
    }
}
