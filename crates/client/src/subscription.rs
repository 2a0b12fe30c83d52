use std::collections::VecDeque;
use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

use futures::Stream;
use sinew_topic::Pattern;
use sinew_wire::{Control, Policy};

use crate::client::Client;
use crate::clock::deadline_in;
use crate::error::messages::SubscribeError;
use crate::events::ConnectionEvent;
use crate::inbox::{Inbox, InboxPoll, Membership};
use crate::received::{InboxItem, Message, Run, RunData};
use crate::standing::Phase;
use crate::state::{LinkPhase, Shared};

/// The most bytes that `stop` fetches from the node: twice a subscription's default queue limit.
const MAX_STOP_BYTES: u64 = 8 << 20;

/// `stop` assumes that the node's queue is empty once a fetch returns less than this and less than half a window.
const BACKLOG_BYTES: u64 = 16 << 10;

/// An item of a [`Subscription`].
///
/// Gaps appear in the stream where the messages are missing, so that they are hard to overlook.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Event {
    /// A message.
    Message(Message),
    /// This many messages were dropped at this point, usually by the subscription's policy because the application was
    /// too slow. With [`Policy::DropNewest`](crate::Policy::DropNewest), older messages may still follow.
    Lagged(u64),
    /// The subscription was restored after a reconnect. Messages published in between are missing. An [`Event::Lagged`]
    /// with their number follows only if the link had gone silent (a stopped process or a network cut) and the client
    /// returned to the same node within 10 minutes.
    ///
    /// It also marks a gap of unknown size without a reconnect: another node has published while it could not know of
    /// this subscription, the client's node was suspended or declared down, a publisher's node has stopped with messages
    /// left, or the link of a leaf realm has started anew.
    Resumed,
}

/// Like [`Event`], but with a whole run at a time. Returned by [`Subscription::next_run`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum RunEvent {
    /// Messages that arrived together.
    Run(Run),
    /// As [`Event::Lagged`].
    Lagged(u64),
    /// As [`Event::Resumed`].
    Resumed,
}

/// A [`Stream`] of [`Event`]s with the messages whose topics match a pattern.
///
/// After a reconnect the stream continues with [`Event::Resumed`]. It ends when the client is closed or gives up, or
/// when the node ends the subscription. [`Subscription::end_reason`] says why.
///
/// An unread subscription buffers one [window](crate::SubscriptionBuilder::window) in this process. Further messages
/// queue at the node, under the subscription's policy. [`Policy::Latest`] applies in this process too. A subscription keeps the client connected.
///
/// Dropping it unsubscribes, and the unread messages of a [queue group](crate::SubscriptionBuilder::queue_group) member
/// go to the other members. [`Client::close`] hands them over too. If the group has no other member, they can still be
/// read after the close.
pub struct Subscription {
    pub(crate) inbox: Arc<Inbox>,
    client: Client,
    /// Items moved out of the inbox in bulk, so that its lock is taken once per batch.
    local: VecDeque<InboxItem>,
    current: Option<Run>,
    ended: bool,
    /// How many unread runs `stop` has confirmed already. They are the first ones in `current` and `local`.
    confirmed: usize,
    /// The bytes of `current` whose credit has returned ahead of the rest.
    credited: usize,
}

impl Subscription {
    pub(crate) const fn new(client: Client, inbox: Arc<Inbox>) -> Self {
        Self { inbox, client, local: VecDeque::new(), current: None, ended: false, confirmed: 0, credited: 0 }
    }

    /// The pattern that was subscribed to.
    pub fn pattern(&self) -> &Pattern {
        &self.inbox.options.pattern
    }

    /// The next event; `None` when the subscription has ended.
    ///
    /// A message of level acked is confirmed when the last message of its run is returned. Cancel safe.
    pub async fn next(&mut self) -> Option<Event> {
        poll_fn(|cx| self.poll_unread(cx, Self::poll_event)).await
    }

    /// The next run of messages, or the rest of the one that [`Subscription::next`] has begun; `None` when the
    /// subscription has ended.
    ///
    /// At millions of messages per second this is cheaper than `next`. A run is confirmed when it is returned. Cancel
    /// safe.
    pub async fn next_run(&mut self) -> Option<RunEvent> {
        poll_fn(|cx| self.poll_unread(cx, Self::poll_run)).await
    }

