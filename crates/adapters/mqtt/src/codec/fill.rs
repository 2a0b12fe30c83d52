//! The part of a session that fills its gaps from the store.

use std::sync::Arc;
use std::time::Instant;

use bytes::{Buf, BufMut, BytesMut};
use sinew_core::session::Session;

use super::MqttCodec;
use crate::fill::acknowledgements::Acknowledged;
use crate::fill::exact::Exact;
use crate::fill::fingerprints::{SKEW_MS, fingerprint};
use crate::fill::gap::Step;
use crate::fill::held::Live;
use crate::fill::store::{Found, Page, Read, View};
use crate::fill::tracker::Tracker;
use crate::history::Mark;
use crate::message::Message;
use crate::names;
use crate::outbound::Outbound;
use crate::packet::Qos;
use crate::saved::fields::Malformed;

/// The version of the position at the end of a saved state. Release 0.1.3 reads only what comes before.
const VERSION: u8 = 1;

impl MqttCodec {
    /// Lets a persistent session fill its gaps. Call it before [`Self::accept`] or [`Self::restore`], and with each new
    /// view. `is_drained` says that no item waits in the session's queue.
    pub fn follow_store(&mut self, view: Arc<View>, is_drained: bool, now: Instant) {
        self.outbound.correct_dates(&view, now);
        let open_ms = self.outbound.open_ms(now);
        let Some(tracker) = &mut self.outbound.tracker else {
            self.subscriptions.set_guess(view.is_guess);
            self.outbound.tracker = Some(Tracker::new(view, now));
            return;
        };

        let step_ms = view.clock.date(now).wrapping_sub(tracker.date(now)) as i64;
        if step_ms.unsigned_abs() > SKEW_MS {
            self.subscriptions.shift_dates(step_ms);
        }
        self.subscriptions.set_guess(view.is_guess);

        tracker.set_view(view, now);
        tracker.tick(now);
        tracker.advance(if is_drained { open_ms } else { open_ms.min(tracker.taken_ms) }, self.outbound.is_online);
    }

    /// Notes a fault that may have cost stored messages, without telling the client.
    pub fn suspect_gap(&mut self) {
        if let Some(tracker) = &mut self.outbound.tracker {
            tracker.is_fault_due = true;
        }
    }

    pub(super) fn note_gap(&mut self, subscription: u32, missed: u64, now: Instant) {
        self.outbound.report_missed(missed, now);
        if let Some(tracker) = &mut self.outbound.tracker
            && self.subscriptions.is_filled(subscription)
        {
            tracker.note_fault(now);
        }
    }

    /// Whether the session has a gap that it has yet to fill.
    #[inline]
    pub fn has_open_gap(&self) -> bool {
        self.outbound.tracker.as_ref().is_some_and(|tracker| tracker.gap.is_some())
    }

    /// When to call [`Self::next_read`] at the latest, while the client is connected.
    #[inline]
    pub fn fill_deadline(&self) -> Option<Instant> {
        self.outbound.tracker.as_ref().filter(|tracker| !tracker.is_idle())?.deadline()
    }

    /// What to read now. It replaces any read that is still open.
    #[inline]
    pub fn next_read(&mut self, now: Instant) -> Option<Read> {
        let tracker = self.outbound.tracker.as_mut().filter(|tracker| !tracker.is_idle())?;
        tracker.tick(now);
        if self.outbound.is_online { tracker.next_read(&self.subscriptions, now) } else { None }
    }

    /// Takes the answer to the last read, or `None` if it has failed. Before a page, pass a view with the store's date to
    /// [`Self::follow_store`], if the leader tells one.
    pub fn take_page(&mut self, page: Option<Page>, now: Instant) {
        let Some(tracker) = &mut self.outbound.tracker else { return };
        self.outbound.encoder.has_gap |= page.as_ref().is_some_and(|page| page.has_unreadable);
        self.outbound.encoder.has_gap |= tracker.take_page(page, &self.subscriptions, now);

        // The node may be cut off, and its backup then still has these fingerprints.
        if tracker.forget_overtaken() {
            self.note_use(now);
        }
    }

    /// Whether the output has messages of QoS 2 that no saved [state](Self::state) lists. It must not be written before
    /// such a state can outlive the node, or a replay would repeat them.
    #[inline]
    pub fn must_save_first(&self) -> bool {
        self.outbound.tracker.as_ref().is_some_and(|tracker| tracker.exact.is_unsaved)
    }

    /// Ends that wait.
    pub fn note_saved(&mut self) {
        self.outbound.tracker.iter_mut().for_each(|tracker| tracker.exact.is_unsaved = false);
    }

    /// How many messages only a stream has had, since the last call.
    pub fn take_filled(&mut self) -> u64 {
        self.outbound.tracker.as_mut().map_or(0, |tracker| std::mem::take(&mut tracker.filled))
    }

