use std::time::{Duration, Instant};

use sinew_wire::ProviderHealth;

use crate::choice::breaker::{Breaker, Verdict};
use crate::choice::cost::Cost;
use crate::choice::failures::Failures;
use crate::choice::latency::Latency;
use crate::choice::{BalanceConfig, Candidate, InstanceView, Outcome, Pick, Urgency};

/// The minimum share of an instance in slow start.
const LEAST_SHARE: f32 = 0.02;

/// Cost factor for an instance that reported overload, until its retry delay has passed.
const OVERLOAD_PENALTY: f32 = 16.0;

/// Upper bound on that delay.
const MAX_PENALTY_TIME: Duration = Duration::from_secs(5);

/// The shortest time for which the refusal of one call stands for similar calls.
const MIN_REFUSAL_TIME: Duration = Duration::from_millis(20);

/// Half-life of the load that an instance reported.
const LOAD_HALF_LIFE: Duration = Duration::from_secs(1);

/// An instance that is passed over gets a trial call after missing so many of its turns, and after so long.
const TRIAL_TURNS: u64 = 8;
const TRIAL_TIME: Duration = Duration::from_secs(1);

/// Where the pool has indexed an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Position {
    /// It may be called or probed, and is in this list at this index.
    Listed(List, usize),
    /// Its breaker is open until this time.
    Waiting(Instant),
    /// It is down or has no weight, or a probe is in flight.
    Nowhere,
}

/// The pool's unordered lists of available instances.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum List {
    Local = 0,
    Remote = 1,
    LocalDegraded = 2,
    RemoteDegraded = 3,
    /// Due for a probe.
    Due = 4,
}

/// This node's statistics on one instance.
#[derive(Debug)]
pub(crate) struct InstanceStats {
    pub(crate) candidate: Candidate,
    /// The latest health from a reply or from discovery. `candidate` holds only discovery's.
    pub(crate) health: ProviderHealth,
    pub(crate) serial: u64,
    /// When its slow start began, if it has one.
    since: Option<Instant>,
    pub(crate) breaker: Breaker,
    pub(crate) failures: Failures,
    pub(crate) latency: Latency,
    pub(crate) in_flight: u32,
    /// Other nodes' calls to it at its last answer, and the time of that answer.
    foreign: u32,
    reported: Instant,
    overloaded_until: Option<Instant>,
    /// Until when it is assumed to be too busy for calls with at most this priority and deadline.
    too_busy: Option<(Instant, Urgency)>,
    /// The hash of the sticky key that has timed out last.
    slow_key: Option<u16>,
    /// Sequence number of its latest call, among all calls to the procedure.
    pub(crate) turn: u64,
    /// When that call began.
    called: Instant,
    started: u64,
    failed: u64,
    errors: u64,
    pub(crate) position: Position,
}

impl InstanceStats {
    pub(crate) const fn new(candidate: Candidate, serial: u64, since: Option<Instant>, now: Instant) -> Self {
        Self {
            candidate,
            health: candidate.health,
            serial,
            since,
            breaker: Breaker::new(),
            failures: Failures::NONE,
            latency: Latency::new(now),
            in_flight: 0,
            foreign: 0,
            reported: now,
            overloaded_until: None,
            too_busy: None,
            slow_key: None,
            turn: 0,
            called: now,
            started: 0,
            failed: 0,
            errors: 0,
            position: Position::Nowhere,
        }
    }

    /// Applies an update from discovery. It overrides the health from replies, because an instance marked as down gets
    /// no calls and could never report its recovery in a reply.
    pub(crate) const fn update(&mut self, candidate: Candidate) {
        self.health = candidate.health;
        self.candidate = candidate;
    }

    pub(crate) fn start(&mut self, turn: u64, probe: bool, now: Instant) {
        self.latency.asked(now);
        self.in_flight = self.in_flight.saturating_add(1);
        self.started = self.started.saturating_add(1);
        self.turn = turn;
        self.called = now;
        if probe {
            self.breaker.probe();
        }
    }

    /// Records a finished call.
    pub(crate) fn finish(&mut self, outcome: Outcome, pick: &Pick, typical: f32, config: &BalanceConfig, now: Instant) {
        match outcome {
            Outcome::Success { .. } => self.failures.succeeded(),
            Outcome::Error { .. } | Outcome::Failure | Outcome::Timeout => self.failures.failed(),
            Outcome::NetworkFailure | Outcome::Overloaded { .. } | Outcome::NotCounted => {}
        }
        self.errors += u64::from(matches!(outcome, Outcome::Error { .. }));

        match outcome.latency() {
            _ if pick.is_streaming => {}
            Some(latency) => self.latency.answered(latency, pick.ahead, typical, config, now),
            None => self.latency.unanswered(typical, config, now),
        }

        let verdict = match outcome {
            Outcome::Success { load, health, .. } | Outcome::Error { load, health, .. } => {
                self.foreign = load.saturating_sub(self.in_flight);
                self.reported = now;
                self.overloaded_until = None;
                self.health = health;
                Verdict::Success
            }
            Outcome::Overloaded { retry_after } => {
                self.overloaded_until = now.checked_add(retry_after.min(MAX_PENALTY_TIME));
                Verdict::Declined
            }
            Outcome::Failure => Verdict::Failure,
            Outcome::NetworkFailure => Verdict::NetworkFailure,
            Outcome::Timeout => Verdict::Timeout,
            Outcome::NotCounted => Verdict::Nothing,
        };
        self.in_flight = self.in_flight.saturating_sub(1);
        if matches!(verdict, Verdict::Failure | Verdict::NetworkFailure | Verdict::Timeout) {
            self.failed = self.failed.saturating_add(1);
        }
        self.breaker.ended(verdict, pick, &config.breaker, now);
    }

