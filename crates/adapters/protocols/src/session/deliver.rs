//! Takes items from a session's queue.

use std::time::Instant;

use bytes::BytesMut;
use futures::FutureExt;
use sinew_connection::sleep_until;
use sinew_core::Batch;
use sinew_core::session::{Codec, Item, Messages, Session};
use sinew_pubsub::{Queued, SessionQueue, Slice};
use sinew_wire::stream::DURABLE_INSTANCE;
use sinew_wire::{Refusal, RefusedRun};

use super::ClientSession;
use super::copies::Copies;
use super::echo::is_other_copy;
use super::warnings::Loss;
use crate::connection::Connection;
use crate::shared_payload::Payloads;

/// Items are encoded until the output has this size.
const WRITE_BYTES: usize = 256 << 10;

/// The most messages in one item. A codec adds the topic to each, so small messages can grow many times over.
const ITEM_MESSAGES: usize = 2_048;

impl ClientSession {
    /// As [`Self::deliver`], without copying a large payload.
    pub(crate) fn deliver_to(&mut self, codec: &mut impl Codec, connection: &mut Connection, now: Instant) -> bool {
        if connection.payload.is_some() {
            return true;
        }
        self.payloads = Payloads::Wanted;
        let has_more = self.deliver(codec, &mut connection.output, now);
        if let Payloads::Shared(payload) = std::mem::replace(&mut self.payloads, Payloads::Copied) {
            connection.payload = Some(payload);
        }
        has_more
    }

    /// Passes queued items to the codec while `output` has room. Returns whether more may be queued.
    pub(crate) fn deliver<C: Codec>(&mut self, codec: &mut C, output: &mut BytesMut, now: Instant) -> bool {
        for (subscription, reason) in std::mem::take(&mut self.subscriptions.revoked) {
            codec.write(Item::Ended { subscription, reason: &reason }, self, output, now);
        }
        for report in std::mem::take(&mut self.requests.reports) {
            codec.write(Item::Published(&report), self, output, now);
        }
        if codec.write_held(self, output, now) {
            return true;
        }

        let has_direct = self.deliver_direct(WRITE_BYTES, codec, output, now);
        // The queue has room of its own, so that a long read of a stream does not keep its messages back.
        let limit = if has_direct { output.len().min(2 * WRITE_BYTES) + WRITE_BYTES } else { WRITE_BYTES };
        while output.len() < limit && !matches!(self.payloads, Payloads::Shared(_)) {
            if let Some((slice, subscription, confirm)) = self.copies.as_deref_mut().and_then(Copies::next) {
                self.write_messages(slice, &[subscription], confirm, codec, output, now);
                continue;
            }
            self.copies = None;
            // The node that a session has come from may have had some topics of a run, and not others.
            let pop = if self.overlap.is_some() { SessionQueue::pop } else { SessionQueue::pop_mixed };
            match pop(&self.queue, codec.room().min(ITEM_MESSAGES), WRITE_BYTES, now) {
                Some(Queued::Messages { slice, subscriptions, confirm }) => {
                    if let Some(token) = confirm.filter(|_| !slice.is_acked()) {
                        self.write_reported(slice, &subscriptions, token, codec, output, now);
                    } else if C::COPY_PER_SUBSCRIPTION && subscriptions.len() > 1 {
                        self.copies = Some(Box::new(Copies::new(slice, subscriptions, confirm)));
                    } else {
                        self.write_messages(slice, &subscriptions, confirm, codec, output, now);
                    }
                }
                Some(Queued::Gap { subscription, missed }) => {
                    self.warn_once(Loss::Delivery, None, "it reads too slowly, they expired, or a node was cut off");
                    codec.write(Item::Gap { subscription, missed }, self, output, now);
                }
                Some(Queued::Barrier(token)) => {
                    self.deliver_direct(usize::MAX, codec, output, now);
                    codec.write(Item::Barrier(token), self, output, now);
                }
                Some(Queued::Published(result)) => {
                    self.runs.reported();
                    self.requests.reported(&result, &self.runs, &self.queue, now);
                    if let Some(cause) = result.refusal.and_then(cause_of) {
                        self.warn_once(Loss::Accepted, None, cause);
                    }
                    codec.write(Item::Published(&result), self, output, now);
                }
                None => {
                    if codec.room() > 0 && !self.queue.is_searching() {
                        self.subscriptions.former_members.clear();
                    }
                    return has_direct;
                }
            }
        }
        true
    }

    /// Passes messages to an offline codec, and tells their publisher how many of them it has queued.
    fn write_reported(
        &mut self,
        slice: Slice,
        subscriptions: &[u32],
        token: u64,
        codec: &mut impl Codec,
        output: &mut BytesMut,
        now: Instant,
    ) {
        let messages = slice.messages() as u64;
        self.write_messages(slice, subscriptions, None, codec, output, now);

        let (unwanted, refused) = (u64::from(self.unwanted), u64::from(self.refused));
        self.queue.report(token, messages - unwanted - refused, refused);
    }

