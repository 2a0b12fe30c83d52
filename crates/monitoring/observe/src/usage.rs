//! Measures the process's resource usage and the runtime's scheduling delay.

use std::collections::VecDeque;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{Registry, Unit};
use sinew_wire::live::Usage;
use tokio::runtime::{Handle, RuntimeMetrics};

use crate::run_queue;
use crate::ticks::next_tick;

/// Interval between scheduling delay probes.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);

/// The same while the process uses less than [`IDLE`] of processor time between two samples.
const IDLE_PROBE_INTERVAL: Duration = Duration::from_secs(1);
const IDLE: Duration = Duration::from_millis(50);

/// Delay that the timer itself can add: both it and the system call under it round to milliseconds.
const TIMER_SLACK: Duration = Duration::from_millis(2);

/// The window of [`UsageMeter::now`].
const SHORT: Duration = Duration::from_secs(10);

/// The window of the longest-wait metric. At least a usual scrape interval.
const LONG: Duration = Duration::from_secs(60);

/// A process has one log, however many nodes it runs.
static LOST_LOG_LINES: AtomicU64 = AtomicU64::new(0);

/// Counts a log line that this process could not write. Its nodes report the count as `sinew_log_lost_total` and in the
/// live view.
pub fn count_lost_log_line() {
    LOST_LOG_LINES.fetch_add(1, Ordering::Relaxed);
}

/// The process's resource limits.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct Allowance {
    /// Processors; may be fractional.
    pub processors: f64,
    /// Bytes of memory, if known.
    pub memory: Option<u64>,
}

/// Measures the process and the runtime of a node. Cloning it shares the figures.
///
/// Nodes in the same process report the same figures.
#[derive(Debug, Clone)]
pub struct UsageMeter(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    runtime: RuntimeMetrics,
    allowance: Allowance,
    history: Mutex<History>,
}

impl UsageMeter {
    /// Starts measuring the current runtime. The probe task ends when the last clone of the meter is dropped.
    ///
    /// # Panics
    ///
    /// Outside of a tokio runtime, and in one without a time driver.
    pub fn start(allowance: Allowance) -> Self {
        let runtime = Handle::current().metrics();
        let (now, totals) = (runtime_now(), Totals::read(&runtime));
        let inner = Arc::new(Inner { runtime, allowance, history: Mutex::new(History::new(now, totals)) });
        tokio::spawn(probe(Arc::downgrade(&inner)));
        Self(inner)
    }

    /// Adds the figures to the metrics. Call it once per registry.
    pub fn export(&self, registry: &mut Registry) {
        registry.sub_registry_with_prefix(crate::metrics::PREFIX).register_collector(Box::new(self.clone()));
    }

    /// The usage over the last ten seconds.
    pub fn now(&self) -> Usage {
        let Inner { runtime, allowance, history } = &*self.0;
        let (now, totals) = (runtime_now(), Totals::read(runtime));
        let Averages { cpu, cpu_wait, busy, wait } = history.lock().span(SHORT, now, totals);
        let thousandths = |share: f64| (share * 1000.0).round() as u64;
        Usage {
            cpu_millis: cpu.map(thousandths),
            cpu_wait_millis: cpu_wait.map(thousandths),
            cpu_limit_millis: Some(thousandths(allowance.processors)),
            busy_permille: Some(thousandths((busy / runtime.num_workers().max(1) as f64).min(1.0))),
            wait_us: Some(u64::try_from(wait.as_micros()).unwrap_or(u64::MAX)),
            memory_limit: allowance.memory,
            log_lost: Some(LOST_LOG_LINES.load(Ordering::Relaxed)),
        }
    }
}

/// Sleeps repeatedly and records how late it wakes. It waits for a worker just like a task woken by a socket.
async fn probe(meter: Weak<Inner>) {
    loop {
        let Some(due) = meter.upgrade().map(|inner| inner.history.lock().schedule(runtime_now())) else { return };
        tokio::time::sleep_until(due.into()).await;
        let Some(inner) = meter.upgrade() else { return };
        inner.history.lock().record(runtime_now(), || Totals::read(&inner.runtime));
    }
}

/// The time by the runtime's clock, which a test can pause.
fn runtime_now() -> Instant {
    tokio::time::Instant::now().into_std()
}

/// Time used since the start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Totals {
    /// Processor time of all threads.
    cpu: Option<Duration>,
    /// Time that all threads waited for a processor.
    cpu_wait: Option<Duration>,
    /// Time that the runtime's workers spent in tasks, including while preempted.
    busy: Duration,
}

impl Totals {
    fn read(runtime: &RuntimeMetrics) -> Self {
        let busy = (0..runtime.num_workers()).map(|worker| runtime.worker_total_busy_duration(worker)).sum();
        Self { cpu: cpu_time(), cpu_wait: run_queue::waited(), busy }
    }
}

