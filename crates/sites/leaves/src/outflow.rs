//! Subscribes to what the other realm wants, and sends it.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Instant;

use bytes::{Bytes, BytesMut};
use sinew_connection::clock::Stamp;
use sinew_core::{Batch, Interval};
use sinew_observe::DropReason;
use sinew_pubsub::{FarSide, Queued, Run, Slice, Subscription};
use sinew_topic::{Pattern, PatternTrie};
use sinew_uplink::message::{self, Message, To, encode};
use sinew_uplink::origin::{Source, came_by};
use sinew_uplink::{Backlog, Lane, MAX_MESSAGE, MAX_WANTS, Pipe, Want};
use sinew_wire::arrays;
use sinew_wire::retained::Record;
use sinew_wire::stream::DURABLE_INSTANCE;

use crate::board::Terms;
use crate::context::Context;
use crate::jetstream::is_only_for_hub;
use crate::new_wants::NewWants;

/// The live messages that wait for one link, within the free queue memory.
const BACKLOG_BYTES: usize = 16 << 20;

/// The most bytes of a run, unless one message is larger. A topic's turn on a slow link takes one.
const RUN_BYTES: usize = 8 << 10;

/// The items that one turn of the session takes from the queue.
const ITEMS_PER_TURN: usize = 512;

/// The subscription for one want.
#[derive(Debug)]
struct Wish {
    want: Want,
    /// What the filters and the other realm ask for.
    floor: Interval,
    every: Interval,
    since: Instant,
    /// It is from before this session, and the other end has not repeated it.
    is_inherited: bool,
    subscription: Arc<Subscription>,
}

#[derive(Debug)]
struct Waiting {
    slice: Slice,
    to: To,
    wishes: Arc<[u32]>,
    confirm: Option<u64>,
}

#[derive(Debug)]
pub(crate) struct Outflow {
    context: Arc<Context>,
    pub(crate) far: FarSide,
    wishes: HashMap<u32, Wish>,
    numbers: HashMap<Want, u32>,
    /// The wants whose subscription has failed, and whether only watchers have them.
    refused: HashMap<Want, (Interval, bool)>,
    /// The wishes outside of queue groups.
    direct: PatternTrie<u32>,
    pub(crate) new_wants: NewWants,
    last_number: u32,
    has_intervals: bool,
    /// The patterns of the streams that are copied.
    copied: PatternTrie<()>,
    backlog: Backlog<Waiting>,
    /// The messages in the backlog, and its runs at level acked.
    pub(crate) waiting: (u64, usize),
    /// By wish. `u64::MAX` stands for an unknown number.
    missed: BTreeMap<u32, u64>,
    /// The link has been down for too long, so messages are only counted.
    pub(crate) is_absent: bool,
    /// It is unknown which topics are copied, so new messages stay in the queue.
    pub(crate) is_paused: bool,
    /// Only a leaf sends [`To::OnlyHub`].
    is_leaf: bool,
    pub(crate) sent: u64,
    pub(crate) dropped: u64,
    /// See [`Source::of`].
    pub(crate) seed: u64,
    /// While a leaf leaves its node: how many messages may still go there. The others wait for the next session.
    pub(crate) allowance: Option<u64>,
    /// Is mixed into the other end's tokens, so that a late result does not confirm a run of the next session.
    pub(crate) token_mask: u64,
    /// Whether the other end has [`message::RELEASE_0_3_0`].
    pub(crate) is_current_release: bool,
}

impl Outflow {
    pub(crate) fn new(context: Arc<Context>, far: FarSide, is_leaf: bool) -> Self {
        let (wishes, numbers, last_number, has_intervals, backlog, waiting, missed, is_absent, sent, dropped) =
            Default::default();
        let (direct, copied) = (PatternTrie::new(), PatternTrie::new());
        Self {
            context,
            far,
            wishes,
            numbers,
            refused: HashMap::new(),
            direct,
            new_wants: NewWants::default(),
            last_number,
            has_intervals,
            copied,
            backlog,
            waiting,
            missed,
            is_absent,
            is_paused: false,
            is_leaf,
            sent,
            dropped,
            seed: rand::random(),
            allowance: None,
            token_mask: 0,
            is_current_release: false,
        }
    }

