use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use sinew_connection::clock;
use sinew_core::{Interval, Overrun, ReceiveWindow};
use sinew_topic::{NameError, Pattern, Topic};
use sinew_wire::{Control, PeerId, Policy, Subscribe};
use tokio::sync::oneshot;

use crate::error::messages::SubscribeError;
use crate::latest::{Dues, Latest};
use crate::received::{InboxItem, RunData};
use crate::standing::{Phase, Standing};

/// The options that a subscription sends to the node.
#[derive(Debug, Clone)]
pub(crate) struct SubscribeOptions {
    pub(crate) pattern: Pattern,
    pub(crate) group: Option<String>,
    pub(crate) policy: Policy,
    pub(crate) buffer: u32,
    pub(crate) last: bool,
    pub(crate) window: u64,
}

impl SubscribeOptions {
    /// Checks an interval for a subscription with these options.
    pub(crate) fn interval(&self, every: Duration) -> Result<Interval, SubscribeError> {
        if !every.is_zero() && (self.group.is_some() || matches!(self.policy, Policy::Block | Policy::DropNewest)) {
            return Err(SubscribeError::NeedsEveryMessage);
        }
        every.try_into().map_err(|_| SubscribeError::Interval(every))
    }
}

/// The properties of a link that a subscription needs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LinkWindow {
    /// The link's number, which increases with each reconnect.
    pub(crate) link: u64,
    /// How far the node may overdraw a delivery window, in bytes.
    pub(crate) max_overdraw: u64,
    /// The node's identity, or `None` before the first link.
    pub(crate) node: Option<PeerId>,
}

/// When the inbox runs empty, credit of at least this size is returned without waiting for half a window. The node may
/// have granted a smaller window than requested, and would otherwise wait forever.
const IDLE_CREDIT_BYTES: u64 = 32 << 10;

/// The result of [`Inbox::take`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum InboxPoll {
    Items,
    /// The inbox is empty. Holds a link number and a credit frame, if credit is due.
    Nothing(Option<(u64, Control)>),
    /// The inbox is empty and the subscription has ended.
    Ended,
}

/// Who has the unread messages of a queue group member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Membership {
    /// The application, which has read `offset` bytes of an unfinished run that arrived on `link`.
    Reading { link: u64, offset: u64 },
    /// The closing client has offered them to the group. They are the application's again once the inbox has ended.
    Leaving,
    /// The other members.
    HandedOver,
    /// Like `Leaving`, in [`Subscription::stop`](crate::Subscription::stop). It concerns only the runs in transit.
    Stopping,
}

/// The queue of runs between the session and one subscription.
///
/// It holds at most one delivery window from the current link, and one from earlier links. A subscriber that stops
/// reading therefore uses bounded memory and blocks no other. With the policy `latest`, the bound is that of [`Latest`].
#[derive(Debug)]
pub(crate) struct Inbox {
    pub(crate) number: u32,
    pub(crate) options: SubscribeOptions,
    /// Locked while a member takes a message, and before any other lock.
    pub(crate) membership: Mutex<Membership>,
    /// See [`Inbox::note_reading`].
    is_being_read: AtomicBool,
    state: Mutex<InboxState>,
}

#[derive(Debug)]
struct InboxState {
    standing: Standing<SubscribeError>,
    every: Interval,
    link: u64,
    window: ReceiveWindow,
    /// [`LinkWindow::node`].
    node: Option<PeerId>,
    /// The node that last confirmed the subscription.
    known_at: Option<PeerId>,
    /// The number of messages that the node in `known_at` has delivered or reported as missed.
    position: u64,
    /// Entry bytes that the application has read since credit was last returned.
    unreturned: u64,
    queue: VecDeque<InboxItem>,
    /// Entry bytes of the runs in `queue`.
    queued: u64,
    /// Takes the place of `queue` with the policy `latest`.
    latest: Option<Box<Latest>>,
    /// The last topic: most runs have the same one as the run before.
    topic: Option<Topic>,
    /// Whether the session has already noted this inbox for a wake-up.
    touched: bool,
    waker: Option<Waker>,
}

