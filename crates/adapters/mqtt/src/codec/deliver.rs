//! Passes the live messages of a session on to its client.

use std::time::Instant;

use bytes::BytesMut;
use sinew_core::session::{Messages, NotQueued, REPLY_TO, Session};
use sinew_wire::Headers;
use sinew_wire::entry::Entries;

use super::MqttCodec;
use crate::fill::fingerprints::fingerprint;
use crate::history::Mark;
use crate::message::Message;
use crate::names;
use crate::packet::Qos;

impl MqttCodec {
    pub(super) fn write_messages(
        &mut self,
        run: &Messages<'_>,
        session: &mut impl Session,
        out: &mut BytesMut,
        now: Instant,
    ) {
        let version = self.version();
        let has_gap = self.has_open_gap();
        if self.name != run.topic {
            run.topic.clone_into(&mut self.name);
            names::to_mqtt(run.topic, &mut self.topic);
        }
        let known_from_ms = self.subscriptions.lineage.known_from_ms;
        let Some(matched) = self.subscriptions.matched(run.subscriptions, self.topic.starts_with('$')) else {
            return session.decline(run.count);
        };
        if matched.is_hidden {
            return run.confirm.into_iter().for_each(|token| session.confirm(token));
        }
        // The levels acked and durable correspond to QoS 1, and level fire to QoS 0.
        let level = if run.confirm.is_some() || run.durable { Qos::One } else { Qos::Zero };
        self.outbound.begin_run(run.confirm, run.count);
        let tracker = self.outbound.tracker.as_mut();
        let arrived_ms = tracker.map_or(0, |tracker| tracker.take(run, matched.is_filled, session, now));
        // What may be the client's own message is never replayed to a subscription with No Local.
        let may_be_own = arrived_ms < known_from_ms;
        let arrived_ms = if may_be_own && !matched.is_filled_with_own { 0 } else { arrived_ms };
        let is_shared = matched.group != 0 && arrived_ms > 0;
        let fields = self.fields.get_or_insert_default();
        for (index, (_, entry)) in Entries::new(run.entries).enumerate() {
            fields.set(entry.headers, version);
            let qos = fields.qos.unwrap_or(level).min(matched.qos);
            let mut message = Message {
                mark: Mark::of(run.origin, index),
                topic: &self.topic,
                qos,
                retain: run.retained || (fields.retain && matched.retain_as_published),
                expires: run.expires,
                // No member knows all that a shared subscription has got, so a replay could repeat a message of QoS 2.
                arrived_ms: if qos == Qos::Two && is_shared { 0 } else { arrived_ms },
                share_key: if is_shared { matched.group ^ fingerprint(&self.topic, entry.payload) } else { 0 },
                subscription_ids: &matched.ids,
                properties: &fields.properties,
                payload: entry.payload,
            };

            // The sender of a request does not wait for long.
            let is_offline = !self.outbound.is_online;
            let is_kept = qos != Qos::Zero
                || self.outbound.limits.qos0
                || (is_offline && run.reaches_offline && matched.qos != Qos::Zero && !is_request(entry.headers));
            if !self.outbound.stamp(&mut message, is_kept, now) {
                self.outbound.pass_over(run.confirm, session);
                continue;
            }

            if is_offline {
                if !is_kept {
                    self.outbound.drop_one(run.confirm, session);
                    session.not_queued(NotQueued::Unwanted);
                } else if !self.outbound.store(&message, run.confirm, session, now) {
                    session.not_queued(NotQueued::Full);
                }
                continue;
            }

            let sent_before = self.outbound.sent();
            match has_gap {
                true => self.outbound.offer_or_queue(&message, run.confirm, session, out, now),
                false => self.outbound.offer(&message, run.confirm, session, out, now),
            }
            if matched.group != 0 && qos == Qos::One && self.outbound.sent() > sent_before {
                self.outbound.keep_share(index, session);
            }
        }
    }
}

fn is_request(headers: &[u8]) -> bool {
    let reply_to = Headers::decode(headers).ok().and_then(|headers| headers.get(REPLY_TO));
    reply_to.and_then(|topic| str::from_utf8(topic).ok()).is_some_and(sinew_topic::is_inbox)
}
