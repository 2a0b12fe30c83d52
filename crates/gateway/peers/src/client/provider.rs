use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use sinew_connection::{CallQueue, Liveness, Wrote};
use sinew_link::{LinkReader, Signs};
use sinew_wire::round_trip::patience;
use tokio::sync::Notify;
use tokio::time::{Interval, MissedTickBehavior, interval};

/// How often a provider with open calls is checked.
const TICK: Duration = Duration::from_millis(50);

/// After this much silence it is pinged, and its port is probed.
const QUIET: Duration = Duration::from_millis(400);

/// Checks a client while it has calls to answer, because callers need to fail over within milliseconds.
///
/// A provider that has been idle is pinged before it gets a call that this node could not repeat. That costs one round
/// trip, and if the provider is dead, the call was certainly not executed. Clients without open calls are not checked.
pub(crate) struct ProviderCheck {
    trigger: Arc<Trigger>,
    calls: Arc<CallQueue>,
    ticks: Interval,
    liveness: Liveness,
    /// `None` until the client serves a procedure.
    signs: Option<Signs>,
    /// The total of `signs` at the last check that waited for an answer.
    last_signs: u64,
    /// A probe found the port closed.
    closed: bool,
    /// When the unanswered ping was sent.
    pinged: Option<Instant>,
    /// [`TICK`] has passed since the last check.
    ticked: bool,
    /// The silence after which the provider gets no new calls.
    limit: Duration,
    /// The unanswered ping has been reported as timed out.
    is_silent: bool,
}

/// Lets the connection's writer start the checks. It wakes the session for the first call only: a wake-up per call
/// would compete with the provider for a core.
#[derive(Debug, Default)]
pub(crate) struct Trigger {
    /// The client serves a procedure.
    serves: AtomicBool,
    is_active: AtomicBool,
    /// A call is held back until the client answers a ping.
    is_waiting: AtomicBool,
    wake: Notify,
}

impl Trigger {
    /// Takes a report of the connection's writer.
    pub(crate) fn note(&self, wrote: Wrote) {
        match wrote {
            Wrote::Begun | Wrote::Sent { calls: 0, .. } => {}
            Wrote::Sent { .. } => {
                if self.serves.load(Ordering::Acquire) && !self.is_active.swap(true, Ordering::AcqRel) {
                    self.wake.notify_one();
                }
            }
            Wrote::Held => {
                self.is_waiting.store(true, Ordering::Release);
                self.is_active.store(true, Ordering::Release);
                self.wake.notify_one();
            }
        }
    }
}

/// The result of a check.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Nothing to do.
    Fine,
    /// Send a ping.
    Ping,
    /// The ping has timed out. Reported once for each ping.
    Silent,
    /// Its port is closed, after this much silence.
    Dead(Duration),
}

