//! Receives the runs and control frames that another node sends.

mod order;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use hashbrown::HashSet;
use lru::LruCache;
use sinew_core::Interval;
use sinew_topic::Pattern;
use sinew_wire::MAX_LARGE_PAYLOAD;
use sinew_wire::entry::EntryLimits;
use sinew_wire::forward::REACHES_OFFLINE;
use sinew_wire::forward::{Flags, ForwardHeader, GroupList};
use sinew_wire::piece::PieceHeader;
use sinew_wire::stream::DURABLE_INSTANCE;
use sinew_wire::{MeshControl, Refusal};
use tokio::sync::Notify;
use tracing::warn;

use self::order::Lagging;
use crate::config::RunLimits;
use crate::confirm::Outcome;
use crate::hub::{Hub, PubSub};
use crate::node::Remote;
use crate::node::congestion::Congestion;
use crate::persistent::merge::COPY_BEFORE_MESSAGE;
use crate::persistent::spread::NOTES;
use crate::publisher::{Publisher, Sender, Submission};
use crate::reassembly::Reassembly;
use crate::route::Audience;
use crate::run::{Block, Origin, Run};
use crate::subscription::Subscription;
use crate::time_slice::TimeSlice;
use crate::wants::Wants;

/// An acknowledgement is sent after this many frames, this delay or a quarter of the window, whichever comes first.
const ACK_FRAMES: u64 = 256;
const ACK_DELAY: Duration = Duration::from_millis(20);

/// How often a hold is repeated. The runs that were in flight can keep a steady reader busy for longer than the block
/// timeout, after which the other node would drop the publisher's further runs.
const HOLD_RENEWAL: Duration = Duration::from_secs(1);

/// Longest wait for confirmations on behalf of another node.
const MAX_DEADLINE: Duration = Duration::from_secs(600);

/// The blocked runs of one node may use at most `1 / BLOCKED_SHARE` of the queue memory.
const BLOCKED_SHARE: u64 = 4;

/// A publisher's subscribers are checked once per this many bytes, and reported from this percentage of their queue on.
const CHECK_BYTES: u64 = 256 << 10;
const BEHIND_PERCENT: u8 = 6;

/// How many publishers an eviction examines to find an idle one.
const IDLE_SEARCH: usize = 64;

/// Receives the frames of one incarnation of another node.
///
/// It outlives links: the reader of one link hands it to the next, with its frame count and its blocked runs. It must
/// be advanced between links too.
///
/// Each remote publisher has its own queue, so one that waits for a slow subscriber does not delay the others. When
/// that queue reaches [`crate::ForwardConfig::hold_bytes`], the other node is asked to put the publisher *on hold*: to
/// stop forwarding its runs until it is released. If only some of its runs wait, the hold names their patterns,
/// and the other node gets credit on each as its subscribers make progress.
#[derive(Debug)]
pub struct Inbound {
    hub: Arc<Hub>,
    remote: Arc<Remote>,
    received: u64,
    /// Frames and entry bytes received since the last acknowledgement.
    unacknowledged: (u64, u64),
    acknowledge_at: Option<Instant>,
    origins: LruCache<Origin, RemotePublisher>,
    /// Publishers that are blocked or wait for confirmations.
    busy: HashSet<Origin>,
    lagging: Lagging,
    /// The earliest deadline of a busy publisher. May be too early.
    due: Option<Instant>,
    blocked: usize,
    /// Blocked and parked entry bytes of all publishers.
    pending: u64,
    woken: Arc<Notify>,
    /// See [`Inbound::has_searched`].
    searched: bool,
    /// The groups of the last frame, reused if the next frame names the same.
    groups: Arc<GroupList>,
    pieces: Reassembly,
    /// When the run of the next forward frame expires. The link's reader sets it before [`Inbound::forward`].
    pub expiry: Option<sinew_connection::clock::Stamp>,
}