    /// Starts, changes or ends a want. An error is worth telling the other realm.
    pub(crate) fn want(
        &mut self,
        want: Want,
        every: Option<Interval>,
        is_watched: bool,
        terms: &Terms,
        now: Instant,
    ) -> Result<(), String> {
        let pubsub = &self.context.services.pubsub;
        self.refused.remove(&want);
        let Some(every) = every else {
            self.end(&want);
            return Ok(());
        };
        let floor = terms.outbound.floor(&want.0).ok_or_else(|| format!("{} is not listed", want.0))?;
        let (floor, every) =
            if want.1.is_some() { (Interval::ZERO, Interval::ZERO) } else { (floor, every.max(floor)) };
        self.has_intervals |= !every.is_zero();
        if let Some(wish) = self.numbers.get(&want).and_then(|number| self.wishes.get_mut(number)) {
            wish.every = every;
            wish.is_inherited = false;
            pubsub.set_watcher(&wish.subscription, is_watched);
            return pubsub.set_every(&wish.subscription, every).map_err(|error| error.to_string());
        } else if self.wishes.len() + self.refused.len() >= MAX_WANTS {
            return Err(format!("more than {MAX_WANTS} patterns are wanted"));
        }
        self.last_number = self.last_number.checked_add(1).unwrap_or(1);
        let subscribed = self.far.subscribe(self.last_number, want.clone(), every, is_watched);
        let subscription = subscribed.map_err(|error| {
            self.refused.insert(want.clone(), (every, is_watched));
            format!("{} does not cross: {error}", want.0)
        })?;
        if want.1.is_none() {
            self.direct.insert(&want.0, self.last_number);
            self.new_wants.add(now);
        }
        self.numbers.insert(want.clone(), self.last_number);
        self.wishes
            .insert(self.last_number, Wish { want, floor, every, since: now, is_inherited: false, subscription });
        Ok(())
    }

    /// Subscribes again for the wants that have failed. Returns one of the errors, if any remain.
    pub(crate) fn retry_refused(&mut self, terms: &Terms, now: Instant) -> Result<(), String> {
        let mut result = Ok(());
        for (want, (every, is_watched)) in std::mem::take(&mut self.refused) {
            result = self.want(want, Some(every), is_watched, terms, now).and(result);
        }
        result
    }

    fn end(&mut self, want: &Want) {
        if let Some((number, wish)) = self.numbers.remove(want).and_then(|number| self.wishes.remove_entry(&number)) {
            self.context.services.pubsub.unsubscribe(&wish.subscription);
            self.direct.remove(&want.0, &number);
            self.missed.remove(&number);
        }
    }

    /// Ends the wants of queue groups, so that their jobs go elsewhere. Returns them, and whether they only watch.
    pub(crate) fn end_groups(&mut self) -> Vec<(Want, bool)> {
        let wishes = self.numbers.values().filter_map(|number| self.wishes.get(number));
        let groups = wishes.filter(|wish| wish.want.1.is_some());
        let groups: Vec<_> = groups.map(|wish| (wish.want.clone(), wish.subscription.is_watcher())).collect();
        groups.iter().for_each(|(want, _)| self.end(want));
        groups
    }

    /// Keeps the present wants until [`Outflow::end_inherited`], unless they are repeated.
    pub(crate) fn inherit(&mut self) {
        self.refused.clear();
        self.wishes.values_mut().for_each(|wish| wish.is_inherited = true);
    }

    pub(crate) fn end_inherited(&mut self) {
        let wishes = self.wishes.values().filter(|wish| wish.is_inherited);
        let wants: Vec<_> = wishes.map(|wish| wish.want.clone()).collect();
        wants.iter().for_each(|want| self.end(want));
    }

    /// Tells the other realm of a gap of unknown size.
    pub(crate) fn miss_some(&mut self) {
        let direct = self.wishes.iter().filter(|(_, wish)| wish.want.1.is_none());
        self.missed.extend(direct.map(|(number, _)| (*number, u64::MAX)));
    }

    /// Takes no new messages. The queued ones are still sent.
    pub(crate) fn stop(&mut self) {
        self.numbers
            .drain()
            .for_each(|(_, number)| self.context.services.pubsub.unsubscribe(&self.wishes[&number].subscription));
    }

    pub(crate) fn set_copied(&mut self, patterns: &[String]) {
        self.copied = PatternTrie::new();
        patterns
            .iter()
            .filter_map(|text| Pattern::parse(text).ok())
            .for_each(|pattern| _ = self.copied.insert(&pattern, ()));
    }

    pub(crate) fn is_copied(&self, topic: &str) -> bool {
        !self.copied.is_empty() && !self.copied.matches(topic).is_empty()
    }

    /// Whether a message that was published on a topic `at` this time may not cross.
    pub(crate) fn may_miss(&self, topic: &str, at: Instant) -> bool {
        let wishes = self.direct.matches(topic);
        wishes.iter().filter_map(|number| self.wishes.get(number)).all(|wish| self.new_wants.has(wish.since, at))
    }