impl ProviderCheck {
    pub(crate) fn new(trigger: Arc<Trigger>, calls: Arc<CallQueue>, limit: Duration) -> Self {
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            trigger,
            calls,
            ticks,
            liveness: Liveness::default(),
            signs: None,
            last_signs: 0,
            closed: false,
            pinged: None,
            ticked: false,
            limit,
            is_silent: false,
        }
    }

    /// Call this when the client has just announced a procedure.
    pub(crate) fn serves(&mut self, reader: &LinkReader) {
        self.begin();
        self.signs = Some(reader.signs());
        self.liveness.enable_probe(reader, Some(&self.calls));
    }

    /// Starts the checks at once, because a call may have been sent already.
    fn begin(&mut self) {
        if !self.trigger.serves.swap(true, Ordering::AcqRel) {
            self.trigger.is_active.store(true, Ordering::Release);
            self.trigger.wake.notify_one();
            self.ticks.reset();
        }
    }

    pub(crate) fn received(&mut self, now: Instant) {
        self.liveness.received(now);
    }

    /// Waits until [`ProviderCheck::check`] is due. Cancel safe.
    pub(crate) async fn due(&mut self) {
        if !self.trigger.is_active.load(Ordering::Acquire) {
            self.trigger.wake.notified().await;
            return self.ticks.reset();
        }
        tokio::select! {
            () = self.trigger.wake.notified() => {}
            _ = self.ticks.tick() => self.ticked = true,
            () = self.liveness.port_closed() => self.closed = true,
        }
    }

    /// `open` counts the calls that the client has to answer. `heard` is when its last frame arrived.
    pub(crate) fn check(&mut self, open: impl Fn() -> usize, heard: Instant, now: Instant) -> Verdict {
        let silence = now.saturating_duration_since(heard);
        let (closed, ticked) = (std::mem::take(&mut self.closed), std::mem::take(&mut self.ticked));
        let waiting = self.trigger.is_waiting.swap(false, Ordering::AcqRel) && self.calls.is_held();
        // Any frame after the ping counts as its answer.
        self.pinged = self.pinged.filter(|pinged| *pinged >= heard);
        if !(waiting || self.has_calls(open, ticked)) || (silence < QUIET && !waiting && self.pinged.is_none()) {
            self.pinged = None;
            self.liveness.reset();
            return Verdict::Fine;
        }
        let (signs, round_trip) =
            self.signs.as_ref().map(|signs| (signs.total(), signs.round_trip())).unwrap_or_default();
        let has_stirred = std::mem::replace(&mut self.last_signs, signs) != signs;
        if self.pinged.is_none() {
            self.pinged = Some(now);
            self.is_silent = false;
            self.liveness.reset();
            self.liveness.pinged(now);
            self.liveness.set_probing(true);
            return Verdict::Ping;
        }
        if has_stirred && !closed {
            // On a slow link the ping or its answer waits behind a large frame.
            self.liveness.reset();
            self.liveness.pinged(now);
            self.liveness.set_probing(true);
        }
        let waited = self.liveness.unanswered(now).unwrap_or_default();
        if closed {
            Verdict::Dead(silence)
        } else if !self.is_silent && waited >= patience(self.limit.saturating_sub(QUIET), round_trip) {
            self.is_silent = true;
            Verdict::Silent
        } else {
            Verdict::Fine
        }
    }

    fn has_calls(&self, open: impl Fn() -> usize, ticked: bool) -> bool {
        if open() > 0 {
            return true;
        }
        if !ticked {
            // Stay active until the next tick. Otherwise each reply to a client that also makes calls would cause a
            // wake-up.
            return false;
        }
        // Clear the flag and then count again, so that a call sent in between is not missed.
        self.trigger.is_active.store(false, Ordering::Release);
        if open() == 0 {
            return false;
        }
        self.trigger.is_active.store(true, Ordering::Release);
        true
    }
}

#[cfg(test)]
mod tests {
    use sinew_connection::Body;
    use sinew_wire::call::{Flags, Request, Strategy};
    use sinew_wire::{Headers, PeerId};

    use super::*;

    const LIMIT: Duration = Duration::from_secs(2);

    fn after(start: Instant, ms: u64) -> Instant {
        start + Duration::from_millis(ms)
    }

    #[tokio::test]
    async fn a_silent_provider_is_pinged_and_then_reported_once() {
        let mut provider = ProviderCheck::new(Arc::default(), CallQueue::new(1), LIMIT);
        let start = Instant::now();
        let mut check = |open: usize, heard, now| provider.check(|| open, after(start, heard), after(start, now));
        assert_eq!(check(1, 0, 399), Verdict::Fine);
        assert_eq!(check(1, 0, 400), Verdict::Ping);
        assert!((450..2_000).step_by(50).all(|now| check(1, 0, now) == Verdict::Fine));
        // Any frame from the client shows that it is alive.
        assert_eq!(check(1, 1_999, 2_100), Verdict::Fine);
        assert_eq!(check(1, 1_999, 2_400), Verdict::Ping);
        assert_eq!(check(0, 1_999, 9_000), Verdict::Fine, "nobody waits for it");
        assert_eq!(check(1, 1_999, 9_000), Verdict::Ping, "and this is another time");
        assert!((9_050..10_600).step_by(50).all(|now| check(1, 1_999, now) == Verdict::Fine));
        assert_eq!(check(1, 1_999, 10_600), Verdict::Silent);
        assert_eq!(check(1, 1_999, 10_650), Verdict::Fine);
    }