/// Processor time of this process, if the system reports it.
fn cpu_time() -> Option<Duration> {
    #[cfg(unix)]
    return rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime).try_into().ok();
    #[cfg(not(unix))]
    return None;
}

/// Per-second samples of the last minute.
#[derive(Debug)]
struct History {
    /// Oldest first, never empty.
    seconds: VecDeque<Second>,
    /// When the next probe is due.
    due: Instant,
}

#[derive(Debug)]
struct Second {
    begin: Instant,
    /// The totals at `begin`.
    totals: Totals,
    /// The longest wait that ended in this second.
    wait: Duration,
}

/// Average usage over a window.
#[derive(Debug, PartialEq)]
struct Averages {
    /// Processors in use.
    cpu: Option<f64>,
    /// Threads that waited for a processor.
    cpu_wait: Option<f64>,
    /// Workers that were busy.
    busy: f64,
    /// The longest wait.
    wait: Duration,
}

impl History {
    fn new(now: Instant, totals: Totals) -> Self {
        Self { seconds: [Second { begin: now, totals, wait: Duration::ZERO }].into(), due: now + PROBE_INTERVAL }
    }

    /// Sets the time of the next probe.
    fn schedule(&mut self, now: Instant) -> Instant {
        let mut used = self.seconds.iter().rev().map(|second| second.totals.cpu.unwrap_or(second.totals.busy));
        let is_idle = used.next().zip(used.next()).is_some_and(|(last, before)| last.saturating_sub(before) < IDLE);

        self.due = next_tick(if is_idle { IDLE_PROBE_INTERVAL } else { PROBE_INTERVAL }, now);
        self.due
    }

    /// Records a probe. The totals are read only once a second, since that opens a file per thread.
    fn record(&mut self, now: Instant, totals: impl FnOnce() -> Totals) {
        let wait = self.delay(now);
        match self.seconds.back_mut() {
            Some(last) if now.saturating_duration_since(last.begin) < Duration::from_secs(1) => {
                last.wait = last.wait.max(wait);
            }
            _ => self.seconds.push_back(Second { begin: now, totals: totals(), wait }),
        }
        // Keep a sample that overlaps the start of the window.
        while self.seconds.get(1).is_some_and(|next| now.saturating_duration_since(next.begin) > LONG) {
            self.seconds.pop_front();
        }
    }

    /// How late the probe is.
    fn delay(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.due).saturating_sub(TIMER_SLACK)
    }

    /// The usage over the last `span`, which may be extended by up to a second.
    fn span(&self, span: Duration, now: Instant, totals: Totals) -> Averages {
        let since = |second: &Second| now.saturating_duration_since(second.begin);
        let from = self.seconds.iter().rposition(|second| since(second) >= span).unwrap_or(0);
        let seconds = self.seconds.range(from..);
        let wait = seconds.map(|second| second.wait).fold(self.delay(now), Duration::max);
        let first = &self.seconds[from];
        let elapsed = since(first).as_secs_f64().max(f64::MIN_POSITIVE);
        let rate = |(now, then): (Duration, Duration)| now.saturating_sub(then).as_secs_f64() / elapsed;
        let cpu = totals.cpu.zip(first.totals.cpu).map(rate);
        let cpu_wait = totals.cpu_wait.zip(first.totals.cpu_wait).map(rate);
        let busy = rate((totals.busy, first.totals.busy));
        Averages { cpu, cpu_wait, busy, wait }
    }
}

