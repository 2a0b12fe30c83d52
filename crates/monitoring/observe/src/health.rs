use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

use crate::api::{CheckState, Facts, Failing, Report};

/// A node's named health checks. Clones share them.
///
/// Health is never assumed: a check fails until its task first reports, and again once that task has ended.
#[derive(Debug, Clone, Default)]
pub struct Health(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    rows: Mutex<Vec<Row>>,
    facts: Mutex<Facts>,
    first_readiness: FirstReadiness,
}

/// Whether a report has called the node ready yet. Unlike [`Health`], a probe may ask it.
#[derive(Debug, Clone, Default)]
pub struct FirstReadiness(Arc<AtomicBool>);

impl FirstReadiness {
    /// True from the first such report on.
    pub fn is_past(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// Which question a check answers. Each includes the ones before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// Liveness: a failure calls for a restart. Counts for readiness too.
    Live,
    /// Readiness: whether clients should be sent to this node.
    Ready,
    /// Whether clients that need the store should be sent to this node.
    Store,
}

#[derive(Debug)]
struct Row {
    name: Cow<'static, str>,
    scope: Scope,
    source: Source,
    state: Arc<Mutex<State>>,
}

enum Source {
    /// The owner reports through a [`Check`].
    Reported,
    /// The owner reports through a [`Heartbeat`], at least this often.
    Heartbeat(Duration),
    /// Evaluated for every report.
    Probe(Box<dyn Fn() -> Result<(), String> + Send + Sync>),
}

impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Reported => f.write_str("Reported"),
            Self::Heartbeat(silence) => write!(f, "Heartbeat({silence:?})"),
            Self::Probe(_) => f.write_str("Probe"),
        }
    }
}

#[derive(Debug)]
struct State {
    failure: Option<Cow<'static, str>>,
    since: Instant,
    last_beat: Instant,
    /// Whether a result has been reported yet.
    reported: bool,
    /// Its status at the last call of [`Health::changes`].
    previous_ok: Option<bool>,
}

impl State {
    fn set(&mut self, failure: Option<Cow<'static, str>>) {
        if self.failure.is_some() != failure.is_some() {
            self.since = Instant::now();
        }
        self.failure = failure;
        self.reported = true;
    }
}

/// The handle through which a task reports one check. Dropping it fails the check permanently.
#[derive(Debug)]
pub struct Check {
    state: Arc<Mutex<State>>,
}

impl Check {
    /// Reports a result.
    pub fn report(&self, result: Result<(), String>) {
        self.state.lock().set(result.err().map(Cow::from));
    }

    /// Reports success.
    pub fn pass(&self) {
        self.state.lock().set(None);
    }

    /// Reports a failure.
    pub fn fail(&self, reason: impl Into<Cow<'static, str>>) {
        self.state.lock().set(Some(reason.into()));
    }
}

impl Drop for Check {
    fn drop(&mut self) {
        self.fail("its task has ended");
    }
}

/// A check that passes while heartbeats arrive often enough. Dropping it fails the check permanently.
#[derive(Debug)]
pub struct Heartbeat {
    check: Check,
}

impl Heartbeat {
    /// Records a heartbeat.
    pub fn beat(&self) {
        let mut state = self.check.state.lock();
        state.last_beat = Instant::now();
        state.set(None);
    }
}

impl Health {
    /// An empty set of checks, which is live and ready.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a check, failing until its owner reports.
    pub fn check(&self, name: impl Into<Cow<'static, str>>, scope: Scope) -> Check {
        Check { state: self.add(name.into(), scope, Source::Reported) }
    }

    /// Adds a check that fails when `silence` passes without a beat.
    pub fn heartbeat(&self, name: impl Into<Cow<'static, str>>, scope: Scope, silence: Duration) -> Heartbeat {
        Heartbeat { check: Check { state: self.add(name.into(), scope, Source::Heartbeat(silence)) } }
    }

    /// Adds a check that is evaluated for every report. `probe` must not block or call [`Health`].
    pub fn probe(
        &self,
        name: impl Into<Cow<'static, str>>,
        scope: Scope,
        probe: impl Fn() -> Result<(), String> + Send + Sync + 'static,
    ) {
        self.add(name.into(), scope, Source::Probe(Box::new(probe)));
    }