impl Inbox {
    pub(crate) fn new(
        number: u32,
        options: SubscribeOptions,
        answer: oneshot::Sender<Result<(), SubscribeError>>,
    ) -> Self {
        let state = InboxState {
            standing: Standing::new(answer),
            every: Interval::ZERO,
            link: 0,
            window: ReceiveWindow::new(0, 0),
            node: None,
            known_at: None,
            position: 0,
            unreturned: 0,
            queue: VecDeque::new(),
            queued: 0,
            latest: (options.policy == Policy::Latest)
                .then(|| Box::new(Latest::new(options.window, options.group.is_some()))),
            topic: None,
            touched: false,
            waker: None,
        };
        let membership = Mutex::new(Membership::Reading { link: 0, offset: 0 });
        Self { number, options, membership, is_being_read: AtomicBool::new(false), state: Mutex::new(state) }
    }

    /// The frame that subscribes on the current link. Call [`Inbox::begin_link`] first.
    pub(crate) fn request(&self) -> Control {
        let SubscribeOptions { pattern, group, policy, buffer, last, window } = self.options.clone();
        let pattern = pattern.as_str().to_owned();
        let subscribe = Subscribe { subscription: self.number, pattern, group, policy, buffer, last, window };
        let state = self.state.lock();
        let resumes = state.standing.phase == Phase::Resuming && state.known_at.is_some();
        match (resumes.then_some(state.position), state.every.millis()) {
            (None, 0) => Control::Subscribe(subscribe),
            (Some(position), 0) => Control::Resume { subscribe, position },
            (position, every_ms) => Control::SubscribeEvery { subscribe, position, every_ms },
        }
    }

    pub(crate) fn every(&self) -> Interval {
        self.state.lock().every
    }

    /// Returns the previous interval.
    pub(crate) fn set_every(&self, every: Interval) -> Interval {
        std::mem::replace(&mut self.state.lock().every, every)
    }

    /// Resets the window for a new link. If more than one window is still queued, the oldest runs become a `Lagged`
    /// item.
    pub(crate) fn begin_link(&self, window: LinkWindow) -> Phase {
        let mut state = self.state.lock();
        state.standing.suspend();
        state.link = window.link;
        state.node = window.node;
        if state.known_at != window.node {
            // The count of received messages is meaningful only to the node that sent them.
            (state.known_at, state.position) = (None, 0);
        }
        state.window = ReceiveWindow::new(self.options.window, window.max_overdraw);
        state.unreturned = 0;
        state.trim(self.options.window);
        if let Some(latest) = &mut state.latest {
            latest.begin_link(window.link);
        }
        state.standing.phase
    }

    /// Records the node's confirmation. Returns the previous phase.
    pub(crate) fn confirm(&self) -> Phase {
        let mut state = self.state.lock();
        state.known_at = state.node;
        let was = state.standing.resolve(Ok(()));
        if was == Phase::Resuming {
            state.push(InboxItem::Resumed);
            wake(state);
        }
        was
    }

    /// Ends the subscription, unless it has ended already. Queued items can still be read.
    pub(crate) fn end(&self, reason: SubscribeError) -> Phase {
        let mut state = self.state.lock();
        let was = state.standing.resolve(Err(reason));
        wake(state);
        was
    }

    /// Ends the subscription and discards its queue.
    pub(crate) fn abandon(&self, reason: SubscribeError) -> Phase {
        let was = self.end(reason);
        let mut state = self.state.lock();
        state.queue = VecDeque::new();
        state.latest = None;
        state.queued = 0;
        was
    }

    /// Why it has ended, if it has.
    pub(crate) fn ended(&self) -> Option<SubscribeError> {
        self.state.lock().standing.end_reason.clone()
    }