/// A publisher on the other node.
#[derive(Debug)]
struct RemotePublisher {
    publisher: Publisher,
    /// Blocked entry bytes.
    pending: u64,
    parked: u64,
    blocked: bool,
    /// Set while it is on hold: when to repeat the hold, and its patterns.
    held: Option<(Instant, Vec<Pattern>)>,
    /// Entry bytes since its subscribers were last checked, and whether one was behind then.
    unchecked: u64,
    was_behind: bool,
}

impl PubSub {
    /// Creates the receiver for one incarnation of another node.
    pub fn inbound(&self, remote: &Arc<Remote>) -> Inbound {
        Inbound {
            hub: Arc::clone(&self.0),
            remote: Arc::clone(remote),
            received: self.0.random_start(),
            unacknowledged: (0, 0),
            acknowledge_at: None,
            // Bounded by `make_room`, which prefers to evict an idle publisher.
            origins: LruCache::unbounded(),
            busy: HashSet::new(),
            lagging: Lagging::default(),
            due: None,
            blocked: 0,
            pending: 0,
            woken: Arc::default(),
            searched: false,
            groups: Arc::default(),
            pieces: Reassembly::default(),
            expiry: None,
        }
    }
}

impl Inbound {
    /// The sending node.
    pub const fn remote(&self) -> &Arc<Remote> {
        &self.remote
    }

    /// The number of counted frames received, for the handshake of a new link. Read it only after the previous link's
    /// reader has stopped. The count starts at a random value, so that the other node can detect a new receiver.
    pub const fn received(&self) -> u64 {
        self.received
    }

    /// Records that the node has a link.
    pub fn note_link(&self) {
        if !self.remote.has_linked.swap(true, std::sync::atomic::Ordering::Relaxed) {
            self.hub.spread.lock().wake();
        }
    }

    /// Bytes that the other node may have in flight, for the handshake of a new link.
    pub fn window(&self) -> u64 {
        self.hub.shared.forwarding.window
    }

