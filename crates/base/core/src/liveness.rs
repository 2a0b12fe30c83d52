use std::time::{Duration, Instant};

/// How long a ping has been unanswered. The SDK and the node both use it to give up on a silent peer.
///
/// Only time in which this process was running counts: a process that was stopped has read nothing, and must not drop
/// its peers when it resumes. So call [`Unanswered::look`] at least every [`Unanswered::STEP`] while a ping is open.
///
/// ```
/// # use std::time::{Duration, Instant};
/// let (mut ping, start) = (sinew_core::Unanswered::default(), Instant::now());
/// ping.ask(start);
/// assert_eq!(ping.look(start + Duration::from_millis(250)), Some(Duration::from_millis(250)));
/// ping.heard();
/// assert_eq!(ping.look(start + Duration::from_millis(500)), None);
/// ```
#[derive(Debug, Clone, Copy, Default)]
pub struct Unanswered(Option<Open>);

#[derive(Debug, Clone, Copy)]
struct Open {
    waited: Duration,
    looked: Instant,
}

impl Unanswered {
    /// A longer gap between two calls of [`Unanswered::look`] counts as only this long.
    pub const STEP: Duration = Duration::from_millis(500);

    /// Records that a ping was sent. Does nothing while an earlier ping is unanswered.
    pub const fn ask(&mut self, now: Instant) {
        if self.0.is_none() {
            self.0 = Some(Open { waited: Duration::ZERO, looked: now });
        }
    }

    /// Records that the peer has answered.
    pub const fn heard(&mut self) {
        self.0 = None;
    }

    /// Whether a ping is unanswered.
    pub const fn is_open(&self) -> bool {
        self.0.is_some()
    }

    /// How long the ping has been unanswered, or `None` if there is no such ping.
    pub fn look(&mut self, now: Instant) -> Option<Duration> {
        let open = self.0.as_mut()?;
        open.waited += now.saturating_duration_since(open.looked).min(Self::STEP);
        open.looked = open.looked.max(now);
        Some(open.waited)
    }
}