impl Collector for UsageMeter {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Inner { runtime, allowance, history } = &*self.0;
        let totals = Totals::read(runtime);
        let wait = history.lock().span(LONG, runtime_now(), totals).wait;
        let mut add = |name, help, unit: Option<Unit>, figure: &dyn EncodeMetric| {
            figure.encode(encoder.encode_descriptor(name, help, unit.as_ref(), figure.metric_type())?)
        };
        let seconds = |time: Duration| time.as_secs_f64();
        if let Some(cpu) = totals.cpu {
            let help = "Processor time of the process";
            add("process_cpu", help, Some(Unit::Seconds), &ConstCounter::new(seconds(cpu)))?;
        }
        if let Some(cpu_wait) = totals.cpu_wait {
            let help = "Time that threads of the process were ready to run and had no processor";
            add("process_cpu_wait", help, Some(Unit::Seconds), &ConstCounter::new(seconds(cpu_wait)))?;
        }
        let help = "Processors that the process may use";
        add("process_cpu_limit", help, None, &ConstGauge::new(allowance.processors))?;
        if let Some(memory) = allowance.memory {
            let help = "Memory limit of the process: its cgroup limit, or the machine's memory";
            add("process_memory_limit", help, Some(Unit::Bytes), &ConstGauge::new(memory))?;
        }
        let help = "Log lines that could not be written";
        add("log_lost", help, None, &ConstCounter::new(LOST_LOG_LINES.load(Ordering::Relaxed)))?;
        let help = "Worker threads that carry out the tasks of the node";
        add("runtime_workers", help, None, &ConstGauge::new(runtime.num_workers() as u64))?;
        add("runtime_tasks", "Tasks of the runtime", None, &ConstGauge::new(runtime.num_alive_tasks() as u64))?;
        let help = "Time that all workers together were busy with tasks";
        add("runtime_busy", help, Some(Unit::Seconds), &ConstCounter::new(seconds(totals.busy)))?;
        let help = "Longest time within the last minute that a ready task waited for a worker";
        add("runtime_longest_wait", help, Some(Unit::Seconds), &ConstGauge::new(seconds(wait)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// A history of `tries` probes, all on time except for `late`: pairs of probe index and delay.
    fn history(start: Instant, tries: u32, late: &[(u32, Duration)]) -> (History, Instant) {
        let (mut now, mut history) = (start, History::new(start, used(Duration::ZERO)));
        for n in 0..tries {
            history.due = now + PROBE_INTERVAL;
            let late = late.iter().find(|(at, _)| *at == n).map_or(Duration::ZERO, |(_, late)| *late);
            now = history.due + late;
            history.record(now, || used(now - start));
        }
        history.due = now + PROBE_INTERVAL;
        (history, now)
    }

    /// The totals of a process that uses 1.5 processors and keeps two workers 75 % busy.
    fn used(elapsed: Duration) -> Totals {
        Totals { cpu: Some(elapsed * 3 / 2), cpu_wait: Some(elapsed / 4), busy: elapsed * 2 * 3 / 4 }
    }

    #[test]
    fn usage_and_the_longest_wait_cover_only_the_window() {
        let start = Instant::now();
        let (history, now) = history(start, 400, &[(50, 300 * MS), (390, 40 * MS), (395, MS)]);
        let totals = used(now - start);
        let near = |a: f64, b: f64| (a - b).abs() < 1e-6;
        for (span, wait) in [(SHORT, 38 * MS), (LONG, 298 * MS)] {
            let seen = history.span(span, now, totals);
            assert!(near(seen.cpu.expect("is known"), 1.5) && near(seen.busy, 1.5), "{seen:?}");
            assert!(near(seen.cpu_wait.expect("is known"), 0.25), "{seen:?}");
            assert_eq!(seen.wait, wait);
        }
        let idle_since = history.span(SHORT, now + SHORT, totals);
        assert!(idle_since.busy < 0.2, "{idle_since:?}");
    }

    #[test]
    fn a_wait_that_still_lasts_counts() {
        let (history, now) = history(Instant::now(), 5, &[]);
        assert_eq!(history.span(SHORT, now, Totals::default()).wait, Duration::ZERO);
        assert_eq!(history.span(SHORT, now + PROBE_INTERVAL + 502 * MS, Totals::default()).wait, 500 * MS);
    }

    #[test]
    fn no_more_than_a_minute_is_kept() {
        let (history, now) = history(Instant::now(), 5_000, &[(10, 900 * MS)]);
        assert!((60..=62).contains(&history.seconds.len()), "{}", history.seconds.len());
        assert_eq!(history.span(LONG, now, Totals::default()).wait, Duration::ZERO);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_task_that_does_not_yield_shows_as_a_wait_and_as_busy() {
        let meter = UsageMeter::start(Allowance { processors: 0.5, memory: Some(7) });
        // A worker publishes its busy time only when it next rests.
        while !tokio::spawn(hog(meter.clone())).await.expect("it ends") || meter.now().busy_permille == Some(0) {}
        let usage = meter.now();
        assert!(usage.busy_permille > Some(0) && usage.cpu_millis > Some(0), "{usage:?}");
        assert_eq!((usage.cpu_limit_millis, usage.memory_limit), (Some(500), Some(7)));
        let probe = Arc::downgrade(&meter.0);
        drop(meter);
        while probe.strong_count() > 0 {
            tokio::task::yield_now().await;
        }
    }

    /// Blocks the only worker for a while. Returns whether the meter recorded the wait.
    async fn hog(meter: UsageMeter) -> bool {
        // The probe starts first.
        tokio::task::yield_now().await;
        let begin = Instant::now();
        while begin.elapsed() < 3 * PROBE_INTERVAL / 2 {
            std::hint::spin_loop();
        }
        meter.now().wait_us > Some(10_000)
    }
}