    /// Records the timeout of a sticky call, and returns the outcome to [finish](Self::finish) the call with.
    pub(crate) fn key_timed_out(&mut self, key: u16) -> Outcome {
        if self.slow_key.replace(key) != Some(key) {
            return Outcome::Timeout;
        }
        self.failed = self.failed.saturating_add(1);
        Outcome::NotCounted
    }

    /// The refusal stands while the queue advances by an eighth, which is also the margin of the provider's estimate.
    pub(crate) fn was_too_busy(&mut self, call: Urgency, wait: Duration, now: Instant) {
        let time = (wait.min(MAX_PENALTY_TIME) / 8).max(MIN_REFUSAL_TIME);
        self.too_busy = Some((now + time, Urgency { deadline: call.deadline + time, ..call }));
    }

    pub(crate) fn is_too_busy_for(&self, call: Urgency, now: Instant) -> bool {
        self.too_busy.is_some_and(|(until, refused)| {
            now < until && call.priority <= refused.priority && call.deadline <= refused.deadline
        })
    }

    /// The full rounds of calls that a new call would wait for.
    pub(crate) fn rounds(&self, config: &BalanceConfig, now: Instant) -> u32 {
        self.load(now) / self.concurrency(config)
    }

    /// Records the first item of a stream.
    pub(crate) fn streaming(
        &mut self,
        pick: &Pick,
        took: Duration,
        typical: f32,
        config: &BalanceConfig,
        now: Instant,
    ) {
        self.latency.answered(took, pick.ahead, typical, config, now);
        self.overloaded_until = None;
        self.failures.succeeded();
        self.breaker.ended(Verdict::Success, pick, &config.breaker, now);
    }

    /// Its failures, or none if it is due for a trial. `turn` counts the calls to all `instances`.
    pub(crate) fn recent_failures(&self, turn: u64, instances: usize, now: Instant) -> Failures {
        let is_due = turn.wrapping_sub(self.turn) >= TRIAL_TURNS * instances as u64
            && now.saturating_duration_since(self.called) >= TRIAL_TIME;
        if is_due { Failures::NONE } else { self.failures }
    }

    /// A pick in spite of its breaker, unless it is down or unreachable.
    pub(crate) fn force(&self, slot: u32) -> Option<Pick> {
        let may_answer = self.health != ProviderHealth::Down && !self.breaker.unreachable;
        may_answer.then(|| Pick { forced: true, ..self.pick(slot, false) })
    }

    /// The estimated number of its running and queued calls.
    fn load(&self, now: Instant) -> u32 {
        if self.foreign == 0 {
            return self.in_flight;
        }
        let halves = now.saturating_duration_since(self.reported).as_millis() / LOAD_HALF_LIFE.as_millis();
        let foreign = self.foreign.checked_shr(halves.min(32) as u32).unwrap_or(0);
        self.in_flight.saturating_add(foreign)
    }

    const fn concurrency(&self, config: &BalanceConfig) -> u32 {
        let stated = self.candidate.concurrency;
        let concurrency = if stated == 0 { config.default_concurrency } else { stated };
        if concurrency == 0 { 1 } else { concurrency }
    }

    fn is_overloaded(&self, now: Instant) -> bool {
        self.overloaded_until.is_some_and(|until| until > now)
    }

    /// The factor by which queueing lengthens a call: 1 with a free slot, plus 1 for each full round of calls ahead.
    fn waiting(&self, config: &BalanceConfig, now: Instant) -> f32 {
        let waves = self.rounds(config, now);
        let rest = if self.is_overloaded(now) { OVERLOAD_PENALTY } else { 1.0 };
        waves.saturating_add(1) as f32 * rest
    }

    /// Whether a call would start without queueing, as far as this node knows.
    pub(crate) fn has_room(&self, config: &BalanceConfig, now: Instant) -> bool {
        self.load(now) < self.concurrency(config) && !self.is_overloaded(now)
    }

    pub(crate) fn cost(&self, typical: f32, config: &BalanceConfig, now: Instant) -> Cost {
        let forecast = self.latency.forecast(self.in_flight, typical, config, now);
        Cost::new(forecast, self.load(now), self.waiting(config, now), self.turn)
    }

    /// Its share of calls during slow start, from almost 0 to 1.
    pub(crate) fn share(&self, config: &BalanceConfig, now: Instant) -> f32 {
        let Some(since) = self.since else { return 1.0 };
        let passed = now.saturating_duration_since(since);
        if passed >= config.slow_start {
            return 1.0;
        }
        (passed.as_secs_f32() / config.slow_start.as_secs_f32()).max(LEAST_SHARE)
    }

    pub(crate) const fn pick(&self, slot: u32, probe: bool) -> Pick {
        let Candidate { id, weight, .. } = self.candidate;
        Pick { id, probe, weight, forced: false, is_streaming: false, ahead: self.in_flight, slot, serial: self.serial }
    }

    pub(crate) fn view(&self, now: Instant) -> InstanceView {
        InstanceView {
            id: self.candidate.id,
            local: self.candidate.local,
            health: self.health,
            breaker: self.breaker.view(now),
            latency: self.latency.measured(),
            in_flight: self.in_flight,
            foreign: self.load(now).saturating_sub(self.in_flight),
            started: self.started,
            failed: self.failed,
            errors: self.errors,
        }
    }
}