    /// Waits until the subscription has ended.
    pub(crate) fn poll_ended(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.state.lock();
        if state.standing.phase == Phase::Ended {
            return Poll::Ready(());
        }
        state.waker = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Parses a topic, or reuses the previous one if the name is the same.
    pub(crate) fn topic(&self, name: &str) -> Result<Topic, NameError> {
        let mut state = self.state.lock();
        match &state.topic {
            Some(topic) if topic.as_str() == name => Ok(topic.clone()),
            _ => Ok(state.topic.insert(Topic::parse(name)?).clone()),
        }
    }

    /// Queues a run. Returns whether the session must call [`Inbox::wake`] after this batch. Fails if the node overran
    /// the window.
    pub(crate) fn deliver(&self, run: Arc<RunData>) -> Result<bool, Overrun> {
        let mut state = self.state.lock();
        if state.standing.phase == Phase::Ended {
            return Ok(false);
        }
        let bytes = run.entries.len() as u64;
        if run.messages == 1 { state.window.receive_one(bytes) } else { state.window.receive(bytes) }?;
        state.position += u64::from(run.messages);
        state.push(InboxItem::Run(run));
        Ok(!std::mem::replace(&mut state.touched, true))
    }

    /// The node has dropped messages after the last queued run. Returns the same as [`Inbox::deliver`].
    pub(crate) fn lag(&self, missed: u64) -> bool {
        let mut state = self.state.lock();
        if state.standing.phase == Phase::Ended {
            return false;
        }
        state.position = state.position.saturating_add(missed);
        state.push(if missed == 0 { InboxItem::Resumed } else { InboxItem::Lagged(missed) });
        !std::mem::replace(&mut state.touched, true)
    }

    /// Wakes the task that reads the subscription. Called once per batch of frames.
    pub(crate) fn wake(&self) {
        let mut state = self.state.lock();
        state.touched = false;
        wake(state);
    }

    /// Moves all queued items to `into`, which must be empty. If there are none, registers the waker of `cx`.
    pub(crate) fn take(&self, into: &mut VecDeque<InboxItem>, cx: &mut Context<'_>) -> InboxPoll {
        debug_assert!(into.is_empty());
        let mut state = self.state.lock();
        if !state.queue.is_empty() {
            std::mem::swap(&mut state.queue, into);
            state.queued = 0;
            return InboxPoll::Items;
        }
        // One at a time, because an item that has left the inbox can't be replaced.
        if let Some(item) = state.latest.as_mut().and_then(|latest| latest.pop(clock::now())) {
            into.push_back(item);
            return InboxPoll::Items;
        }
        if state.standing.phase == Phase::Ended {
            return InboxPoll::Ended;
        }
        match &mut state.waker {
            Some(waker) => waker.clone_from(cx.waker()),
            none => *none = Some(cx.waker().clone()),
        }
        let credit = if state.unreturned >= IDLE_CREDIT_BYTES { state.window.flush() } else { None };
        InboxPoll::Nothing(credit.map(|bytes| (state.link, self.credit(&mut state, bytes))))
    }

    /// Appends all queued items to `into`.
    pub(crate) fn take_all(&self, into: &mut VecDeque<InboxItem>) {
        let mut state = self.state.lock();
        into.append(&mut state.queue);
        into.extend(std::iter::from_fn(|| state.latest.as_mut()?.pop(clock::now())));
        state.queued = 0;
    }

    /// With the policy `latest`, the frames that are due, and the link to send them on.
    pub(crate) fn take_dues(&self) -> Option<(u64, Vec<Control>)> {
        let mut state = self.state.lock();
        let Dues { credit, mut frames } = state.latest.as_mut()?.take_dues();
        state.unreturned += credit;
        let is_overdue = state.unreturned >= IDLE_CREDIT_BYTES;
        let bytes = state.window.consume(credit).or_else(|| if is_overdue { state.window.flush() } else { None });
        frames.extend(bytes.map(|bytes| self.credit(&mut state, bytes)));
        (!frames.is_empty()).then_some((state.link, frames))
    }

    /// Records that the application has read `bytes` received on `link`. Returns a credit frame once enough has
    /// accumulated.
    pub(crate) fn consume(&self, link: u64, bytes: u64) -> Option<Control> {
        let mut state = self.state.lock();
        if state.link != link || state.latest.as_ref().is_some_and(|latest| latest.credits_arrivals()) {
            return None;
        }
        state.unreturned += bytes;
        let bytes = state.window.consume(bytes)?;
        Some(self.credit(&mut state, bytes))
    }

    /// Whether the subscription is in a queue group. The node keeps a member's messages until their credit returns.
    pub(crate) const fn is_member(&self) -> bool {
        self.options.group.is_some()
    }

    /// Builds a credit frame for the bytes that the application has read since the last one, however few they are.
    pub(crate) fn flush_credit(&self) -> Option<Control> {
        let mut state = self.state.lock();
        let bytes = state.window.flush()?;
        Some(self.credit(&mut state, bytes))
    }

    /// Makes [`Inbox::credit_at_tick`] tell the node that the application has taken a message. Returns whether that is
    /// the first since the last tick.
    #[inline]
    pub(crate) fn note_reading(&self) -> bool {
        !self.is_being_read.load(Ordering::Relaxed) && !self.is_being_read.swap(true, Ordering::Relaxed)
    }

    /// The credit that does not wait for half a window. It may be 0 bytes, and then only shows that the application reads.
    pub(crate) fn credit_at_tick(&self) -> Option<Control> {
        if self.is_being_read.swap(false, Ordering::Relaxed) {
            return self.flush_credit().or(Some(Control::DeliverCredit { subscription: self.number, bytes: 0 }));
        }
        if self.is_member() { self.flush_credit() } else { None }
    }

    const fn credit(&self, state: &mut InboxState, bytes: u64) -> Control {
        state.unreturned = 0;
        Control::DeliverCredit { subscription: self.number, bytes }
    }
}

/// Releases the lock, then wakes the task that reads the subscription.
fn wake(mut state: parking_lot::MutexGuard<'_, InboxState>) {
    let waker = state.waker.take();
    drop(state);
    if let Some(waker) = waker {
        waker.wake();
    }
}

impl InboxState {
    /// Appends an item. Adjacent gap markers are merged, so that they cannot pile up while no runs arrive.
    fn push(&mut self, item: InboxItem) {
        if let Some(latest) = &mut self.latest {
            return latest.push(item, clock::now());
        }
        if let InboxItem::Run(run) = &item {
            self.queued += run.entries.len() as u64;
        }
        match (self.queue.back_mut(), item) {
            (Some(InboxItem::Lagged(before)), InboxItem::Lagged(missed)) => *before = before.saturating_add(missed),
            (Some(InboxItem::Resumed), InboxItem::Resumed) => {}
            (_, item) => self.queue.push_back(item),
        }
    }

