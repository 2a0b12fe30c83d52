//! Acts on what the other end sends.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::FutureExt;
use sinew_connection::End;
use sinew_connection::clock::Stamp;
use sinew_core::Interval;
use sinew_pubsub::{Arrival, FarSide};
use sinew_topic::{Pattern, Topic};
use sinew_uplink::message::{Message, Run, To, Violation, WantName, decode, encode};
use sinew_uplink::{Lane, Received, Want};
use sinew_wire::entry::{Entries, prefix_len};

use super::{Event, Session};

/// The frames that one turn of the session reads.
const FRAMES_PER_TURN: usize = 256;

/// The longest wait for confirmations on behalf of the other realm.
const MAX_DEADLINE: Duration = Duration::from_secs(600);

fn parse_want((pattern, group): WantName) -> Result<Want, Violation> {
    group.as_deref().map_or(Ok(()), sinew_wire::check_group).map_err(Violation::new)?;
    Ok((Pattern::parse(&pattern).map_err(Violation::new)?, group.map(Into::into)))
}

impl Session {
    /// Takes a frame, and those that have arrived with it.
    pub(super) fn read(&mut self, mut next: Result<Option<Bytes>, End>) -> Result<(), Event> {
        let now = Instant::now();
        self.pipe.clocks.now = Some(Stamp::at(now).0);
        for left in (0..FRAMES_PER_TURN).rev() {
            if let Some(frame) = next.map_err(|end| self.lost(end))? {
                self.board.context.counters.received_bytes.inc_by(frame.len() as u64);
                self.heard = now;
                let received = self.pipe.receive(&frame, now)?;
                self.connection.iter_mut().for_each(|link| link.liveness.heard(received != Received::Sign, now));
                if let Received::Message(message) = received {
                    self.handle(decode(&message)?, now)?;
                }
            }
            match self.connection.as_mut().filter(|_| left > 0).and_then(|link| link.next().now_or_never()) {
                Some(ready) => next = ready,
                None => break,
            }
        }
        Ok(())
    }

    pub(super) fn handle(&mut self, (message, body): (Message, Bytes), now: Instant) -> Result<(), Event> {
        let terms = &self.mailbox.terms;
        match message {
            Message::Run(run) => self.publish(run, &body, now)?,
            Message::TtlFrom(from_ms) => self.ttl_from = Some(from_ms),
            Message::Outcome(token, counts) => self.outflow.far.settle(token, counts),
            Message::Missed(name, messages) => {
                self.report_missed(&parse_want(name)?, messages.filter(|count| *count > 0))
            }
            Message::Wants(_) | Message::Watches(_) | Message::Offer(..) if self.finish.is_wanted => {}
            Message::Wants(wants) => self.want(wants, false, now)?,
            Message::Watches(wants) => self.want(wants, true, now)?,
            Message::Offer(name, is_offered) if terms.outbound.allows(&name) => {
                self.calls.offer(name, is_offered, now).unwrap_or_else(|problem| self.complain(problem));
            }
            Message::Settle(number) => {
                self.settle_asked = Some(number);
                self.end_inherited(now);
            }
            Message::Settled(number) => {
                self.mailbox.news.lock().is_settling &= number != self.settle_sent;
                self.end_inherited(now);
            }
            Message::Call => self.calls.receive(&body, &mut self.pipe, now)?,
            // It costs a search through the retained values, so a leaf may send only one.
            Message::Digest(_) if !self.is_leaf && std::mem::replace(&mut self.has_digest, true) => {}
            Message::Digest(theirs) => self.retained.compare(&theirs, terms),
            Message::Retained { is_news } => self.retained.receive(&body, is_news, &self.outflow, terms, now)?,
            Message::RetainedEnd(buckets) => self.retained.compared(buckets, terms),
            Message::Absent(topics) => {
                if let Some(lost) = self.retained.explain(topics, terms, &mut self.pipe) {
                    self.report_lost(Some(lost));
                }
            }
            Message::Lost(lost) => self.status.lock().note_lost(false, lost.as_deref()),
            Message::Deleted(topics) => self.retained.delete(topics, &self.outflow, terms, now),
            Message::Copied(patterns) if !self.is_leaf => {
                self.outflow.set_copied(&patterns);
                // The leaf may have ended a stalled copy. The others try again, and so return to the list.
                self.status.lock().copies.retain(|_, copy| copy.problem.is_none());
            }
            Message::Ask(stream, number, ask) => {
                self.copies.asked((stream, number, ask, body), &self.store, &self.status)?
            }
            Message::Answer(number, answer) => self.copies.answered(number, answer, body),
            Message::Above(keys) if self.is_leaf => return Err(Event::Above(keys)),
            Message::Problem(problem) if problem.is_empty() => self.status.lock().problem = None,
            Message::Problem(problem) => {
                self.status
                    .lock()
                    .complain(format!("the {} says: {problem}", if self.is_leaf { "hub" } else { "leaf" }));
            }
            Message::Finish => {
                self.finish.is_received = true;
                if self.is_leaf && !self.finish.is_wanted { self.hold() } else { self.finish() }
            }
            Message::Leave(_) if self.is_ending() => {}
            Message::Leave(cause) if self.is_leaf => return Err(Event::Leave(cause)),
            Message::Left if !self.is_leaf => return Err(Event::Left),
            Message::Offer(..) | Message::Copied(_) | Message::Above(_) | Message::Leave(_) | Message::Left => {
                return Err(Violation::new("it sent what only the other end may").into());
            }
        }
        Ok(())
    }

