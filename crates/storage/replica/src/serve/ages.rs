//! Asks the leader how old messages are. Their dates do not tell, because a clock may have been set since.

use sinew_stream::Calendar;
use sinew_wire::codec;
use sinew_wire::stream::{Rejection, Response, StoredRun};

use super::caller::Caller;
use super::errand::{Errand, accepted};
use super::expiry::expiry_of;

/// The bit in the `since_ms` of a fetch that goes by the dates of [`Caller::date`].
pub const STEADY_DATE: u64 = Calendar::STEADY;

impl Caller {
    /// The [steady date](Calendar::steady_date) that a message would get now. To fetch by such a date, set
    /// [`STEADY_DATE`] in it. Cancel safe.
    pub async fn date(&self) -> Result<u64, Rejection> {
        let date = self.ages(0, &[]).await?.pop();
        date.map(|date| date & !STEADY_DATE).ok_or_else(|| Rejection::Store("the leader has sent no date".to_owned()))
    }

    /// How many milliseconds a stored message with these headers may still be delivered to subscribers.
    pub fn time_to_live(&self, headers: &[u8]) -> Option<u64> {
        Some(expiry_of(headers)?.saturating_sub(self.context.local.log.hub_date()))
    }

    /// The age of each run of a page in milliseconds. Cancel safe.
    pub async fn ages(&self, stream_id: u64, runs: &[StoredRun]) -> Result<Vec<u64>, Rejection> {
        let asked: Vec<_> = runs.iter().map(|run| (run.first_seq, run.time_ms)).collect();
        let answer = self.context.router.ask(Errand::Ages { stream_id }, codec::encode(&asked).into()).await;

        match accepted(answer.response)? {
            Response::Done => codec::decode(&answer.entries).map_err(|error| Rejection::Store(error.to_string())),
            _ => Err(Rejection::Unavailable("the leader was lost".to_owned())),
        }
    }
}