    /// Unsubscribes gracefully: the stream yields the messages received so far, and then ends. The client stays open.
    ///
    /// ```no_run
    /// # async fn example(mut jobs: sinew_client::Subscription) -> Result<(), sinew_client::Error> {
    /// jobs.stop().await?;
    /// while let Some(event) = jobs.next().await {
    ///     println!("{event:?}");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// It first fetches the messages still queued at the node, up to about 8 MiB and within
    /// [`Builder::close_timeout`](crate::Builder::close_timeout). The node drops and counts any rest. A queue group
    /// member fetches nothing: the node hands its queue to the other members, or drops it if there are none. The stream
    /// then ends with [`Event::Lagged`].
    ///
    /// All received messages count as delivered from now on, so read the stream to its end. Cancel safe: no message is
    /// lost, but the subscription may still be active.
    ///
    /// # Errors
    /// The subscription had ended for another reason. Its remaining messages can still be read.
    #[doc(alias = "drain", alias = "unsubscribe")]
    pub async fn stop(&mut self) -> Result<(), SubscribeError> {
        if self.end_reason().is_none() {
            let shared = Arc::clone(self.client.shared());
            let until = deadline_in(shared.config.close_timeout);
            let _timed_out = shared.clock.timeout_at(until, self.fetch_backlog()).await;
            self.confirm_received();
            // Runs in transit are still accepted until this is dropped. A member of a queue group keeps them only if
            // the node has no other member to give them to.
            let _stopping = Stopping(self);
            match self.inbox.is_member() {
                true => shared.stop_member(&self.inbox),
                false => shared.unsubscribe(&self.inbox),
            }
            let _timed_out = shared.clock.timeout_at(until, shared.round_trip()).await;
        }
        self.end_reason().filter(|reason| *reason != SubscribeError::Stopped).map_or(Ok(()), Err)
    }

    /// Returns credit for unread runs until the node has sent its whole queue.
    async fn fetch_backlog(&mut self) {
        let mut fetched = 0;
        while fetched < MAX_STOP_BYTES {
            // Two round trips, because the node may write the first pong ahead of runs that are ready to send.
            self.shared().round_trip().await;
            self.shared().round_trip().await;
            if self.inbox.is_member() {
                return;
            }
            let bytes = self.confirm_received();
            if bytes == 0 || (fetched > 0 && bytes < BACKLOG_BYTES.min(self.inbox.options.window / 2)) {
                return;
            }
            fetched += bytes;
        }
    }

    /// Empties the inbox, and confirms all unread runs as if they had been read. Returns the newly confirmed bytes.
    fn confirm_received(&mut self) -> u64 {
        self.inbox.take_all(&mut self.local);
        let queued =
            self.local.iter().filter_map(|item| if let InboxItem::Run(data) = item { Some(data) } else { None });
        let (mut bytes, mut credited) = (0, std::mem::take(&mut self.credited));
        for data in self.current.iter().map(|run| &run.data).chain(queued).skip(self.confirmed) {
            self.confirm(data, std::mem::take(&mut credited));
            self.confirmed += 1;
            bytes += data.entries.len() as u64;
        }
        self.shared().settle_latest(&self.inbox);
        // The node may have granted a smaller window than requested, so return even a small remainder.
        self.shared().with(|state| self.inbox.flush_credit().map(|credit| state.send_if_up(&credit)));
        bytes
    }

    /// Why the subscription has ended; `None` while it has not.
    pub fn end_reason(&self) -> Option<SubscribeError> {
        self.inbox.ended()
    }

    pub(crate) fn shared(&self) -> &Shared {
        self.client.shared()
    }

