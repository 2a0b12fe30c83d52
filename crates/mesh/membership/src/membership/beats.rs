//! Shortens the probes and answers that bring no news.
//!
//! Two nodes with the same hash of their member tables have each other's latest record. So they know both identities,
//! and the version of each other's published state. A [`Beat`] leaves all that out.

use std::time::Instant;

use sinew_wire::PeerId;

use super::Membership;
use crate::Refused;
use crate::packet::{Header, Message, Packet};
use crate::wire::Beat;

impl Membership {
    /// Sends a packet of the detector, as a beat if that says the same.
    pub(super) fn send_packet(&mut self, packet: &Packet) {
        let to = packet.header.dst.peer;
        match self.as_beat(packet) {
            Some(beat) => self.queue(to, beat.encode()),
            None => self.send(to, packet.write(), Vec::new()),
        }
    }

    fn as_beat(&self, packet: &Packet) -> Option<Beat> {
        let (is_answer, number) = match packet.header.message {
            Message::Ping(number) => (false, number),
            Message::Ack(number) => (true, number),
            _ => return None,
        };

        let summary = self.table.summary();
        let member = self.table.get(&packet.header.dst.peer).filter(|member| member.is_up())?;
        let is_understood = member.knows && member.summary == Some(summary);
        let has_its_state = member.replica.version() >= member.record.version;

        (packet.updates.is_empty() && is_understood && has_its_state).then_some(Beat { is_answer, number, summary })
    }

    pub(super) fn on_beat(&mut self, from: PeerId, beat: Beat, now: Instant) -> Result<(), Refused> {
        let is_in_step = beat.summary == self.table.summary();
        let version = self.own.record().version;
        let dst = self.own.identity();

        let member = self.sender(from, beat.summary, now)?;
        if is_in_step {
            member.confirmed = member.confirmed.max(Some(version));
            member.knows = true;
        }

        // If a record has changed meanwhile, the answer is a whole message, which shows the sender what it lacks.
        let message = if beat.is_answer { Message::Ack(beat.number) } else { Message::Ping(beat.number) };
        // The lowest incarnation says nothing. A refutation is news, and so never a beat.
        let header = Header { src: member.identity(), src_incarnation: 0, dst, message };

        self.detector.packet(&Packet { header, updates: Vec::new() }, false, now);
        self.apply_detector(now);
        Ok(())
    }
}
