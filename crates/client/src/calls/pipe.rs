use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;
use sinew_connection::Body;
use sinew_core::Overrun;
use sinew_wire::call::{AnsweredBy, DataFlags, INITIAL_WINDOW};
use tokio::sync::Notify;

use crate::calls::inflow::{Inflow, Taken};
use crate::calls::window::CallWindow;
use crate::clock::wait_for;

/// The state of an open call, shared by the session and the caller or handler. It ends once, with an `E`.
pub(crate) struct Pipe<E> {
    /// Number of the call on its link.
    pub(crate) call: u64,
    /// Number of the link.
    pub(crate) link: u64,
    /// Whether this side has opened the call.
    pub(crate) caller: bool,
    is_claimed: AtomicBool,
    /// Only for the caller of a stream.
    answered_by: OnceLock<Box<AnsweredBy>>,
    state: Mutex<PipeState<E>>,
    /// Wakes the tasks in [`Pipe::ended`].
    ended_signal: Notify,
}

struct PipeState<E> {
    inflow: Inflow,
    /// The peer has finished sending, but the call is still open.
    complete: bool,
    /// Bytes that may be sent.
    credit: u64,
    /// How often the node has asked for the argument again.
    round: u32,
    /// An item is partly sent.
    mid_item: bool,
    /// The provider has accepted an endless stream.
    accepted: bool,
    ended: bool,
    /// `None` again after [`Pipe::take_end`].
    end: Option<E>,
    wakers: Wakers,
}

/// The wakers of the tasks that wait on a pipe. At most one task waits in each role.
#[derive(Default)]
struct Wakers {
    /// Waits for parts, or the end.
    reader: Option<Waker>,
    /// Waits for credit, or the end.
    sender: Option<Waker>,
    /// Waits for the end.
    watcher: Option<Waker>,
}

/// The result of [`Pipe::poll_part`].
#[derive(Debug)]
pub(crate) enum NextPart {
    Part(Taken),
    /// See [`Inflow::is_overfull`].
    Overfull,
    /// No parts are left and the peer has finished sending. The call is still open.
    Complete,
    /// No parts are left and the call has ended. See [`Pipe::take_end`].
    Ended,
}

impl<E> Pipe<E> {
    /// `window` limits what the peer may send. This side may send `credit` bytes at first.
    pub(crate) fn new(call: u64, link: u64, caller: bool, window: CallWindow, credit: u32) -> Self {
        let state = PipeState {
            inflow: Inflow::new(window),
            complete: false,
            credit: credit.into(),
            round: 0,
            mid_item: false,
            accepted: false,
            ended: false,
            end: None,
            wakers: Wakers::default(),
        };
        Self {
            call,
            link,
            caller,
            is_claimed: AtomicBool::new(false),
            answered_by: OnceLock::new(),
            state: Mutex::new(state),
            ended_signal: Notify::new(),
        }
    }

    /// Decides between a handler that begins the call, and a pause that gives it back. Only the first gets `true`.
    pub(crate) fn claim(&self) -> bool {
        !self.is_claimed.swap(true, Ordering::Relaxed)
    }

    pub(crate) fn answered_by(&self) -> Option<&AnsweredBy> {
        self.answered_by.get().map(Box::as_ref)
    }

    pub(crate) fn set_answered_by(&self, instance: Option<AnsweredBy>) {
        if let Some(instance) = instance {
            self.answered_by.get_or_init(|| Box::new(instance));
        }
    }

    /// Queues a received part.
    pub(crate) fn receive(&self, body: Body<'_>, flags: DataFlags) -> Result<(), Overrun> {
        let mut state = self.state.lock();
        if state.ended || state.complete {
            return Ok(());
        }
        state.inflow.receive(body, flags)?;
        state.complete = flags.contains(DataFlags::END);
        let waker = state.wakers.reader.take();
        drop(state);
        wake(waker);
        Ok(())
    }

    /// Records that the provider has accepted an endless stream.
    pub(crate) fn accept(&self) {
        let mut state = self.state.lock();
        state.accepted = true;
        let waker = state.wakers.reader.take();
        drop(state);
        wake(waker);
    }

