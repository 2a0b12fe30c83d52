//! Tells a client how the copy of a stream is doing.

use sinew_wire::stream::{CopyDirection, CopyHealth, List, Rejection, Request, Response};

use super::caller::Caller;
use super::errand::Answer;

impl Caller {
    pub(super) async fn copy_health(self, name: String) -> Result<Answer, Rejection> {
        // A reader learns from this request too whether there is a leader. Replicas of all releases answer a listing.
        let list = List { name: Some(name.clone()), ..List::default() };
        if self.ask(&Request::List(list.clone())).await?.0 == Response::Interrupted {
            return Ok(Response::Interrupted.into());
        }

        let copy = match self.ask(&Request::Copies(List { stale: true, ..list })).await {
            Ok((Response::Copies(mut found, _), _)) => {
                found.pop().and_then(|info| Some((info.copy?, info.stream.last_seq)))
            }
            Ok(_) | Err(Rejection::Unavailable(_)) => return Ok(Response::Interrupted.into()),
            Err(_too_old_for_copies) => None,
        };
        let Some(((copy, last_seq), uplink)) = copy.zip(self.context.uplink.get()) else {
            return Ok(Response::CopyHealth(None).into());
        };

        let makes_room = self.context.local.state.read().can_make_room(&name);
        let is_to_hub = copy.direction == CopyDirection::ToHub;
        let mut health = uplink.0(name).await;
        if is_to_hub {
            // The holder's figure is up to 2 s old.
            health.backlog = last_seq.saturating_sub(copy.position.map_or(0, |position| position.seq));
        }
        Ok(Response::CopyHealth(Some(CopyHealth { is_to_hub, makes_room, ..health })).into())
    }
}