    /// Drops all probes, whose checks fail from now on. A probe may hold a component whose tasks hold these checks.
    pub fn end_probes(&self) {
        let mut rows = self.0.rows.lock();
        let mut probes = Vec::new();
        for row in rows.iter_mut().filter(|row| matches!(row.source, Source::Probe(_))) {
            row.state.lock().set(Some("the node has stopped".into()));
            probes.push(std::mem::replace(&mut row.source, Source::Reported));
        }

        // The destructor of a component must not run under the lock.
        drop(rows);
        drop(probes);
    }

    /// Sets informational fields, such as `open`, that every report includes. `change` must not call [`Health`].
    pub fn state_facts(&self, change: impl FnOnce(&mut Facts)) {
        change(&mut self.0.facts.lock());
    }

    /// For a check that holds a starting node back, but must not turn its clients away later.
    pub fn first_readiness(&self) -> FirstReadiness {
        self.0.first_readiness.clone()
    }

    /// Evaluates the checks that `scope` includes.
    pub fn report(&self, scope: Scope) -> Report {
        let rows = self.0.rows.lock();
        let asked = rows.iter().filter(|row| row.scope <= scope);
        let checks: Vec<CheckState> = asked.map(Row::evaluate).collect();
        let ok = checks.iter().all(|state| state.ok);
        self.0.first_readiness.0.fetch_or(ok && scope >= Scope::Ready, Ordering::Relaxed);
        drop(rows);

        let failing = |state: &CheckState| {
            let reason = state.reason.clone()?;
            Some(Failing { check: state.check.clone(), reason, for_seconds: state.for_seconds })
        };
        Report {
            ok,
            failing: checks.iter().filter_map(failing).collect(),
            passing: checks.iter().filter(|state| state.ok).map(|state| state.check.clone()).collect(),
            checks,
            facts: self.0.facts.lock().clone(),
        }
    }

    /// The checks whose status changed since the last call; on the first call, those that fail. Skips checks that have
    /// not reported yet. Calling it regularly also keeps `for_seconds` accurate between reports.
    pub fn changes(&self) -> Vec<StatusChange> {
        let mut changes = Vec::new();
        for row in self.0.rows.lock().iter() {
            let now = row.evaluate();
            let mut state = row.state.lock();
            if !state.reported {
                continue;
            }
            let previous = state.previous_ok.replace(now.ok);
            drop(state);
            if now.ok != previous.unwrap_or(true) {
                changes.push(StatusChange { check: now.check, reason: now.reason });
            }
        }
        changes
    }

    /// Registers `sinew_health`: a row for each check, 1 while it passes. Call it once per registry.
    pub fn export(&self, registry: &mut Registry) {
        registry.sub_registry_with_prefix(crate::metrics::PREFIX).register_collector(Box::new(self.clone()));
    }

    fn add(&self, name: Cow<'static, str>, scope: Scope, source: Source) -> Arc<Mutex<State>> {
        let now = Instant::now();
        let state = State {
            failure: Some("has not reported yet".into()),
            since: now,
            last_beat: now,
            reported: false,
            previous_ok: None,
        };
        let state = Arc::new(Mutex::new(state));
        self.0.rows.lock().push(Row { name, scope, source, state: Arc::clone(&state) });
        state
    }
}

impl Row {
    fn evaluate(&self) -> CheckState {
        let mut state = self.state.lock();
        match &self.source {
            Source::Reported => {}
            Source::Heartbeat(silence) => {
                let silent = state.last_beat.elapsed();
                if state.failure.is_none() && silent > *silence {
                    state.set(Some(format!("no sign of life for more than {} ms", silence.as_millis()).into()));
                }
            }
            Source::Probe(probe) => {
                let failure = probe().err().map(Cow::from);
                state.set(failure);
            }
        }
        CheckState {
            check: self.name.clone(),
            ok: state.failure.is_none(),
            reason: state.failure.clone(),
            for_seconds: state.since.elapsed().as_secs_f64(),
        }
    }
}

impl Collector for Health {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let help = "1 while a check of the node's health passes, 0 while it fails";
        let mut family = encoder.encode_descriptor("health", help, None, MetricType::Gauge)?;
        for state in self.report(Scope::Ready).checks {
            let label = [("check", state.check)];
            ConstGauge::new(u64::from(state.ok)).encode(family.encode_family(&label)?)?;
        }
        Ok(())
    }
}

/// A check that has started to fail or passes again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StatusChange {
    /// Its name.
    pub check: Cow<'static, str>,
    /// Why it fails; `None` when it passes again.
    pub reason: Option<Cow<'static, str>>,
}