    /// Delivers a forward frame, split by [`ForwardHeader::decode`], to local subscriptions. Never waits.
    ///
    /// An error is the peer's fault and ends the link. The frame still counts as received, or the peer would resend it
    /// on the next link.
    pub fn forward(&mut self, mut header: ForwardHeader<'_>, mut entries: Bytes, now: Instant) -> Result<(), Refusal> {
        self.count(header.entries_len.into(), now);
        let is_kept = !header.flags.contains(Flags::IN_PIECES) || self.pieces.complete(&mut header, &mut entries)?;
        if header.ack != 0 {
            self.remote.check_controls()?;
        }
        if sinew_topic::is_read_only(header.topic) {
            if header.publisher != self.remote.node() {
                // A node may publish on internal topics only under its own id.
                self.hub.shared.metrics.live_forged.inc_by(header.messages.into());
                return Ok(());
            }
            if header.topic == NOTES {
                self.searched = true;
                return self.hub.receive_notes(&entries, &self.remote, self.is_blocked(), now);
            }
            if header.topic == COPY_BEFORE_MESSAGE {
                self.searched = true;
                return self.hub.merge_copies(&entries, now);
            }
        }
        let origin = Origin { peer: header.publisher, instance: header.instance };
        if !self.origins.contains(&origin) {
            self.make_room();
        }
        let (hub, remote, woken) = (&self.hub, &self.remote, &self.woken);
        let source = self.origins.get_or_insert_mut_ref(&origin, || {
            let sender = Sender::Node(Arc::clone(remote));
            let mut publisher = Publisher::new(Arc::clone(hub), Arc::new(origin.clone()), sender, Arc::clone(woken));
            // The node's whole queue may still arrive. `BLOCKED_SHARE` bounds that.
            publisher.allow_pauses(usize::MAX);
            RemotePublisher {
                publisher,
                pending: 0,
                parked: 0,
                blocked: false,
                held: None,
                unchecked: 0,
                was_behind: false,
            }
        });
        let block = Block {
            bytes: entries,
            packed: header.flags.contains(Flags::PACKED),
            entries_len: header.entries_len,
            messages: header.messages,
            first_seq: header.first_seq,
            ttl_ms: header.ttl_ms,
        };
        let retain = header.stamp != 0 && !sinew_topic::is_read_only(header.topic);
        let is_plain = wants(header.flags).is_none() && !retain;
        // The other node may allow its clients larger payloads than this one does.
        let limits = EntryLimits { payload: MAX_LARGE_PAYLOAD, ..hub.shared.forwarding.limits.entry };
        let mut run =
            source.publisher.read_frame(header.topic, is_plain, block, &RunLimits::for_message(limits), now)?;
        run.hops = header.hops & !REACHES_OFFLINE;
        run.reaches_offline = header.hops & REACHES_OFFLINE != 0;
        run.stamp = header.stamp.into();
        run.memory.take_if(|_| !is_kept);
        run.expire_by(self.expiry);
        let bytes = run.entries.len() as u64;
        if source.blocked && self.pending.saturating_add(bytes) > self.hub.shared.budget.limit() as u64 / BLOCKED_SHARE
        {
            // The node keeps sending despite the hold, so the run is dropped.
            run.memory = None;
        }
        if header.groups != self.groups.as_groups() {
            self.groups = Arc::new(GroupList::new(header.groups.iter())?);
        }
        let audience = Audience::Here {
            direct: header.flags.contains(Flags::DIRECT),
            groups: Arc::clone(&self.groups),
            passed_on: header.flags.contains(Flags::PASSED_ON),
            stored: header.flags.contains(Flags::STORED) || origin.instance == DURABLE_INSTANCE,
        };
        let ahead = self.lagging.ahead_of(&origin);
        let source = if ahead.is_empty() { source } else { self.wait_behind(&ahead, &origin, &run, now) };
        let submission = Submission {
            run,
            wants: wants(header.flags),
            deadline: Duration::from_millis(header.deadline_ms.into()).min(MAX_DEADLINE),
            retain,
            require_subscribers: false,
        };
        source.publisher.submit_to(submission, audience, header.ack, now);
        let (has_searched, may_lag) = (source.publisher.has_searched(), source.publisher.may_have_undelivered());
        let mut behind = None;
        source.unchecked += bytes;
        if source.unchecked >= CHECK_BYTES {
            source.unchecked = 0;
            let percent = (source.publisher.fullest_queue_here(now) * 100.0) as u8;
            if std::mem::replace(&mut source.was_behind, percent >= BEHIND_PERCENT) || source.was_behind {
                behind = Some(percent);
            }
        }
        source.pending += bytes;

        self.pending += bytes;
        self.searched |= has_searched;
        if let Some(percent) = behind {
            self.remote.report_behind(&origin, percent);
        }
        if may_lag {
            self.lagging.add(&origin);
        }
        self.update_publisher(&origin, now);
        Ok(())
    }

    /// Makes the publisher of `origin` wait until those `ahead` have delivered their runs on the topics of this run.
    #[cold]
    fn wait_behind(&mut self, ahead: &[Origin], origin: &Origin, run: &Run, now: Instant) -> &mut RemotePublisher {
        let mut fences = Vec::new();
        for other in ahead {
            match self.origins.peek_mut(other) {
                Some(source) if source.publisher.has_undelivered() => {
                    fences.extend(source.publisher.fence_for(run.names()));
                    self.update_publisher(other, now);
                }
                _ => self.lagging.remove(other),
            }
        }

        let source = self.origins.peek_mut(origin).expect("the caller has inserted it");
        fences.into_iter().for_each(|fence| source.publisher.wait_behind(fence));
        source
    }

    /// Handles the body of a piece frame. An error is the peer's fault and ends the link.
    pub fn piece(&mut self, body: &[u8], now: Instant) -> Result<(), Refusal> {
        self.count(body.len() as u64, now);
        let (header, data) = PieceHeader::decode(body)?;
        self.pieces.add(header, data, &self.hub.shared.budget)
    }