    fn want(&mut self, wants: Vec<(WantName, Option<u32>)>, is_watched: bool, now: Instant) -> Result<(), Violation> {
        for (name, every_ms) in wants {
            let every = every_ms.map(|millis| Interval::from_millis(millis).unwrap_or_default());
            let wanted = self.outflow.want(parse_want(name)?, every, is_watched, &self.mailbox.terms, now);
            wanted.unwrap_or_else(|problem| self.complain(problem));
        }
        Ok(())
    }

    fn publish(
        &mut self,
        Run { topic, to, source, first_seq, ttl_ms, confirm }: Run,
        entries: &[u8],
        now: Instant,
    ) -> Result<(), Violation> {
        let ttl_ms = sinew_wire::ttl::bounded(ttl_ms);
        // A reply without a time to live may come between the two messages, in another lane.
        let ttl_from = self.ttl_from.take_if(|_| ttl_ms > 0);
        let expiry = ttl_from.and_then(|from_ms| self.pipe.clocks.expiry(from_ms, ttl_ms)).map(Stamp);

        let is_listed = self.mailbox.terms.inbound.allows(&topic) && !self.outflow.is_copied(&topic);
        let (is_allowed, group) = match &to {
            To::Direct | To::OnlyHub => (is_listed, None),
            To::Group(name) => {
                (is_listed && sinew_wire::check_group(name).is_ok(), Some(Arc::<str>::from(name.as_str())))
            }
            To::Reply => (FarSide::is_reply_address(&topic), None),
        };

        let first_seq = first_seq.min(u64::MAX - (1 << 32));
        let messages = Entries::new(entries).count() as u64;
        let run = first_seq..first_seq + messages;
        let repeated = if to == To::Direct { self.repeated(source.instance(), &topic, run, now) } else { 0 };
        let entries = entries.get(prefix_len(entries, repeated as usize)..).unwrap_or_default();

        if !is_allowed || (repeated > 0 && entries.is_empty()) {
            confirm
                .iter()
                .for_each(|(token, _)| self.pipe.send(Lane::Control, encode(&Message::Outcome(*token, [0; 3]), &[])));
            return Ok(());
        }
        let (topic, instance) = (Topic::parse(&topic).map_err(Violation::new)?, source.instance());
        let result = confirm.map(|(token, millis)| {
            (token ^ self.outflow.token_mask, Duration::from_millis(millis.into()).min(MAX_DEADLINE))
        });

        let others = match self.publishes.as_mut().filter(|_| confirm.is_none() && to != To::Reply) {
            Some(publishes) => {
                publishes.take(&self.board.context.services, &self.outflow.far, (&topic, &to), entries)?
            }
            None => None,
        };
        let whole = [(0, 0..entries.len())];
        for (before, part) in others.as_deref().unwrap_or(&whole) {
            let first_seq = first_seq + repeated + before;
            let entries = entries.get(part.clone()).unwrap_or_default();
            let arrival = Arrival {
                instance,
                group: group.clone(),
                topic: topic.clone(),
                first_seq,
                entries,
                ttl_ms,
                expiry,
                reaches_offline: source.reaches_offline(),
                result,
            };
            self.outflow.far.publish(arrival, now).map_err(Violation::new)?;
        }

        let messages = messages - repeated;
        self.received.0 += messages;
        self.board.context.counters.received.inc_by(messages);
        Ok(())
    }

    fn report_missed(&mut self, want: &Want, messages: Option<u64>) {
        self.received.1 = self.received.1.saturating_add(messages.unwrap_or(0));
        let patterns = self.mailbox.news.lock().wanted.behind(want);
        // A queue group has one gap, whatever patterns its members have.
        for (pattern, is_exact) in patterns.iter().take(if want.1.is_some() { 1 } else { usize::MAX }) {
            self.outflow.far.report_missed(pattern, want.1.as_ref(), messages.filter(|_| *is_exact));
        }
    }
}
