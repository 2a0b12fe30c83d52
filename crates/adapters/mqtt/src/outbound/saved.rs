//! Saves and restores the messages that a session holds.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::{Buf, BufMut, BytesMut};

use super::window::{InFlight, Window};
use super::{MAX_IN_FLIGHT, Outbound};
use crate::fill::fingerprints::fingerprint;
use crate::message::{Message, RESTORED, Stored};
use crate::saved::fields::{Clock, Malformed, get_flag, get_list, put_len};
use crate::saved::record::{Link, Record};

impl Outbound {
    /// The numbers of the stored messages.
    pub(crate) fn numbers(&self) -> Range<u64> {
        self.first..self.first + self.backlog.len() as u64
    }

    pub(crate) fn save_backlog(&self, record: &mut Record) {
        record.missed = self.encoder.missed;
        record.drop_before(self.first);
        let new = self.numbers().zip(&self.backlog).skip(record.end().saturating_sub(self.first) as usize);
        record.messages.extend(new.map(|(number, (copy, _))| (number, Arc::clone(copy))));
    }

    pub(crate) fn restore_backlog(&mut self, record: &Record) {
        self.encoder.missed = record.missed;
        self.backlog = record.messages.iter().map(|(_, copy)| (Arc::clone(copy), None)).collect();
        self.count_backlog();
    }

    /// Lets the other members hear when the client acknowledges a restored message of a shared subscription.
    pub(crate) fn restore_share_keys(&self, mut group_of: impl FnMut(&str) -> u64) {
        for (copy, _) in self.backlog.iter().filter(|(copy, _)| copy.arrived_ms > RESTORED) {
            let Message { topic, payload, .. } = copy.message();
            let group = group_of(topic);
            if group != 0 {
                copy.share_key.store(group ^ fingerprint(topic, payload), Ordering::Relaxed);
            }
        }
    }

    /// While the client is connected they change with every packet, so none are saved.
    pub(crate) fn put_in_flight(&self, clock: Clock, out: &mut BytesMut) {
        out.put_u8(self.encoder.has_gap.into());
        out.put_u16(self.window.last_id());
        let count = if self.is_online || !self.is_persistent { 0 } else { self.to_resend.len() };
        put_len(count, out);
        for InFlight { id, awaits, copy, .. } in self.to_resend.iter().take(count) {
            out.put_u16(*id);
            out.put_slice(&[*awaits, copy.is_some().into()]);
            if let Some(copy) = copy {
                copy.message().put(clock, out);
            }
        }
    }

    pub(crate) fn get_in_flight(&mut self, input: &mut &[u8], link: Link, clock: Clock) -> Result<(), Malformed> {
        self.encoder.has_gap = get_flag(input)?;
        let mut last_id = input.try_get_u16()?;
        let messages = get_list(input, |input| {
            let (id, awaits, mut copy) = (input.try_get_u16()?, input.try_get_u8()?, None);
            if get_flag(input)? {
                copy = Message::get(input, clock, |message| Stored::new(message, &self.budget))?;
            }
            Ok(InFlight { id, awaits, confirm: None, copy, share: None })
        })?;
        if messages.len() > MAX_IN_FLIGHT {
            return Err(Malformed);
        }
        if link == Link::Connected {
            // The client may await the PUBREL of the next identifiers, and would take new messages for repetitions.
            last_id = last_id.wrapping_add(u16::MAX / 2);
        }
        self.to_resend = messages.into();
        self.window = Window::after(last_id, &self.to_resend);
        Ok(())
    }
}