    /// Waits for the provider's first word, and returns whether it has accepted an endless stream.
    pub(crate) fn poll_accepted(&self, cx: &Context<'_>) -> Poll<bool> {
        let mut state = self.state.lock();
        if state.accepted || state.ended || !state.inflow.is_empty() {
            return Poll::Ready(state.accepted);
        }
        register(&mut state.wakers.reader, cx);
        Poll::Pending
    }

    /// Adds credit from the peer.
    pub(crate) fn grant(&self, bytes: u32) {
        let mut state = self.state.lock();
        state.credit = state.credit.saturating_add(bytes.into());
        let waker = state.wakers.sender.take();
        drop(state);
        wake(waker);
    }

    /// Begins a new round of sending with the initial credit, and returns its number.
    pub(crate) fn restart(&self) -> u32 {
        let mut state = self.state.lock();
        state.credit = INITIAL_WINDOW.into();
        state.round = state.round.wrapping_add(1);

        let round = state.round;
        let waker = state.wakers.sender.take();
        drop(state);
        wake(waker);
        round
    }

    /// Ends the call, unless it has ended already.
    pub(crate) fn end(&self, end: E) {
        let mut state = self.state.lock();
        if state.ended {
            return;
        }
        state.ended = true;
        state.end = Some(end);
        let Wakers { reader, sender, watcher } = std::mem::take(&mut state.wakers);
        drop(state);
        wake(reader);
        wake(sender);
        wake(watcher);
        self.ended_signal.notify_waiters();
    }

    /// Waits for the end. Any number of tasks may call this. Cancel safe.
    pub(crate) async fn ended(&self) {
        wait_for(&self.ended_signal, || self.has_ended().then_some(())).await;
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.state.lock().ended
    }

    /// Returns how the call ended, once.
    pub(crate) fn take_end(&self) -> Option<E> {
        self.state.lock().end.take()
    }

    pub(crate) fn poll_part(&self, cx: &Context<'_>) -> Poll<NextPart> {
        let mut state = self.state.lock();
        if state.inflow.is_overfull() {
            return Poll::Ready(NextPart::Overfull);
        }
        if let Some(taken) = state.inflow.take() {
            // Credit for a sender that has finished would only wake the nodes and that sender.
            let credit = taken.credit.filter(|_| !state.complete);
            return Poll::Ready(NextPart::Part(Taken { credit, ..taken }));
        }
        if state.ended || state.complete {
            // Returns the window's growth to the client's budget, even if the application keeps the call.
            state.inflow = Inflow::new(CallWindow::default());
            return Poll::Ready(if state.ended { NextPart::Ended } else { NextPart::Complete });
        }
        register(&mut state.wakers.reader, cx);
        Poll::Pending
    }

    /// Waits for credit, or for the end of the call or of this round.
    pub(crate) fn poll_credit(&self, cx: &Context<'_>, round: u32) -> Poll<()> {
        let mut state = self.state.lock();
        if state.credit > 0 || state.ended || state.round != round {
            return Poll::Ready(());
        }
        register(&mut state.wakers.sender, cx);
        Poll::Pending
    }

    /// Waits for the end.
    pub(crate) fn poll_ended(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.state.lock();
        if state.ended {
            return Poll::Ready(());
        }
        register(&mut state.wakers.watcher, cx);
        Poll::Pending
    }

    /// Takes credit for up to `wanted` bytes, which are to be sent now. `None` when the call or the round has ended.
    pub(crate) fn spend(&self, wanted: usize, round: u32) -> Option<usize> {
        let mut state = self.state.lock();
        if state.ended || state.round != round {
            return None;
        }
        let spent = state.credit.min(wanted as u64);
        state.credit -= spent;
        Some(spent as usize)
    }

    pub(crate) fn set_mid_item(&self, mid_item: bool) {
        self.state.lock().mid_item = mid_item;
    }

    pub(crate) fn is_mid_item(&self) -> bool {
        self.state.lock().mid_item
    }
}

fn wake(waker: Option<Waker>) {
    if let Some(waker) = waker {
        waker.wake();
    }
}

fn register(place: &mut Option<Waker>, cx: &Context<'_>) {
    match place {
        Some(waker) => waker.clone_from(cx.waker()),
        None => *place = Some(cx.waker().clone()),
    }
}

debug_fields!(Pipe<E>, call, link);
