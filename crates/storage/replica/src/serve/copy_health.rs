//! Tells a client how a copy is doing, whether its origin is across the uplink or in the same log.

use bytes::Bytes;
use sinew_wire::codec;
use sinew_wire::stream::{CopyDirection, CopyHealth, List, Rejection, Request, Response, SourceState};

use super::caller::Caller;
use super::errand::{Answer, Errand, accepted};

/// A smaller backlog is usual while a busy origin is being followed.
const FAR_BEHIND: u64 = 10_000;

impl Caller {
    pub(super) async fn copy_health(self, name: String) -> Result<Answer, Rejection> {
        // A reader learns from this request too whether there is a leader. Replicas of all releases answer a listing.
        let list = List { name: Some(name.clone()), ..List::default() };
        if self.ask(&Request::List(list)).await?.0 == Response::Interrupted {
            return Ok(Response::Interrupted.into());
        }

        self.ask_health(&name).await.map(Answer::from)
    }

    /// Answers with [`Response::CopyHealth`], or [`Response::Interrupted`]. It does not check for a leader.
    pub(super) async fn ask_health(&self, name: &str) -> Result<Response, Rejection> {
        let list = List { name: Some(name.to_owned()), stale: true, ..List::default() };
        let found = match self.ask(&Request::Copies(list)).await {
            Ok((Response::Copies(mut found, _), _)) => found.pop(),
            Ok(_) | Err(Rejection::Unavailable(_)) => return Ok(Response::Interrupted),
            Err(_too_old_for_copies) => None,
        };
        let Some(info) = found else { return Ok(Response::CopyHealth(None)) };
        let Some((copy, uplink)) = info.copy.zip(self.context.uplink.get()) else {
            return self.health_of_sources(info.stream.id).await;
        };

        let makes_room = self.context.local.state.read().can_make_room(name);
        let is_to_hub = copy.direction == CopyDirection::ToHub;
        let mut health = uplink.0(name.to_owned()).await;
        if is_to_hub {
            // The holder's figure is up to 2 s old.
            health.backlog = info.stream.last_seq.saturating_sub(copy.position.map_or(0, |position| position.seq));
        }
        Ok(Response::CopyHealth(Some(CopyHealth { is_to_hub, makes_room, ..health })))
    }

    async fn health_of_sources(&self, stream_id: u64) -> Result<Response, Rejection> {
        let answer = self.context.router.ask(Errand::Sources { stream_id }, Bytes::new()).await;
        let states: Vec<SourceState> = match accepted(answer.response) {
            Ok(Response::Done) => {
                codec::decode(&answer.entries).map_err(|error| Rejection::Store(error.to_string()))?
            }
            Ok(_) | Err(Rejection::Unavailable(_)) => return Ok(Response::Interrupted),
            Err(_too_old_for_sources) => Vec::new(),
        };

        let backlog: u64 = states.iter().map(|state| state.lag).sum();
        let stall = states.iter().find_map(|state| state.problem.clone());
        let problem = stall.or_else(|| (backlog >= FAR_BEHIND).then(|| "the copy is far behind its origin".to_owned()));
        let health = CopyHealth { backlog, problem, ..CopyHealth::default() };
        Ok(Response::CopyHealth((!states.is_empty()).then_some(health)))
    }
}
