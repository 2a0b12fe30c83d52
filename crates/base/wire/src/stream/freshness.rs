//! What a client may learn while no leader answers. The SDK and the node's other protocols share this rule.
//!
//! Every read that works without a leader starts by listing its stream. That listing is confirmed by the leader, or it
//! is [marked](super::StreamInfo::is_stale). Only a leader can say that there is no such stream.

use std::time::Duration;

use super::error::Rejection;
use super::response::Response;

/// How long a listing waits for the leader before it asks any replica.
pub const LEADER_WAIT: Duration = Duration::from_secs(2);

/// Whose answer a listing takes next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    /// The leader's if it comes soon, so that reading goes on without one.
    PreferLeader,
    /// That of any replica.
    AnyReplica,
    /// Only the leader's, as for a listing that a change is based on.
    Leader,
}

impl Freshness {
    /// The request's [`stale`](super::List::stale).
    pub const fn allows_stale(self) -> bool {
        matches!(self, Self::AnyReplica)
    }

    /// The request's time limit, unless it is the caller's usual one.
    pub const fn limit(self) -> Option<Duration> {
        if matches!(self, Self::PreferLeader) { Some(LEADER_WAIT) } else { None }
    }

    /// Takes the answer to the request, and returns what the client may see. With `None`, ask again.
    pub fn judge(&mut self, answer: Result<Response, Rejection>) -> Option<Result<Response, Rejection>> {
        *self = match (*self, answer) {
            (Self::PreferLeader, Err(Rejection::Unavailable(_))) => Self::AnyReplica,
            (Self::AnyReplica, Err(Rejection::NoSuchStream(_))) => Self::Leader,
            (Self::AnyReplica, Ok(response)) => match marked(response) {
                Some(response) => return Some(Ok(response)),
                None => Self::Leader,
            },
            (_, answer) => return Some(answer),
        };
        None
    }
}

/// `None` if it says that there is nothing, which has no place for a mark.
fn marked(mut response: Response) -> Option<Response> {
    match &mut response {
        Response::Streams(streams, next) if !streams.is_empty() || next.is_some() => {
            streams.iter_mut().for_each(|stream| stream.is_stale = true);
        }
        // It follows a listing of the stream, and is empty in a log without copies.
        Response::Copies(copies, _) => copies.iter_mut().for_each(|copy| copy.stream.is_stale = true),
        _ => return None,
    }
    Some(response)
}

#[test]
fn only_a_leader_says_that_there_is_nothing() {
    let no_leader = Err(Rejection::Unavailable(String::new()));
    for nothing in [Ok(Response::Streams(Vec::new(), None)), Err(Rejection::NoSuchStream("a".to_owned()))] {
        let mut freshness = Freshness::PreferLeader;
        assert_eq!(freshness.judge(no_leader.clone()), None);
        assert_eq!(freshness.judge(nothing.clone()), None);

        assert!(!freshness.allows_stale());
        assert_eq!(freshness.judge(no_leader.clone()), Some(no_leader.clone()));
        assert_eq!(freshness.judge(nothing.clone()), Some(nothing));
    }
}