    /// Runs `poll`, unless the unread messages are with the other members of a queue group.
    #[inline]
    fn poll_unread<T>(
        &mut self,
        cx: &mut Context<'_>,
        poll: impl FnOnce(&mut Self, &mut Context<'_>) -> Poll<Option<T>>,
    ) -> Poll<Option<T>> {
        if !self.inbox.is_member() {
            return poll(self, cx);
        }

        // The client may be closed on another thread, which must know exactly how much was read.
        let inbox = Arc::clone(&self.inbox);
        let mut membership = inbox.membership.lock();
        match *membership {
            Membership::Reading { .. } => {
                let polled = poll(self, cx);
                let (link, offset) = self.uncredited().unwrap_or_default();
                *membership = Membership::Reading { link, offset };
                polled
            }
            Membership::Leaving | Membership::Stopping => {
                ready!(inbox.poll_ended(cx));
                poll(self, cx)
            }
            Membership::HandedOver => {
                ready!(inbox.poll_ended(cx));
                Poll::Ready(None)
            }
        }
    }

    fn poll_event(&mut self, cx: &mut Context<'_>) -> Poll<Option<Event>> {
        if self.current.is_none() {
            match ready!(self.poll_item(cx)) {
                Some(InboxItem::Run(data)) => self.current = Some(Run::new(data)),
                Some(InboxItem::Lagged(missed)) => return Poll::Ready(Some(Event::Lagged(missed))),
                Some(InboxItem::Resumed) => return Poll::Ready(Some(Event::Resumed)),
                None => return Poll::Ready(None),
            }
        }
        if let Some(run) = self.current.take_if(|run| run.data.is_expired()) {
            return Poll::Ready(Some(Event::Lagged(self.drop_expired(run))));
        }

        let message = self.current.as_mut().and_then(Run::take_next);
        if let Some(run) = self.current.take_if(|run| run.is_empty() || message.is_none()) {
            self.taken(&run);
        }
        self.note_reading();
        Poll::Ready(message.map(Event::Message))
    }

    fn poll_run(&mut self, cx: &mut Context<'_>) -> Poll<Option<RunEvent>> {
        let mut run = match self.current.take() {
            Some(rest) => rest,
            None => match ready!(self.poll_item(cx)) {
                Some(InboxItem::Run(data)) => Run::new(data),
                Some(InboxItem::Lagged(missed)) => return Poll::Ready(Some(RunEvent::Lagged(missed))),
                Some(InboxItem::Resumed) => return Poll::Ready(Some(RunEvent::Resumed)),
                None => return Poll::Ready(None),
            },
        };
        if run.data.is_expired() {
            return Poll::Ready(Some(RunEvent::Lagged(self.drop_expired(run))));
        }

        if let Some(front) = run.split_topic() {
            self.current = Some(run);
            self.note_reading();
            return Poll::Ready(Some(RunEvent::Run(front)));
        }

        self.taken(&run);
        self.note_reading();
        Poll::Ready(Some(RunEvent::Run(run)))
    }

    /// A slow reader may need minutes for half a window, or for one run. Without earlier credit, the node would take it
    /// for stopped, and the publishers would see no progress.
    #[inline]
    fn note_reading(&mut self) {
        if self.inbox.options.policy == Policy::Block && (self.current.is_some() || !self.local.is_empty()) {
            if self.inbox.note_reading() {
                self.credit_unfinished_run();
            }
            self.shared().return_credit_soon();
        }
    }

    /// The link of the unfinished run, and the bytes that were read from it and have not been credited.
    fn uncredited(&self) -> Option<(u64, u64)> {
        self.current.as_ref().map(|run| (run.data.link, (run.offset - self.credited) as u64))
    }

    #[cold]
    fn credit_unfinished_run(&mut self) {
        let Some((link, bytes)) = self.uncredited().filter(|_| self.confirmed == 0) else { return };
        self.credited += bytes as usize;
        if let Some(credit) = self.inbox.consume(link, bytes) {
            self.shared().urgent(link, &credit);
        }
    }

    fn poll_item(&mut self, cx: &mut Context<'_>) -> Poll<Option<InboxItem>> {
        loop {
            if let Some(item) = self.local.pop_front() {
                return Poll::Ready(Some(item));
            }
            if self.ended {
                return Poll::Ready(None);
            }
            // A stream that is always ready must not starve other tasks.
            let progress = ready!(tokio::task::coop::poll_proceed(cx));
            let polled = self.inbox.take(&mut self.local, cx);
            self.shared().settle_latest(&self.inbox);
            match polled {
                InboxPoll::Items => progress.made_progress(),
                InboxPoll::Nothing(credit) => {
                    if let Some((link, credit)) = credit {
                        self.client.shared().urgent(link, &credit);
                    }
                    return Poll::Pending;
                }
                InboxPoll::Ended => self.ended = true,
            }
        }
    }

    /// Drops the rest of an expired run, and tells the node. Returns the number of messages.
    ///
    /// The expired runs that follow go with it, so that a dropout becomes one gap and not thousands.
    #[cold]
    fn drop_expired(&mut self, first: Run) -> u64 {
        let RunData { link, ack: token, .. } = *first.data;
        let mut messages = first.len() as u32;
        let mut runs = vec![first.data];

        while let Some(InboxItem::Run(next)) = self.local.front()
            && (next.link, next.ack) == (link, token)
            && next.is_expired()
        {
            messages = messages.saturating_add(next.messages);
            runs.push(Arc::clone(next));
            self.local.pop_front();
        }

        // This settles the token, so the node ignores the confirmation that follows.
        self.shared().urgent(link, &Control::Expired { token, messages });
        runs.into_iter().for_each(|data| self.taken(&Run::new(data)));
        messages.into()
    }

    /// Confirms a run that the application has read, and returns its credit.
    fn taken(&mut self, run: &Run) {
        if self.confirmed > 0 {
            self.confirmed -= 1;
        } else {
            let credited = std::mem::take(&mut self.credited);
            self.confirm(&run.data, credited);
        }
    }

    fn confirm(&self, data: &RunData, credited: usize) {
        let shared = self.client.shared();
        if data.ack != 0 {
            shared.urgent(data.link, &Control::DeliverAck { token: data.ack });
        }
        if let Some(credit) = self.inbox.consume(data.link, (data.entries.len() - credited) as u64) {
            shared.urgent(data.link, &credit);
        } else if self.inbox.is_member() {
            shared.return_credit_soon();
        }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.credit_unfinished_run();
        self.shared().unsubscribe(&self.inbox);
        self.shared().count_if_resuming(self.inbox.abandon(SubscribeError::Closed));
    }
}

/// Ends a subscription's stream on drop, so that it ends even if `stop` is cancelled.
struct Stopping<'a>(&'a Subscription);

