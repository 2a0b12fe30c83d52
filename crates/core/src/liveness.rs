use std::time::{Duration, Instant};

/// How long a question to a peer has been unanswered: the one rule by which clients, gateways and nodes give a silent peer up.
///
/// Only time in which this side was running counts. A process that was itself stopped, or got no turn, has heard nobody,
/// and must not blame its peers when it wakes. So [`Unanswered::look`] is to be called regularly while a question is
/// open, at least every [`Unanswered::STEP`].
///
/// ```
/// # use std::time::{Duration, Instant};
/// let (mut question, start) = (sinew_core::Unanswered::default(), Instant::now());
/// question.ask(start);
/// assert_eq!(question.look(start + Duration::from_millis(250)), Some(Duration::from_millis(250)));
/// question.heard();
/// assert_eq!(question.look(start + Duration::from_millis(500)), None);
/// ```
#[derive(Debug, Clone, Copy, Default)]
pub struct Unanswered(Option<Open>);

#[derive(Debug, Clone, Copy)]
struct Open {
    waited: Duration,
    looked: Instant,
}

impl Unanswered {
    /// The most that the time between two looks counts for.
    pub const STEP: Duration = Duration::from_millis(500);

    /// The peer was asked for a sign of life. Asking again while a question is open changes nothing.
    pub const fn ask(&mut self, now: Instant) {
        if self.0.is_none() {
            self.0 = Some(Open { waited: Duration::ZERO, looked: now });
        }
    }

    /// The peer has given a sign of life.
    pub const fn heard(&mut self) {
        self.0 = None;
    }

    /// Whether a question is open.
    pub const fn is_open(&self) -> bool {
        self.0.is_some()
    }

    /// How long the open question has been unanswered by now; `None` if there is none.
    pub fn look(&mut self, now: Instant) -> Option<Duration> {
        let open = self.0.as_mut()?;
        open.waited += now.saturating_duration_since(open.looked).min(Self::STEP);
        open.looked = open.looked.max(now);
        Some(open.waited)
    }
}