    #[tokio::test]
    async fn a_node_that_was_stopped_does_not_blame_its_clients() {
        let mut provider = ProviderCheck::new(Arc::default(), CallQueue::new(1), LIMIT);
        let start = Instant::now();
        let mut check = |now| provider.check(|| 1, start, after(start, now));
        assert_eq!(check(400), Verdict::Ping);
        // The node resumes after 20 s. The pong may have arrived and still be unread.
        assert_eq!(check(20_400), Verdict::Fine);
    }

    #[tokio::test]
    async fn a_provider_is_not_checked_until_a_call_is_sent_to_it() {
        let trigger = Arc::new(Trigger::default());
        let mut provider = ProviderCheck::new(Arc::clone(&trigger), CallQueue::new(1), LIMIT);
        let now = Instant::now();
        let quiet = tokio::time::timeout(Duration::from_millis(1), provider.due()).await;
        assert!(quiet.is_err());
        trigger.note(Wrote::Sent { bytes: 1, calls: 1 });
        assert!(!trigger.is_active.load(Ordering::Acquire), "it serves nothing: that was an answer");

        // A call may have been sent before the session noticed that the client is a provider.
        provider.begin();
        provider.due().await;
        assert_eq!(provider.check(|| 0, now, now), Verdict::Fine);
        assert!(trigger.is_active.load(Ordering::Acquire), "until the next tick");
        provider.due().await;
        assert_eq!(provider.check(|| 0, now, now), Verdict::Fine);
        assert!(!trigger.is_active.load(Ordering::Acquire));
        trigger.note(Wrote::Sent { bytes: 1, calls: 0 });
        assert!(!trigger.is_active.load(Ordering::Acquire));
        for open in [1, 1, 0] {
            trigger.note(Wrote::Sent { bytes: 1, calls: 1 });
            provider.due().await;
            assert_eq!(provider.check(|| open, now, now), Verdict::Fine);
        }
        assert!(!trigger.is_active.load(Ordering::Acquire));
    }

    #[tokio::test]
    async fn replies_to_a_provider_do_not_each_trigger_a_check() {
        let trigger = Arc::new(Trigger::default());
        let mut provider = ProviderCheck::new(Arc::clone(&trigger), CallQueue::new(1), LIMIT);
        let now = Instant::now();
        provider.begin();
        let mut checks = 0;
        for _ in 0..1_000 {
            trigger.note(Wrote::Sent { bytes: 1, calls: 1 });
            loop {
                tokio::select! {
                    biased;
                    () = provider.due() => assert_eq!(provider.check(|| 0, now, now), Verdict::Fine),
                    () = std::future::ready(()) => break,
                }
                checks += 1;
            }
        }
        let ticks = now.elapsed().div_duration_f64(TICK) as u32 + 1;
        assert!(checks <= 2 * ticks, "{checks} looks in {ticks} ticks");
    }

    #[tokio::test]
    async fn a_call_to_an_idle_provider_waits_until_it_answers_a_ping() {
        let (trigger, calls) = (Arc::new(Trigger::default()), CallQueue::new(1 << 10));
        let mut provider = ProviderCheck::new(Arc::clone(&trigger), Arc::clone(&calls), LIMIT);
        provider.liveness.guard(&calls, Duration::ZERO);
        let heard = Instant::now();
        tokio::time::sleep(Duration::from_millis(1)).await;
        let request = Request {
            call: 1,
            flags: Flags::default(),
            strategy: Strategy::default(),
            hides_failures: false,
            inquiry: None,
            priority: 0,
            target: 0,
            caller: PeerId::from_public_key([0; 32]),
            deadline_ms: 0,
            window: 0,
            answers: 0,
            name: "work",
            key: &[],
            headers: Headers::default(),
            body: &[],
        };
        calls.send_request(&request, Body::Lent(&[])).expect("has room");
        assert_eq!(calls.collect(&mut Vec::new(), 1), 0);
        trigger.note(Wrote::Held);
        provider.due().await;
        let now = Instant::now();
        assert_eq!(provider.check(|| 1, heard, now), Verdict::Ping);
        assert_eq!(provider.check(|| 1, heard, now), Verdict::Fine);
        provider.received(now + Duration::from_secs(60));
        assert_eq!(provider.check(|| 1, now + Duration::from_millis(1), now + Duration::from_millis(2)), Verdict::Fine);
        assert!(calls.collect(&mut Vec::new(), 1) > 0);
    }
}