    fn write_messages(
        &mut self,
        mut slice: Slice,
        subscriptions: &[u32],
        confirm: Option<u64>,
        codec: &mut impl Codec,
        output: &mut BytesMut,
        now: Instant,
    ) {
        (self.item_start, self.unwanted, self.refused) = (0, 0, 0);
        if let Some(overlap) = &mut self.overlap {
            let Some(rest) = overlap.pass(slice) else { return };
            slice = rest;
            self.overlap.take_if(|overlap| overlap.is_over(now));
        }

        // MQTT sends retained values to a new subscription whoever has published them.
        let publisher = &self.runs.publisher;
        let is_own = publisher.mark().is_some() && is_other_copy(publisher.origin(), &slice.run().origin);
        let is_echo = is_own && !slice.run().retained;
        let takers = is_echo.then(|| self.subscriptions.without_no_local(subscriptions));
        let subscriptions = takers.as_deref().unwrap_or(subscriptions);
        if is_echo && subscriptions.is_empty() {
            return confirm.into_iter().for_each(|token| self.confirm(token));
        }

        self.payloads.offer(&slice);
        let retained = slice.run().retained;
        let expires = slice.run().expires;
        let received = Some(slice.run().received);
        let durable = slice.run().origin.instance == DURABLE_INSTANCE;
        // A node of release 0.2.0 marks no run, and its publishers count on a session that their report names.
        let reaches_offline = !retained && (slice.run().reaches_offline || slice.run().ack.is_some());
        // An instance is random, so the sums of two publishers are far apart.
        let mut next = slice.run().origin.instance.wrapping_add(slice.first_seq());

        // Messages with a confirmation are never mixed. A subscription that declines one declines all that follow.
        let mut declined = 0;
        for (topic, count, entries) in slice.topics() {
            let origin = if retained { 0 } else { next };
            next = next.wrapping_add(count as u64);

            let messages = Messages {
                topic,
                subscriptions,
                entries,
                count,
                origin,
                retained,
                durable,
                reaches_offline,
                received,
                expires,
                confirm,
            };
            codec.write(Item::Messages(messages), self, output, now);
            declined += std::mem::take(&mut self.declined);
            self.item_start += count as u32;
        }

        if let Some(shares) = self.shares.as_mut().filter(|shares| shares.has_issued()) {
            let member = subscriptions.first().and_then(|number| self.subscriptions.member(*number));
            shares.keep(slice.clone(), member, confirm, &self.queue);
        }

        let count = slice.messages();
        if declined == 0 {
            return;
        }
        if retained {
            self.queue.skip_retained(|number| subscriptions.contains(&number));
        }
        if declined < count {
            slice.split_front(count - declined);
        }
        match subscriptions.first().and_then(|number| self.subscriptions.former_members.get(number)) {
            Some(member) => self.queue.give_back(member, slice, confirm),
            None => {
                self.unwanted += declined as u32;
                self.count_dropped(declined as u64);
                confirm.into_iter().for_each(|token| self.confirm(token));
            }
        }
    }

    /// Waits for the next item, for a client without a codec. Fails once a subscription or the session has ended.
    /// Cancel safe.
    pub(crate) async fn next(&mut self, max_messages: usize) -> Result<Queued, Refusal> {
        loop {
            // A queue that is never empty must not hide a revocation or a drain.
            if let Some(event) = self.presence.changed().now_or_never() {
                self.apply(event)?;
            }
            let now = Instant::now();
            self.advance(now);
            if let Some((_, reason)) = self.subscriptions.revoked.pop() {
                return Err(reason);
            }
            if let Some(item) = self.queue.pop(max_messages, WRITE_BYTES, now) {
                if let Queued::Published(result) = &item {
                    self.runs.reported();
                    self.requests.reported(result, &self.runs, &self.queue, now);
                }
                return Ok(item);
            }
            if self.is_drained() {
                return Err(Refusal::Draining);
            }
            let deadline = self.deadline();
            tokio::select! {
                changed = self.changed() => changed?,
                () = sleep_until(deadline) => {}
            }
        }
    }
}

const fn cause_of(refusal: RefusedRun) -> Option<&'static str> {
    match refusal {
        RefusedRun::QueueMemory => Some("the node's queues are at limits.queue_memory"),
        RefusedRun::OpenAcks => Some("it has more than limits.max_open_acks messages in flight"),
        RefusedRun::StoreUnavailable => Some("too many messages wait for the store"),
        RefusedRun::StoreFull => Some("its stream or the disks are full"),
        RefusedRun::StoreRefused => Some("it is too large for its stream, or the stream is read-only"),
        _ => None,
    }
}
