use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio::time::Interval;

use crate::ticks::ticks;

/// Heartbeat interval, and so how often a pulse wakes an idle task.
const BEAT: Duration = Duration::from_secs(1);

/// The heartbeat of a task. The task holds the [`Beats`]. Monitors hold a clone of this, which keeps none of the task's
/// state alive.
///
/// ```
/// # tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(async {
/// use std::time::Duration;
///
/// use sinew_observe::Pulse;
///
/// let pulse = Pulse::new();
/// let mut beats = pulse.beats();
/// let task = tokio::spawn(async move {
///     loop {
///         tokio::select! {
///             // Whatever else it waits for, and:
///             () = beats.due() => beats.beat().await,
///         }
///     }
/// });
/// assert_eq!(pulse.alive(Duration::from_secs(5)), Ok(()));
/// # task.abort();
/// # });
/// ```
#[derive(Debug, Clone)]
pub struct Pulse(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    since: Instant,
    /// Milliseconds from `since` to the last beat.
    last: AtomicU64,
    ended: AtomicBool,
    jammed: watch::Sender<bool>,
}

/// The task's side of a [`Pulse`]. Dropping it marks the task as ended.
#[derive(Debug)]
pub struct Beats {
    pulse: Pulse,
    interval: Option<Interval>,
}

/// Stalls a task until dropped, see [`Pulse::jam`].
#[doc(hidden)]
#[derive(Debug)]
pub struct Jam(Pulse);

impl Pulse {
    /// A pulse that begins now.
    pub fn new() -> Self {
        let (jammed, _) = watch::channel(false);
        Self(Arc::new(Inner { since: Instant::now(), last: AtomicU64::new(0), ended: AtomicBool::new(false), jammed }))
    }

    /// The handle for the monitored task. Create only one.
    pub fn beats(&self) -> Beats {
        Beats { pulse: self.clone(), interval: None }
    }

    /// Records a heartbeat.
    ///
    /// Returns at once, unless a test has [jammed](Self::jam) the task.
    pub async fn beat(&self) {
        let now = u64::try_from(self.0.since.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.0.last.store(now, Ordering::Relaxed);
        if *self.0.jammed.borrow() {
            let mut jammed = self.0.jammed.subscribe();
            let _sender_is_ours = jammed.wait_for(|jammed| !jammed).await;
        }
    }

    /// Checks that the last heartbeat is at most `silence` old.
    ///
    /// # Errors
    /// The task has ended or is stuck.
    pub fn alive(&self, silence: Duration) -> Result<(), String> {
        if self.0.ended.load(Ordering::Relaxed) {
            return Err("its task has ended".to_owned());
        }
        let last = self.0.since + Duration::from_millis(self.0.last.load(Ordering::Relaxed));
        if last.elapsed() <= silence {
            return Ok(());
        }
        Err(format!("no sign of life for more than {} ms", silence.as_millis()))
    }

    /// For tests only: stalls the task at its next heartbeat until the returned guard is dropped.
    #[doc(hidden)]
    pub fn jam(&self) -> Jam {
        self.0.jammed.send_replace(true);
        Jam(self.clone())
    }
}

impl Default for Pulse {
    fn default() -> Self {
        Self::new()
    }
}

impl Beats {
    /// Waits until a heartbeat is due. Use it as a `select!` branch that then calls [`Beats::beat`]. Cancel safe. Needs
    /// tokio's time driver.
    pub async fn due(&mut self) {
        match &mut self.interval {
            Some(interval) => _ = interval.tick().await,
            // The first one is due at once.
            None => self.interval = Some(ticks(BEAT)),
        }
    }

    /// Records a heartbeat, see [`Pulse::beat`].
    pub async fn beat(&self) {
        self.pulse.beat().await;
    }
}

impl Drop for Beats {
    fn drop(&mut self) {
        self.pulse.0.ended.store(true, Ordering::Relaxed);
    }
}

impl Drop for Jam {
    fn drop(&mut self) {
        self.0.0.jammed.send_replace(false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SILENCE: Duration = Duration::from_millis(50);

    #[tokio::test]
    async fn a_jammed_task_sends_no_heartbeat_until_released() {
        let pulse = Pulse::new();
        let beats = pulse.beats();
        let task = tokio::spawn(async move {
            loop {
                beats.beat().await;
                tokio::task::yield_now().await;
            }
        });
        let alive = |wanted: bool| {
            let pulse = pulse.clone();
            async move {
                while pulse.alive(SILENCE).is_ok() != wanted {
                    tokio::task::yield_now().await;
                }
            }
        };
        alive(true).await;
        let jam = pulse.jam();
        alive(false).await;
        assert_eq!(pulse.alive(SILENCE), Err("no sign of life for more than 50 ms".to_owned()));
        drop(jam);
        alive(true).await;
        task.abort();
        alive(false).await;
        assert_eq!(pulse.alive(SILENCE), Err("its task has ended".to_owned()));
    }
}