    /// Looks after the queue towards the node: drops the backlog of topics that it no longer subscribes to, and
    /// returns what to warn of, at most once a minute. Call it about twice a second.
    pub fn review_backlog(&self, now: Instant) -> Option<Congestion> {
        self.hub.drop_unwanted(&self.remote, now);
        self.remote.congestion(now)
    }

    /// Handles any mesh frame except those of the handshake. An error is the peer's fault and ends the link.
    pub fn control(&mut self, control: MeshControl, now: Instant) -> Result<(), Refusal> {
        if let MeshControl::ForwardAck { received } = control {
            return self.remote.acknowledged(received).map_err(|error| Refusal::Protocol(error.to_string()));
        }
        match control {
            MeshControl::ForwardResult { token, matched, delivered, dropped, unknown } => {
                self.count(0, now);
                self.remote.result(token, Outcome { matched, delivered, dropped, unknown });
                Ok(())
            }
            MeshControl::Hold { publisher, instance } => {
                self.count(0, now);
                self.remote.hold(Origin { peer: publisher, instance }, Vec::new(), now)
            }
            MeshControl::HoldPatterns { publisher, instance, patterns } => {
                self.count(0, now);
                let patterns = patterns.iter().map(|pattern| Pattern::parse(pattern)).collect::<Result<_, _>>();
                let patterns = patterns.map_err(|error| Refusal::InvalidName(error.to_string()))?;
                self.remote.hold(Origin { peer: publisher, instance }, patterns, now)
            }
            MeshControl::HoldCredit { publisher, instance, pattern, bytes } => {
                self.count(0, now);
                self.remote.add_hold_credit(&Origin { peer: publisher, instance }, &pattern, bytes);
                Ok(())
            }
            MeshControl::Release { publisher, instance } => {
                self.count(0, now);
                self.remote.release(&Origin { peer: publisher, instance });
                Ok(())
            }
            MeshControl::Missed { messages, .. } => {
                self.count(0, now);
                warn!(node = %self.remote.node().short(), messages, "another node dropped messages for this one, on too many topics to list");
                self.remote.count_unattributed(messages);
                PubSub(Arc::clone(&self.hub)).report_gap(|_| true);
                Ok(())
            }
            MeshControl::MissedBy { pattern, group, messages, known } => {
                self.count(0, now);
                let pattern = Pattern::parse(&pattern).map_err(|error| Refusal::InvalidName(error.to_string()))?;
                self.missed_by(&pattern, group.as_deref(), messages, known);
                Ok(())
            }
            MeshControl::Overlooked { pattern, group, age_us, known } => {
                self.count(0, now);
                let pattern = Pattern::parse(&pattern).map_err(|error| Refusal::InvalidName(error.to_string()))?;
                // No subscription is older than this host's clock.
                if let Some(at) = now.checked_sub(Duration::from_micros(age_us)) {
                    self.overlooked(&pattern, group.as_deref(), at, known);
                }
                Ok(())
            }
            MeshControl::Behind { publisher, instance, percent } => {
                self.count(0, now);
                self.remote.set_behind(Origin { peer: publisher, instance }, percent, now);
                Ok(())
            }
            MeshControl::Every { patterns } => {
                self.count(0, now);
                patterns.iter().try_for_each(|(pattern, millis)| self.set_every(pattern, *millis))
            }
            _ => Err(Refusal::Protocol("unexpected mesh frame after the handshake".to_owned())),
        }
    }

    fn set_every(&self, pattern: &str, millis: u32) -> Result<(), Refusal> {
        let pattern = Pattern::parse(pattern).map_err(|error| Refusal::InvalidName(error.to_string()))?;
        // An interval that only a newer version allows counts as 0.
        self.remote.set_every(&pattern, Interval::from_millis(millis).unwrap_or_default());
        self.hub.followers.touch(&pattern);
        Ok(())
    }

