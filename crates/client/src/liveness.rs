//! Notices that the node of a link is dead, or stopped.
//!
//! A node that answers costs nothing: the writer compares what has come from it 250 ms after a write, and only when that is
//! nothing at all, or when the link was idle for seconds, the node is asked. What a node is asked it answers at once, whatever
//! else it has to do; a [`Ping`](sinew_wire::Control::Ping) it answers in its turn, behind publishes that are held back.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::{Duration, Instant};

use sinew_core::Unanswered;
use sinew_link::{LinkReader, Probe, Signs};
use tokio::sync::Notify;
use tokio::time::{Sleep, sleep_until};

/// How long after a write something must have come, and how often it is looked while the node has not answered.
const LOOK: Duration = Duration::from_millis(250);

/// What reader and writer of a link tell each other.
#[derive(Debug, Default)]
pub(crate) struct Pulse {
    /// Something was written since the reader has looked last.
    pub(crate) wrote: AtomicBool,
    /// Nothing was written for a while: memory kept for more may go.
    pub(crate) idle: AtomicBool,
    /// Something was written, and nothing has come since.
    unanswered: Notify,
}

/// Counts that change with each sign of life of a peer.
type Seen = (u64, u64, u64);

fn seen(signs: &Signs) -> Seen {
    (signs.bytes(), signs.received().unwrap_or(0), signs.made_room())
}

/// The writer's part: after each write, looks whether anything comes back.
pub(crate) struct Echo {
    signs: Signs,
    pulse: Arc<Pulse>,
    timer: Pin<Box<Sleep>>,
    /// What had been seen of the node at the write that the timer runs for.
    before: Option<Seen>,
    /// There was another write since.
    more: bool,
}

impl Echo {
    pub(crate) fn new(signs: Signs, pulse: Arc<Pulse>) -> Self {
        Self { signs, pulse, timer: Box::pin(tokio::time::sleep(LOOK)), before: None, more: false }
    }

    /// Something is going to be written.
    pub(crate) fn write(&mut self) {
        self.pulse.wrote.store(true, Ordering::Relaxed);
        if self.before.is_some() {
            self.more = true;
        } else {
            self.start();
        }
    }

    fn start(&mut self) {
        self.before = Some(seen(&self.signs));
        self.more = false;
        self.timer.as_mut().reset(tokio::time::Instant::now() + LOOK);
    }

    /// Does something, and tells the reader meanwhile when a write stays unanswered.
    pub(crate) async fn during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        std::future::poll_fn(|cx| {
            if let Poll::Ready(done) = work.as_mut().poll(cx) {
                return Poll::Ready(done);
            }
            while let Some(before) = self.before
                && self.timer.as_mut().poll(cx).is_ready()
            {
                self.before = None;
                if before == seen(&self.signs) {
                    self.pulse.unanswered.notify_one();
                } else if self.more {
                    self.start();
                }
            }
            Poll::Pending
        })
        .await
    }
}

/// What [`Liveness::due`] has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sign {
    /// Nothing came after a write: the node is to be asked, see [`Liveness::ask`].
    Unanswered,
    /// The node was asked, and has said nothing for so long.
    Silent(Duration),
    /// It is there.
    Alive,
    /// Its host says that nobody listens there any more.
    Gone,
}

/// The reader's part: knows whether the node was asked, and since when it has not answered.
#[derive(Debug)]
pub(crate) struct Liveness {
    signs: Signs,
    pulse: Arc<Pulse>,
    /// Finds out over QUIC that its process is dead; the system tells of the others.
    probe: Option<Probe>,
    question: Unanswered,
    /// What had been seen of the node when it was asked, until it answers.
    asked: Option<Seen>,
    next_look: Instant,
}

impl Liveness {
    /// The node has just said welcome.
    pub(crate) fn new(reader: &LinkReader, pulse: Arc<Pulse>) -> Self {
        let mut probe = reader.probe();
        if let (Some(probe), Some(rtt)) = (&mut probe, reader.rtt()) {
            probe.learn(rtt);
        }
        let (question, next_look) = (Unanswered::default(), Instant::now());
        Self { signs: reader.signs(), pulse, probe, question, asked: None, next_look }
    }

    /// Whether the node was asked and has not answered.
    pub(crate) const fn is_asked(&self) -> bool {
        self.asked.is_some()
    }

    /// The node is being asked. `silent`: it has left something unanswered already.
    pub(crate) fn ask(&mut self, silent: bool, now: Instant) {
        self.asked = Some(seen(&self.signs));
        self.question.ask(now);
        self.next_look = now + LOOK;
        if silent && let Some(probe) = &mut self.probe {
            probe.ask();
        }
    }

    /// The node has said something, whatever it was. Returns whether it was asked.
    pub(crate) fn heard(&mut self) -> bool {
        if self.asked.take().is_none() {
            return false;
        }
        self.question.heard();
        if let Some(probe) = &mut self.probe {
            probe.heard();
        }
        true
    }

    /// For how long the node has left its question unanswered.
    pub(crate) fn silence(&mut self, now: Instant) -> Duration {
        self.question.look(now).unwrap_or_default()
    }

    /// Bytes that have come over the link.
    pub(crate) fn bytes(&self) -> u64 {
        self.signs.bytes()
    }

    /// Waits until there is something to do, or to know. Cancel safe.
    pub(crate) async fn due(&mut self) -> Sign {
        let Some(asked) = self.asked else {
            self.pulse.unanswered.notified().await;
            return Sign::Unanswered;
        };
        let probe = self.probe.as_ref();
        let closed = async {
            match probe {
                Some(probe) => probe.closed().await,
                None => std::future::pending().await,
            }
        };
        let is_closed = tokio::select! {
            () = closed => true,
            () = sleep_until(self.next_look.into()) => false,
        };
        if seen(&self.signs) != asked {
            self.heard();
            return Sign::Alive;
        }
        if is_closed {
            return Sign::Gone;
        }
        let now = Instant::now();
        self.next_look = now + LOOK;
        if let Some(probe) = &mut self.probe {
            probe.ask();
        }
        Sign::Silent(self.silence(now))
    }
}