    fn trim(&mut self, allowed: u64) {
        let mut missed = 0_u64;
        while self.queued > allowed
            && let Some(oldest) = self.queue.pop_front()
        {
            match oldest {
                InboxItem::Run(run) => {
                    self.queued -= run.entries.len() as u64;
                    missed = missed.saturating_add(u64::from(run.messages));
                }
                InboxItem::Lagged(earlier) => missed = missed.saturating_add(earlier),
                InboxItem::Resumed => {}
            }
        }
        if missed > 0 {
            self.queue.push_front(InboxItem::Lagged(missed));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use bytes::{Bytes, BytesMut};
    use sinew_wire::entry::Entry;

    use super::*;

    fn inbox(window: u64) -> (Inbox, oneshot::Receiver<Result<(), SubscribeError>>) {
        let pattern = Pattern::parse("a").expect("is a pattern");
        let options =
            SubscribeOptions { pattern, group: None, policy: Policy::default(), buffer: 0, last: false, window };
        let (answer, answered) = oneshot::channel();
        let inbox = Inbox::new(1, options, answer);
        inbox.begin_link(LinkWindow { link: 1, max_overdraw: 100, node: None });
        (inbox, answered)
    }

    /// One message of 100 bytes.
    fn run(seq: u64, link: u64) -> Arc<RunData> {
        let mut entries = BytesMut::new();
        Entry { id: &[], headers: &[], payload: &[0; 92] }.encode(&mut entries);
        Arc::new(RunData {
            topic: Topic::parse("a").expect("is a topic"),
            topics: None,
            publisher: PeerId::from_public_key([1; 32]),
            instance: 1,
            first_seq: seq,
            retained: false,
            messages: 1,
            entries: Bytes::from(entries),
            ack: 0,
            link,
            expiry: None,
        })
    }

    fn take(inbox: &Inbox) -> Vec<String> {
        let mut items = VecDeque::new();
        inbox.take(&mut items, &mut Context::from_waker(Waker::noop()));
        let text = |item| match item {
            InboxItem::Run(run) => run.first_seq.to_string(),
            InboxItem::Lagged(missed) => format!("-{missed}"),
            InboxItem::Resumed => "resumed".to_owned(),
        };
        items.into_iter().map(text).collect()
    }

    #[test]
    fn items_keep_their_order_and_gaps_add_up() {
        let (inbox, _answered) = inbox(1_000);
        assert!(inbox.deliver(run(1, 1)).expect("fits"));
        assert!(!inbox.lag(2), "the first run has already requested a wake-up");
        inbox.lag(3);
        inbox.deliver(run(2, 1)).expect("fits");
        inbox.wake();
        assert!(inbox.lag(4));
        assert_eq!(take(&inbox), ["1", "-5", "2", "-4"]);
        assert!(take(&inbox).is_empty());
    }

    #[test]
    fn the_window_may_be_overdrawn_by_one_message() {
        let (inbox, _answered) = inbox(150);
        inbox.deliver(run(1, 1)).expect("fits");
        inbox.deliver(run(2, 1)).expect("overdraws");
        inbox.deliver(run(3, 1)).expect_err("too much");
        // Credit returns only when the application has read the messages.
        take(&inbox);
        inbox.deliver(run(3, 1)).expect_err("too much");
        assert_eq!(inbox.consume(1, 100), Some(Control::DeliverCredit { subscription: 1, bytes: 100 }));
        inbox.deliver(run(3, 1)).expect("fits");
        assert_eq!(inbox.consume(0, 100), None, "that link is gone");
    }

    #[test]
    fn credit_returns_when_there_is_nothing_left_to_take() {
        let (inbox, _answered) = inbox(1 << 20);
        let mut items = VecDeque::new();
        let mut take = |taken: u64| {
            assert_eq!(inbox.consume(1, taken), None, "no credit is due below half a window");
            inbox.take(&mut items, &mut Context::from_waker(Waker::noop()))
        };
        for _ in 0..400 {
            inbox.state.lock().window.receive(100).expect("fits");
        }
        assert_eq!(take(IDLE_CREDIT_BYTES - 1), InboxPoll::Nothing(None));
        let credit = Control::DeliverCredit { subscription: 1, bytes: IDLE_CREDIT_BYTES };
        assert_eq!(take(1), InboxPoll::Nothing(Some((1, credit))));
        assert_eq!(take(1), InboxPoll::Nothing(None));
    }

    #[test]
    fn phases_follow_the_answers_of_the_node() {
        let (inbox, mut answered) = inbox(1_000);
        assert_eq!(inbox.begin_link(LinkWindow { link: 2, max_overdraw: 0, node: None }), Phase::Asked);
        assert_eq!(inbox.confirm(), Phase::Asked);
        assert_eq!(answered.try_recv(), Ok(Ok(())));
        assert_eq!(inbox.begin_link(LinkWindow { link: 3, max_overdraw: 0, node: None }), Phase::Resuming);
        assert_eq!(inbox.confirm(), Phase::Resuming);
        assert_eq!(inbox.confirm(), Phase::Active);
        assert_eq!(inbox.end(SubscribeError::Closed), Phase::Active);
        assert_eq!(take(&inbox), ["resumed"]);
        assert_eq!(inbox.begin_link(LinkWindow { link: 4, max_overdraw: 0, node: None }), Phase::Ended);
        assert_eq!(inbox.ended(), Some(SubscribeError::Closed));
        let end = inbox.take(&mut VecDeque::new(), &mut Context::from_waker(Waker::noop()));
        assert_eq!(end, InboxPoll::Ended);
        assert!(!inbox.deliver(run(1, 4)).expect("is ignored"));
    }

    #[test]
    fn the_resume_position_is_sent_only_to_the_same_node() {
        let (inbox, _answered) = inbox(1_000);
        let mut link = 1;
        let mut ask = |node: Option<u8>| {
            link += 1;
            let node = node.map(|node| PeerId::from_public_key([node; 32]));
            inbox.begin_link(LinkWindow { link, max_overdraw: 0, node });
            match inbox.request() {
                Control::Resume { position, .. } => Some(position),
                _ => None,
            }
        };
        assert_eq!(ask(Some(1)), None, "node 1 has not confirmed the subscription yet");
        inbox.confirm();
        inbox.deliver(run(1, 2)).expect("fits");
        inbox.lag(4);
        assert_eq!(ask(Some(1)), Some(5));
        assert_eq!(ask(Some(1)), Some(5), "the answer was lost with the link");
        inbox.confirm();
        inbox.deliver(run(2, 4)).expect("fits");
        assert_eq!(ask(Some(1)), Some(6));
        assert_eq!(ask(Some(2)), None);
        assert_eq!(ask(None), None);
        assert_eq!(ask(Some(1)), None, "the client has used another node since");
        assert_eq!(ask(Some(1)), None, "node 1 has still not confirmed the subscription");
    }

    #[test]
    fn runs_from_earlier_links_are_limited_to_one_window() {
        let (inbox, _answered) = inbox(200);
        inbox.confirm();
        for link in 1..=3 {
            inbox.begin_link(LinkWindow { link, max_overdraw: 100, node: None });
            inbox.confirm();
            inbox.deliver(run(link * 10, link)).expect("fits");
            inbox.deliver(run(link * 10 + 1, link)).expect("fits");
        }
        assert_eq!(take(&inbox), ["-2", "resumed", "20", "21", "resumed", "30", "31"]);
    }
}