    /// Tells one member of `group`, or else all direct subscriptions to `pattern`, that the other node has dropped
    /// messages for them. Skips subscriptions newer than `known`, the version of our interest that the other node had.
    /// A capture misses nothing, because the other node writes its clients' messages to their streams itself.
    fn missed_by(&self, pattern: &Pattern, group: Option<&str>, messages: u64, known: u64) {
        let Some(shard) = self.hub.shards_of(pattern).first() else { return };
        let is_up_to_date = known == self.hub.interest.version();
        let meant = |subscription: &&Arc<Subscription>| {
            subscription.group().map(|group| &**group) == group
                && subscription.client.capture.get().is_none()
                && (is_up_to_date || known >= subscription.since_version)
        };
        let listeners = shard.listeners(pattern);
        let meant = listeners.iter().filter(meant);
        let most = if group.is_some() { 1 } else { usize::MAX };
        meant.take(most).for_each(|subscription| match messages {
            0 => subscription.missed_some(),
            _ => subscription.missed_elsewhere(messages),
        });
    }

    /// Reports a gap of unknown size to the subscriptions that existed at that time, and that [`Self::missed_by`] skips.
    fn overlooked(&self, pattern: &Pattern, group: Option<&str>, at: Instant, known: u64) {
        let Some(shard) = self.hub.shards_of(pattern).first() else { return };
        let mut listeners = shard.listeners(pattern);
        listeners.retain(|listener| listener.group().map(|group| &**group) == group && listener.made <= at);

        let is_counted = |listener: &Arc<Subscription>| known >= listener.since_version;
        if known == self.hub.interest.version() || (group.is_some() && listeners.iter().any(is_counted)) {
            return;
        }

        let most = if group.is_some() { 1 } else { usize::MAX };
        listeners.iter().filter(|listener| !is_counted(listener)).take(most).for_each(Subscription::missed_some);
    }

    /// As [`Publisher::has_searched`], for all publishers of the node.
    pub const fn has_searched(&mut self) -> bool {
        std::mem::replace(&mut self.searched, false)
    }

    /// Whether any publisher is blocked. If so, wait for [`Inbound::woken`].
    pub const fn is_blocked(&self) -> bool {
        self.blocked > 0
    }

    /// Notified when it is time to call [`Inbound::advance`].
    pub fn woken(&self) -> Arc<Notify> {
        Arc::clone(&self.woken)
    }

    /// When to call [`Inbound::advance`] at the latest, for a timeout or a delayed [`MeshControl::ForwardAck`].
    pub fn deadline(&self) -> Option<Instant> {
        [self.due, self.acknowledge_at].into_iter().flatten().min()
    }

    /// Sends the acknowledgement if it is due, and [advances](Publisher::advance) the busy publishers.
    pub fn advance(&mut self, now: Instant) {
        if self.acknowledge_at.is_some_and(|at| at <= now) {
            self.acknowledge();
        }
        self.due = None;
        let turn = TimeSlice::begin();
        let mut busy = std::mem::take(&mut self.busy).into_iter();
        while let Some(origin) = busy.next() {
            if turn.is_over() {
                // The rest is left to the next call, which is due immediately.
                self.due = Some(now);
                self.busy.insert(origin);
                self.busy.extend(busy);
                return;
            }
            if let Some(source) = self.origins.peek_mut(&origin) {
                source.publisher.advance(now);
                self.update_publisher(&origin, now);
            }
        }
    }

    fn count(&mut self, bytes: u64, now: Instant) {
        self.received += 1;
        let (frames, sum) = &mut self.unacknowledged;
        *frames += 1;
        *sum += bytes;
        if *frames >= ACK_FRAMES || *sum >= self.hub.shared.forwarding.window / 4 {
            self.acknowledge();
        } else if self.acknowledge_at.is_none() {
            self.acknowledge_at = Some(now + ACK_DELAY);
        }
    }

    fn acknowledge(&mut self) {
        self.unacknowledged = (0, 0);
        self.acknowledge_at = None;
        self.remote.owe_ack(self.received);
    }

