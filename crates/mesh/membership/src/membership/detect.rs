//! Connects the failure detector to the member table.

use std::time::Instant;

use bytes::Bytes;
use sinew_wire::PeerId;

use super::Membership;
use super::lost::LostMember;
use crate::detector::{DetectorEvent, MAX_PACKET};
use crate::packet::{BadPacket, Message, Packet, State, SwimId};
use crate::{DownReason, Event, Refused};

impl From<BadPacket> for Refused {
    fn from(bad: BadPacket) -> Self {
        Self::Malformed(bad.to_string())
    }
}

impl Membership {
    /// Passes a packet to the detector, and asks for the records of the unknown nodes that it names.
    pub(super) fn on_packet(&mut self, from: PeerId, bytes: &Bytes, now: Instant) -> Result<(), Refused> {
        Refused::check_size("a detector packet", bytes.len(), MAX_PACKET)?;
        let packet = Packet::read(bytes)?;
        let (src, dst) = (packet.header.src, packet.header.dst);
        let me = self.own.identity();
        if src.peer != from {
            return Err(Refused::Impostor);
        }
        if dst.peer != me.peer {
            return Err(Refused::Malformed("a detector packet for another node".to_owned()));
        }
        let Some(member) = self.table.get_mut(&from) else { return Err(Refused::Stranger) };
        let held = member.identity();
        if src != held {
            if src.order() > held.order() {
                // We have missed its latest record.
                self.ask_records(from, vec![from], now);
            }
            return Ok(());
        }
        if dst != me && !matches!(packet.header.message, Message::Announce) {
            // It has an outdated identity of ours. `send` attaches our record.
            self.send(from, Bytes::new(), Vec::new());
            return Ok(());
        }
        let may_renew = self.own.may_renew(now);
        if matches!(packet.header.message, Message::TurnUndead) && !may_renew {
            return Ok(());
        }
        // A refused node that has joined a member of the last release probes this node through it. Without an answer, it
        // would spread one suspicion after another.
        let is_from_outdated = matches!(
            packet.header.message,
            Message::IndirectPing { origin, .. } if self.is_outdated(&origin.peer, origin.epoch)
        );
        if !is_from_outdated && packet.third().is_some_and(|third| !self.is_held(&third)) {
            return Ok(());
        }
        self.detector.packet(&packet, may_renew, now);
        self.ask_records(from, self.unknown_in(&packet), now);
        self.apply_detector(now);
        Ok(())
    }

    /// The live nodes in a packet whose latest record this node lacks.
    fn unknown_in(&self, packet: &Packet) -> Vec<PeerId> {
        let live = packet.updates.iter().filter(|update| update.state != State::Down).map(|update| update.id);
        live.filter(|id| id.peer != self.own.info.peer && !self.is_outdated(&id.peer, id.epoch))
            .filter(|id| self.table.get(&id.peer).is_none_or(|held| id.order() > held.identity().order()))
            .map(|id| id.peer)
            .collect()
    }

    /// Whether a member has exactly this identity.
    fn is_held(&self, id: &SwimId) -> bool {
        self.table.get(&id.peer).is_some_and(|member| member.identity() == *id)
    }

    /// Applies the detector's events and sends its packets.
    pub(super) fn apply_detector(&mut self, now: Instant) {
        loop {
            let events = self.detector.take_events();
            if events.is_empty() {
                break;
            }
            for event in events {
                match event {
                    DetectorEvent::Up(id) => self.set_up(id.peer, now),
                    DetectorEvent::Down(id) => {
                        let left = self.table.get(&id.peer).is_some_and(|member| member.record.left);
                        let reason = if left { DownReason::Left } else { DownReason::Failed };
                        self.set_down(id.peer, reason, now);
                    }
                    DetectorEvent::Renewed(id) => self.renewed(id, now),
                }
            }
        }
        for packet in self.detector.take_sends() {
            self.send_packet(&packet);
        }
    }

    pub(super) fn set_up(&mut self, peer: PeerId, now: Instant) {
        let was_away = self.table.get(&peer).is_some_and(|member| member.away);
        self.table.up(&peer, now);
        if self.has_compared {
            self.joins.remove(&peer);
        }
        let Some(member) = self.table.get_up(&peer) else { return };
        let record = member.record.clone();
        self.event(if was_away { Event::Back(record.clone()) } else { Event::Up(record.clone()) });
        self.apply_inline(&record, now);
    }

    pub(super) fn set_down(&mut self, peer: PeerId, reason: DownReason, now: Instant) {
        if self.table.get_up(&peer).is_none() {
            return;
        }
        self.table.down(&peer, reason, now);
        if reason != DownReason::Failed {
            self.drop_replica(&peer);
        }
        self.event(Event::Down { peer, reason });
    }

    /// Drops a member's replica and releases its memory.
    fn drop_replica(&mut self, peer: &PeerId) {
        let Some(member) = self.table.get_mut(peer) else { return };
        let dropped = std::mem::take(&mut member.replica);
        self.held_entries -= dropped.len();
        self.held_bytes -= dropped.bytes();
    }

    /// Drops the replica that was kept for a failed member in case it returned.
    pub(super) fn forget_replica(&mut self, peer: PeerId) {
        if self.table.get_mut(&peer).is_some_and(|member| std::mem::take(&mut member.away)) {
            self.drop_replica(&peer);
            self.event(Event::Forgotten { peer });
        }
    }

    /// Frees memory by dropping the replica of the member that failed longest ago.
    pub(super) fn evict_oldest_replica(&mut self) {
        let absent = self.table.iter().filter(|member| member.away && member.replica.len() > 0);
        if let Some(peer) = absent.min_by_key(|member| member.since).map(|member| member.record.peer()) {
            self.forget_replica(peer);
        }
    }

    /// Forgets a member that is down.
    pub(super) fn forget(&mut self, id: SwimId, now: Instant) {
        self.detector.down(id);
        self.apply_detector(now);
        self.detector.forget(&id.peer);
        self.forget_replica(id.peer);
        self.table.remove(&id.peer);
    }

    /// Drops all that is known of a member that is down, except the identity of one that may still be running.
    pub(super) fn give_up(&mut self, id: SwimId, now: Instant) {
        if let Some(member) = self.table.get(&id.peer).filter(|member| member.has_failed()) {
            self.lost.insert(LostMember { peer: id.peer, met: member.met, failed: member.since }, now);
        }

        self.forget(id, now);
    }

    /// Forgets the members that have been down longest, until fewer than `most` remain.
    pub(super) fn evict_down_members(&mut self, most: usize, now: Instant) {
        while self.table.down_len() >= most.max(1) {
            let oldest = self.table.iter_down().min_by_key(|member| member.since);
            let Some(id) = oldest.map(|member| member.identity()) else { return };
            self.give_up(id, now);
        }
    }
}