    /// The value that these messages have set would later cross as news, and be delivered again. The other end ignores a
    /// value that it has.
    fn send_value_ahead(&self, slice: &Slice, pipe: &mut Pipe, now: Instant) {
        if self.new_wants.has_any(now)
            && let Some(record) = self.far.value_set_by(slice).and_then(|record| self.crossing(record))
            && self.may_miss(slice.run().topic.as_str(), now)
        {
            pipe.send(Lane::Topics, encode(&Message::Retained { is_news: false }, &record));
        }
    }

    /// The record of a retained value as the other end can read it. `None` if it is too large, or JSON cannot hold it.
    pub(crate) fn crossing(&self, mut encoded: Bytes) -> Option<Bytes> {
        let mut expiry = &encoded[..];
        let record = Record::decode_trusted(&mut expiry).ok()?;
        if !self.is_current_release && arrays::any_in(record.entry) {
            let mut converted = BytesMut::new();
            Record { entry: &arrays::entries_as_json(record.entry, MAX_MESSAGE).ok()?, ..record }
                .encode(&mut converted);
            converted.extend_from_slice(expiry);
            encoded = converted.freeze();
        }
        (encoded.len() < MAX_MESSAGE - 16).then_some(encoded)
    }

    pub(crate) const fn backlog_bytes(&self) -> usize {
        self.backlog.bytes()
    }

    /// Whether it has nothing more for this session.
    pub(crate) fn is_empty(&self) -> bool {
        self.allowance == Some(0) || (self.backlog.is_empty() && self.missed.is_empty() && self.far.queue().is_empty())
    }

    /// Moves messages from the queue through the backlog into the pipe. Returns whether the queue may have more.
    pub(crate) fn flush(&mut self, pipe: &mut Pipe, terms: &Terms, is_up: bool, now: Instant) -> bool {
        for _ in 0..ITEMS_PER_TURN {
            while self.send_next(pipe, is_up, now) {}
            // The queue then fills, and blocks the publishers at level acked.
            let must_wait = !self.is_absent && self.waiting.1 > 0 && self.backlog.bytes() >= self.limit() / 2;
            let most = if must_wait || self.is_paused { 0 } else { sinew_wire::MAX_RUN_MESSAGES };
            match self.far.queue().pop(most, RUN_BYTES, now) {
                Some(Queued::Messages { slice, subscriptions, confirm }) => {
                    self.take(slice, subscriptions, confirm, terms, now)
                }
                Some(Queued::Gap { subscription, missed }) => self.miss(&[subscription], missed),
                Some(Queued::Published(result)) => {
                    let refused = if result.refusal.is_some() { u64::from(result.messages) } else { 0 };
                    let counts = [result.matched.max(refused), result.delivered, result.dropped.max(refused)];
                    pipe.send(
                        Lane::Control,
                        encode(&Message::Outcome(result.first_seq ^ self.token_mask, counts), &[]),
                    );
                }
                Some(Queued::Barrier(_)) => {}
                None => return false,
            }
        }
        true
    }

    fn limit(&self) -> usize {
        BACKLOG_BYTES.min(self.context.budget.free())
    }

    fn take(&mut self, slice: Slice, wishes: Arc<[u32]>, confirm: Option<u64>, terms: &Terms, now: Instant) {
        let Run { topic, origin, .. } = &**slice.run();
        let group = wishes.first().and_then(|number| self.wishes.get(number)?.want.1.as_deref());
        let to = match (self.far.reply_address(topic), group) {
            _ if came_by(terms.key, (origin.peer, origin.instance)) || self.is_copied(topic.as_str()) => None,
            // The leaf's own JetStream publish, which the hub has stored.
            _ if (origin.peer, origin.instance) == (terms.key, DURABLE_INSTANCE) => None,
            (Some(_), _) => Some(To::Reply),
            (_, Some(group)) => Some(To::Group(group.to_owned())),
            _ if !self.is_chosen(topic.as_str(), &wishes) => None,
            _ if self.is_leaf && is_only_for_hub(&self.context.services, &self.far, topic, slice.block()) => {
                Some(To::OnlyHub)
            }
            _ => Some(To::Direct),
        };
        let Some(to) = to else { return confirm.into_iter().for_each(|token| self.far.settle(token, [0; 3])) };
        self.waiting = (self.waiting.0 + slice.messages() as u64, self.waiting.1 + usize::from(confirm.is_some()));
        let (topic, bytes) = (topic.clone(), slice.bytes() + Run::OVERHEAD);
        self.backlog.push(topic, Waiting { slice, to, wishes, confirm }, bytes, now);
        while self.backlog.bytes() > self.limit()
            && let Some(oldest) = self.backlog.evict()
        {
            self.left(&oldest);
            self.discard(oldest, DropReason::QueueFull);
        }
    }