    /// Updates the counters for a publisher, and sends a hold or a release if needed.
    fn update_publisher(&mut self, origin: &Origin, now: Instant) {
        let Some(source) = self.origins.peek_mut(origin) else { return };
        let processed = source.publisher.take_processed();
        source.pending = source.pending.saturating_sub(processed);
        let was_parked = std::mem::replace(&mut source.parked, source.publisher.parked_bytes());
        self.pending = (self.pending + source.parked).saturating_sub(processed + was_parked);
        let blocked = source.publisher.is_waiting();
        if blocked != source.blocked {
            source.blocked = blocked;
            if blocked { self.blocked += 1 } else { self.blocked -= 1 }
        }

        if let Some(frame) = source.next_hold(origin, self.hub.shared.forwarding.hold_bytes as u64, now) {
            self.remote.control(frame);
        }
        if source.held.is_some() && self.remote.is_current_release() {
            let (publisher, instance) = (origin.peer, origin.instance);
            for (pattern, bytes) in source.publisher.take_pause_credit(now) {
                self.remote.control(MeshControl::HoldCredit { publisher, instance, pattern, bytes });
            }
        }

        let deadline = source.publisher.deadline().into_iter().chain(source.held.as_ref().map(|(at, _)| *at)).min();
        if let Some(at) = deadline {
            self.due = Some(self.due.map_or(at, |due| due.min(at)));
        }
        if (blocked || deadline.is_some()) && !self.busy.contains(origin) {
            self.busy.insert(origin.clone());
        }
    }

    /// At the limit, evicts one of the least recently used publishers, preferably an idle one.
    fn make_room(&mut self) {
        if self.origins.len() < self.hub.shared.forwarding.max_origins.max(1) {
            return;
        }
        let idle = self
            .origins
            .iter_mut()
            .rev()
            .take(IDLE_SEARCH)
            .find_map(|(origin, source)| source.publisher.is_idle().then(|| origin.clone()));
        let gone = match idle {
            Some(origin) => self.origins.pop_entry(&origin),
            None => self.origins.pop_lru(),
        };
        // Dropping the publisher counts its blocked runs as missed.
        let Some((origin, source)) = gone else { return };
        self.busy.remove(&origin);
        self.lagging.remove(&origin);
        self.blocked -= usize::from(source.blocked);
        self.pending = self.pending.saturating_sub(source.pending + source.parked);
        if source.held.is_some() {
            self.remote.control(MeshControl::Release { publisher: origin.peer, instance: origin.instance });
        }
    }
}

impl RemotePublisher {
    /// The hold or the release that is due.
    fn next_hold(&mut self, origin: &Origin, hold_bytes: u64, now: Instant) -> Option<MeshControl> {
        let (publisher, instance) = (origin.peer, origin.instance);
        let was_whole = self.held.as_ref().is_some_and(|(_, patterns)| patterns.is_empty());
        let is_whole =
            self.publisher.is_blocked() && self.pending >= if was_whole { hold_bytes / 2 } else { hold_bytes };
        let patterns = if is_whole { &[] } else { self.publisher.paused() };

        if !is_whole && patterns.is_empty() {
            return self.held.take().map(|_| MeshControl::Release { publisher, instance });
        }
        if self.held.as_ref().is_some_and(|(renewal, held)| now < *renewal && held == patterns) {
            return None;
        }

        self.held = Some((now + HOLD_RENEWAL, patterns.to_vec()));
        let patterns = patterns.iter().map(ToString::to_string).collect();
        Some(match is_whole {
            true => MeshControl::Hold { publisher, instance },
            false => MeshControl::HoldPatterns { publisher, instance, patterns },
        })
    }
}

const fn wants(flags: Flags) -> Option<Wants> {
    if flags.contains(Flags::ACKED) {
        Some(Wants::Confirmed)
    } else if flags.contains(Flags::REPORT) {
        Some(Wants::Queued)
    } else {
        None
    }
}