    /// What the client has acknowledged for its shared subscriptions since the last call. All nodes need to know it.
    #[inline]
    pub fn take_acknowledged(&mut self) -> Vec<Acknowledged> {
        self.outbound.tracker.as_mut().map(|tracker| std::mem::take(&mut tracker.acknowledged)).unwrap_or_default()
    }

    /// Returns whether more wait only for room in `out`.
    pub(super) fn write_filled(&mut self, session: &mut impl Session, out: &mut BytesMut, now: Instant) -> bool {
        while self.outbound.may_fill() {
            if Outbound::is_output_full(out) {
                return true;
            }

            let Outbound { tracker, budget, .. } = &mut self.outbound;
            let Some(step) = tracker.as_mut().and_then(|tracker| tracker.step(session, budget, now)) else {
                break;
            };
            let is_unmet = matches!(step, Step::Release(_));
            match step {
                Step::Release(live) | Step::Pass(live) => {
                    let message = live.copy.message();
                    if self.outbound.is_first_copy(&message, live.confirm, session, now) {
                        self.outbound.send_filled(&message, live.confirm, is_unmet, session, out, now);
                    }
                }
                Step::Cede(live) => self.outbound.cede(&live, session),
                Step::Fill(found, numbers, live) => self.write_found(&found, &numbers, live, session, out, now),
                Step::Met(..) | Step::Skip => {}
            }
        }

        if self.outbound.is_online
            && let Some(lost) = self.outbound.tracker.as_mut().and_then(|tracker| tracker.close_gap())
        {
            self.outbound.encoder.missed = self.outbound.encoder.missed.saturating_add(lost);
            session.count_dropped(lost);
        }
        false
    }

    fn write_found(
        &mut self,
        found: &Found,
        numbers: &[u32],
        live: Option<Live>,
        session: &mut impl Session,
        out: &mut BytesMut,
        now: Instant,
    ) {
        found.topic.clone_into(&mut self.name);
        names::to_mqtt(&found.topic, &mut self.topic);
        let confirm = live.as_ref().and_then(|live| live.confirm);
        let matched = self.subscriptions.matched(numbers, self.topic.starts_with('$'));
        let Some(matched) = matched.filter(|matched| !matched.is_hidden) else {
            return self.outbound.pass_over(confirm, session);
        };

        let fields = self.fields.get_or_insert_default();
        fields.set(&found.headers, self.outbound.encoder.version);
        let is_exact = fields.qos == Some(Qos::Two) && matched.qos == Qos::Two;
        if is_exact && live.is_none() {
            self.outbound.note_unmarked(now);
        }

        let message = Message {
            mark: live.as_ref().map_or_else(Mark::default, |live| live.copy.mark),
            topic: &self.topic,
            qos: match live {
                _ if is_exact => Qos::Two,
                Some(live) if fields.qos.is_none() => live.copy.message().qos,
                // A stream does not say whether a message was durable.
                _ => Qos::One,
            },
            retain: fields.retain && matched.retain_as_published,
            expires: found.expires,
            arrived_ms: found.stored_ms,
            share_key: if matched.group == 0 { 0 } else { matched.group ^ fingerprint(&self.topic, &found.payload) },
            subscription_ids: &matched.ids,
            properties: &fields.properties,
            payload: &found.payload,
        };
        self.outbound.send_filled(&message, confirm, false, session, out, now);
    }

    pub(super) fn put_position(&self, out: &mut BytesMut, now: Instant) {
        let Some(tracker) = self.outbound.tracker.as_ref().filter(|_| !self.session_expiry.is_zero()) else { return };
        out.put_u8(VERSION);
        self.subscriptions.put_dates(out);

        // A message that has waited through an outage may have been withdrawn.
        let has_outage = tracker.gap.is_none() && tracker.has_outage_since(self.outbound.open_ms(now), now);
        tracker.put(self.outbound.is_online.then(|| self.outbound.in_flight_ms()), has_outage, out);
        tracker.exact.put(out);
    }

    /// A session without a position starts with the present.
    pub(super) fn restore_position(&mut self, input: &mut &[u8]) -> Result<(), Malformed> {
        let Some(tracker) = &mut self.outbound.tracker else { return Ok(()) };
        if !matches!(input.try_get_u8(), Ok(VERSION)) {
            self.subscriptions.start_at(tracker.position_ms);
            tracker.exact = Exact::unknown();
            return Ok(());
        }

        self.subscriptions.restore_dates(input)?;
        tracker.restore(input, &self.outbound.budget)?;
        tracker.exact = if input.is_empty() { Exact::unknown() } else { Exact::get(input)? };
        Ok(())
    }
}
