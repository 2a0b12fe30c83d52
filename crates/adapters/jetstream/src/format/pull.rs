//! The pull requests that wait for one worker of a consumer, and take turns.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use serde::Deserialize;

use super::consumer::ConsumerConfig;
use super::error::unsupported;
use super::json::{self, limit};
use super::time;

/// How long a request may outlive its deadline while the log is asked for its messages.
const GRACE: Duration = Duration::from_secs(1);

/// The most messages that are taken at once.
pub(crate) const MAX_TAKE: u64 = 4_096;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(crate) struct PullRequest {
    batch: i64,
    max_bytes: i64,
    expires: i64,
    pub(crate) no_wait: bool,
    idle_heartbeat: i64,
}

impl PullRequest {
    /// The error is the status of the reply.
    pub(crate) fn parse(payload: &[u8]) -> Result<Self, String> {
        let (payload, bad) =
            (payload.trim_ascii(), |problem: &dyn std::fmt::Display| format!("400 Bad Request - {problem}"));
        if !payload.starts_with(b"{") {
            let batch = std::str::from_utf8(payload).ok().and_then(|number| number.parse().ok());
            return Ok(Self { batch: batch.unwrap_or(1), ..Self::default() });
        }
        let mut object = json::object(payload).map_err(|error| bad(&error))?;
        if let Some(field) =
            json::take_unsupported(&mut object, &["group", "min_pending", "min_ack_pending", "id", "priority"])
        {
            return Err(bad(&unsupported(field)));
        }
        let request: Self = json::fields(object).map_err(|error| bad(&error))?;
        if request.idle_heartbeat > request.expires / 2 && request.idle_heartbeat > 0 {
            return Err(bad(&"heartbeat value too large"));
        }
        Ok(request)
    }

    /// The error is the status of the reply.
    pub(crate) fn check(&self, config: &ConsumerConfig) -> Result<(), String> {
        let exceeds = |value: i64, max: i64| max > 0 && value > max;
        Err(if config.is_push() {
            "409 Consumer is push based".to_owned()
        } else if exceeds(self.batch, config.max_batch) {
            format!("409 Exceeded MaxRequestBatch of {}", config.max_batch)
        } else if exceeds(self.expires, config.max_expires) {
            format!(
                "409 Exceeded MaxRequestExpires of {}",
                humantime::format_duration(time::duration(config.max_expires))
            )
        } else if exceeds(self.max_bytes, config.max_bytes) {
            format!("409 Exceeded MaxRequestMaxBytes of {}", config.max_bytes)
        } else {
            return Ok(());
        })
    }

    pub(crate) const fn has_heartbeats(&self) -> bool {
        self.idle_heartbeat > 0
    }
}

/// Something to tell a request's inbox.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Notice {
    Heartbeat,
    NoMessages,
    /// The request ends with this status, and with so many messages and bytes left.
    Unfilled(&'static str, u64, u64),
}

#[derive(Debug)]
struct Waiting<T> {
    inbox: T,
    request: PullRequest,
    messages: u64,
    bytes: Option<u64>,
    deadline: Option<Instant>,
    heartbeat_at: Option<Instant>,
    has_received: bool,
    /// Whether the log was asked for its messages.
    is_asked: bool,
}

impl<T> Waiting<T> {
    fn beat_after(&mut self, now: Instant) {
        let interval = limit(self.request.idle_heartbeat).map(|_| time::duration(self.request.idle_heartbeat));
        self.heartbeat_at = interval.and_then(|interval| now.checked_add(interval.max(Duration::from_millis(10))));
    }

    const fn unfilled(&self, status: &'static str) -> Notice {
        Notice::Unfilled(status, self.messages, if let Some(bytes) = self.bytes { bytes } else { 0 })
    }

    const fn expiry(&self) -> Notice {
        let ends_early = self.request.no_wait && (self.request.expires <= 0 || self.has_received);
        if ends_early { Notice::NoMessages } else { self.unfilled("408 Request Timeout") }
    }
}

/// `T` is where the messages and notices of a request go.
#[derive(Debug)]
pub(crate) struct PullQueue<T> {
    waiting: VecDeque<Waiting<T>>,
    /// The size of the last message.
    typical_bytes: Option<u64>,
}

