//! The two kinds of result that a publisher can ask for.

/// What a publisher waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wants {
    /// Each delivery is queued for its subscriber, or dropped (level fire with a report).
    Queued,
    /// Each subscriber has confirmed (level acked).
    Confirmed,
}