    /// A wish with an interval gets its own copy of a message, but the other realm gives each copy to all subscribers. So
    /// one wish decides for a topic: of those with the longest floor, the one with the shortest interval.
    fn is_chosen(&self, topic: &str, wishes: &[u32]) -> bool {
        let rank =
            |number: &u32| self.wishes.get(number).map(|wish| (std::cmp::Reverse(wish.floor), wish.every, *number));
        !self.has_intervals
            || self.direct.matches(topic).iter().filter_map(rank).min().is_some_and(|(.., best)| wishes.contains(&best))
    }

    /// Returns whether a run has left the backlog.
    fn send_next(&mut self, pipe: &mut Pipe, is_up: bool, now: Instant) -> bool {
        let can_send = is_up && pipe.has_room(Lane::Topics) && self.allowance != Some(0);
        if !(can_send || self.is_absent) {
            return false;
        }
        for (number, messages) in if is_up { std::mem::take(&mut self.missed) } else { BTreeMap::new() } {
            let Some(Wish { want: (pattern, group), .. }) = self.wishes.get(&number) else { continue };
            let name = (pattern.to_string(), group.as_deref().map(str::to_owned));
            pipe.send(Lane::Topics, encode(&Message::Missed(name, (messages < u64::MAX).then_some(messages)), &[]));
        }
        let Some(waiting) = self.backlog.pop(now) else { return false };
        self.left(&waiting);
        self.allowance = self.allowance.map(|left| left.saturating_sub(waiting.slice.messages() as u64));
        match self.head_of(&waiting, now) {
            Ok(head) => {
                if head.to == To::Direct {
                    self.send_value_ahead(&waiting.slice, pipe, now);
                }
                if head.ttl_ms > 0 {
                    pipe.send(Lane::Topics, encode(&Message::TtlFrom(Stamp::at(now).millis()), &[]));
                }
                pipe.send(Lane::Topics, encode(&Message::Run(head), waiting.slice.block()));
                self.sent += waiting.slice.messages() as u64;
                self.context.counters.sent.inc_by(waiting.slice.messages() as u64);
            }
            Err(reason) => self.discard(waiting, reason),
        }
        true
    }

    fn left(&mut self, Waiting { slice, confirm, .. }: &Waiting) {
        self.waiting = (self.waiting.0 - slice.messages() as u64, self.waiting.1 - usize::from(confirm.is_some()));
    }

    fn head_of(&self, Waiting { slice, to, confirm, .. }: &Waiting, now: Instant) -> Result<message::Run, DropReason> {
        let Run { topic, origin, ack, reaches_offline, .. } = &**slice.run();
        let expires = slice.run().time_left(now).map(|left| now + left);
        let left = |until: Instant| u32::try_from(until.saturating_duration_since(now).as_millis()).unwrap_or(u32::MAX);
        if self.is_absent {
            return Err(DropReason::NodeAway);
        } else if expires.is_some_and(|at| left(at) == 0) {
            return Err(DropReason::Expired);
        } else if slice.bytes() > MAX_MESSAGE - 1_024 {
            return Err(DropReason::PayloadTooLarge);
        } else if !self.is_current_release && slice.has_arrays() {
            // It was taken from the queue for an earlier session.
            return Err(DropReason::NoJsonForm);
        }
        let Some(source) = Source::of((origin.peer, origin.instance), self.seed) else {
            self.context.counters.circling.inc_by(slice.messages() as u64);
            return Err(DropReason::Expired);
        };
        Ok(message::Run {
            topic: self.far.reply_address(topic).unwrap_or(topic.as_str()).to_owned(),
            to: to.clone(),
            source: if *reaches_offline && self.is_current_release { source.reaching_offline() } else { source },
            first_seq: slice.first_seq(),
            ttl_ms: expires.map_or(0, |at| sinew_wire::ttl::of(at - now)),
            confirm: confirm.zip(ack.as_ref().map(|ack| left(ack.deadline))),
        })
    }

    fn discard(&mut self, Waiting { slice, wishes, confirm, .. }: Waiting, reason: DropReason) {
        let messages = slice.messages() as u64;
        self.miss(&wishes, messages);
        self.dropped += messages;
        self.context.counters.dropped.inc_by(messages);
        self.far.discard(slice, confirm, reason);
    }

    fn miss(&mut self, wishes: &[u32], messages: u64) {
        for number in wishes.iter().filter(|number| self.wishes.contains_key(number)) {
            let missed = self.missed.entry(*number).or_default();
            *missed = missed.saturating_add(messages);
        }
    }
}

impl Drop for Outflow {
    fn drop(&mut self) {
        self.stop();
        while let Some(waiting) = self.backlog.evict() {
            self.discard(waiting, DropReason::SubscriberGone);
        }
    }
}