impl<T> PullQueue<T> {
    pub(crate) const fn new() -> Self {
        Self { waiting: VecDeque::new(), typical_bytes: None }
    }

    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Returns the request's deadline.
    pub(crate) fn push(&mut self, inbox: T, request: PullRequest, now: Instant) -> Option<Instant> {
        let deadline = (request.no_wait || request.expires > 0)
            .then(|| now.checked_add(time::duration(request.expires)))
            .flatten();
        let (messages, bytes) = (limit(request.batch).unwrap_or(1), limit(request.max_bytes));
        let mut waiting = Waiting {
            inbox,
            request,
            messages,
            bytes,
            deadline,
            heartbeat_at: None,
            has_received: false,
            is_asked: false,
        };
        waiting.beat_after(now);
        self.waiting.push_back(waiting);
        deadline
    }

    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&mut T) -> bool) {
        self.waiting.retain_mut(|waiting| keep(&mut waiting.inbox));
    }

    /// How many messages to take now, and until when to wait for them.
    pub(crate) fn ask(&mut self) -> (u32, Option<Instant>) {
        let mut messages = 0;
        for waiting in &mut self.waiting {
            // More than fit, so that the status that ends the request follows its last message at once. After a status that
            // comes alone, nats.js pulls no more until it misses heartbeats.
            let fitting = waiting.bytes.map_or(u64::MAX, |bytes| {
                self.typical_bytes.map_or(2, |size| (bytes / size).saturating_add(bytes / size / 4 + 2))
            });
            messages += waiting.messages.min(fitting).min(MAX_TAKE);
            waiting.is_asked = true;
        }
        (messages.min(MAX_TAKE) as u32, self.waiting.iter().filter_map(|waiting| waiting.deadline).min())
    }

    /// Gives a message of this size to the next request that has room for it. Returns whether there was one.
    pub(crate) fn serve(
        &mut self,
        size: u64,
        now: Instant,
        send: impl FnOnce(&T),
        tell: &mut impl FnMut(&T, Notice),
    ) -> bool {
        self.typical_bytes = Some(size.max(1));
        while let Some(full) = self.waiting.front().filter(|first| first.bytes.is_some_and(|bytes| bytes < size)) {
            tell(&full.inbox, full.unfilled("409 Message Size Exceeds MaxBytes"));
            self.waiting.pop_front();
        }
        let Some(first) = self.waiting.front_mut() else { return false };
        send(&first.inbox);
        (first.messages, first.bytes, first.has_received) =
            (first.messages - 1, first.bytes.map(|bytes| bytes - size), true);
        first.beat_after(now);
        if first.request.no_wait {
            first.deadline = Some(now);
        }
        if first.messages == 0 && first.bytes > Some(0) {
            tell(&first.inbox, first.unfilled("409 Batch Completed"));
        } else if first.messages > 0 && first.bytes == Some(0) {
            // nats.js would go on counting the missing messages as requested, and at last request none.
            tell(&first.inbox, first.unfilled("409 Message Size Exceeds MaxBytes"));
        }
        if first.messages == 0 || first.bytes == Some(0) {
            self.waiting.pop_front();
        } else {
            self.waiting.rotate_left(1);
        }
        true
    }

    /// Ends the requests whose time was over when the log answered. Those that do not wait stay while it `has_more`.
    pub(crate) fn answered(&mut self, has_more: bool, now: Instant, tell: &mut impl FnMut(&T, Notice)) {
        self.waiting.retain(|waiting| {
            let is_over = waiting.is_asked
                && waiting.deadline.is_some_and(|at| at <= now)
                && !(has_more && waiting.request.no_wait);
            if is_over {
                tell(&waiting.inbox, waiting.expiry());
            }
            !is_over
        });
    }

    /// When to call [`PullQueue::tick`].
    pub(crate) fn due(&self) -> Option<Instant> {
        self.waiting
            .iter()
            .flat_map(|waiting| [waiting.heartbeat_at, waiting.deadline.and_then(|at| at.checked_add(GRACE))])
            .flatten()
            .min()
    }

    /// Sends heartbeats, and ends the requests for which the log has not answered in time.
    pub(crate) fn tick(&mut self, now: Instant, tell: &mut impl FnMut(&T, Notice)) {
        self.waiting.retain_mut(|waiting| {
            let is_over = waiting.deadline.is_some_and(|at| now.saturating_duration_since(at) >= GRACE);
            if is_over {
                tell(&waiting.inbox, waiting.unfilled("408 Request Timeout"));
            } else if waiting.heartbeat_at.is_some_and(|at| at <= now) {
                tell(&waiting.inbox, Notice::Heartbeat);
                waiting.beat_after(now);
            }
            !is_over
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Serves messages of these sizes to requests, and returns what each inbox gets.
    fn outcome(requests: &[&str], sizes: &[u64]) -> Vec<(usize, Option<Notice>)> {
        let (mut queue, now, sent) = (PullQueue::new(), Instant::now(), std::cell::RefCell::new(Vec::new()));
        for (inbox, request) in requests.iter().enumerate() {
            queue.push(inbox, PullRequest::parse(request.as_bytes()).unwrap(), now);
        }
        queue.ask();
        let tell = &mut |inbox: &usize, notice| sent.borrow_mut().push((*inbox, Some(notice)));
        for size in sizes {
            queue.serve(*size, now, |inbox| sent.borrow_mut().push((*inbox, None)), tell);
        }
        queue.answered(false, now, tell);
        sent.into_inner()
    }

    #[test]
    fn requests_take_turns() {
        let expected = [(0, None), (1, None), (2, None), (1, None), (1, Some(Notice::NoMessages))];
        assert_eq!(outcome(&["1", r#"{"batch":3,"no_wait":true}"#, "5"], &[9; 4]), expected);
    }

    #[test]
    fn a_message_that_is_too_large_goes_to_the_next_request() {
        let full = Some(Notice::Unfilled("409 Message Size Exceeds MaxBytes", 4, 40));
        assert_eq!(
            outcome(&[r#"{"batch":5,"max_bytes":100}"#, "2"], &[60; 3]),
            [(0, None), (1, None), (0, full), (1, None)]
        );
    }
}