impl Drop for Stopping<'_> {
    fn drop(&mut self) {
        let (shared, inbox) = (self.0.shared(), &self.0.inbox);
        shared.unsubscribe(inbox);

        // Without the node's answer, another member may have got the runs in transit.
        shared.count_if_resuming(inbox.finish_stopping(true).unwrap_or_else(|| inbox.end(SubscribeError::Stopped)));
    }
}

impl Stream for Subscription {
    type Item = Event;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Event>> {
        self.get_mut().poll_unread(cx, Self::poll_event)
    }
}

impl fmt::Debug for Subscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription").field("pattern", &self.pattern().as_str()).finish_non_exhaustive()
    }
}

impl Shared {
    fn unsubscribe(&self, inbox: &Inbox) {
        self.with(|state| {
            if state.inboxes.remove(&inbox.number).is_some() && state.phase == LinkPhase::Up {
                // The node gives all uncredited messages to the other members of the queue group.
                if inbox.is_member()
                    && let Some(credit) = inbox.flush_credit()
                {
                    state.batch.control(&credit);
                }
                state.batch.control(&Control::Unsubscribe { subscription: inbox.number });
            }
        });
    }

    /// With the policy `latest`, returns the credit that is due, and tells the node of replaced messages.
    #[inline]
    pub(crate) fn settle_latest(&self, inbox: &Inbox) {
        if inbox.options.policy != Policy::Latest {
            return;
        }

        let Some((link, frames)) = inbox.take_dues() else { return };
        let is_understood = self.state.lock().reports_replaced;
        for frame in frames {
            match frame {
                Control::Replaced { token: 0, .. } if !is_understood => continue,
                // A publisher waits for this token, and a node of release 0.2.0 knows only this way to drop it.
                Control::Replaced { token, messages } if !is_understood => {
                    self.urgent(link, &Control::Expired { token, messages })
                }
                frame => self.urgent(link, &frame),
            };
        }
    }

    fn count_if_resuming(&self, was: Phase) {
        if was == Phase::Resuming {
            self.count_resubscription();
        }
    }

    /// Makes the next tick return [`Inbox::credit_at_tick`], however little, so that the node soon knows which messages
    /// were read.
    fn return_credit_soon(&self) {
        if self.credit_due.load(Ordering::Relaxed) || self.credit_due.swap(true, Ordering::Relaxed) {
            return;
        }
        self.start_ticking(&mut self.state.lock());
    }

    pub(crate) fn count_resubscription(&self) {
        let subscriptions = {
            let mut state = self.state.lock();
            state.resubscribing = state.resubscribing.saturating_sub(1);
            (state.resubscribing == 0).then_some(state.resubscribed)
        };
        if let Some(subscriptions) = subscriptions {
            self.emit(ConnectionEvent::Resubscribed { subscriptions });
        }
    }
}
