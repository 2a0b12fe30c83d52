//! Asks the leader how old messages are. Their dates do not tell, because a clock may have been set since.

use sinew_stream::Calendar;
use sinew_wire::codec;
use sinew_wire::stream::{Breach, Rejection, Response, StoredRun};

use super::caller::Caller;
use super::errand::{Errand, accepted};
use super::expiry::expiry_of;
use crate::host;

impl Caller {
    /// The date that a message would get now, and the bits to set in the `since_ms` of a fetch that goes by such dates.
    /// They are steady if the log allows it. A leader before 0.1.4 does not tell. Cancel safe.
    pub async fn date(&self) -> Result<Option<(u64, u64)>, Rejection> {
        Ok(self.ages(0, &[]).await?.pop().map(|date| (date & !Calendar::STEADY, date & Calendar::STEADY)))
    }

    /// How many milliseconds a stored message with these headers may still be delivered to subscribers.
    pub fn time_to_live(&self, headers: &[u8]) -> Option<u64> {
        Some(expiry_of(headers)?.saturating_sub(self.context.local.log.hub_date()))
    }

    /// The age of each run of a page in milliseconds. Cancel safe.
    pub async fn ages(&self, stream_id: u64, runs: &[StoredRun]) -> Result<Vec<u64>, Rejection> {
        let asked: Vec<_> = runs.iter().map(|run| (run.first_seq, run.time_ms)).collect();
        let answer = self.context.router.ask(Errand::Ages { stream_id }, codec::encode(&asked).into()).await;

        match accepted(answer.response) {
            Ok(Response::Done) => codec::decode(&answer.entries).map_err(|error| Rejection::Store(error.to_string())),
            Ok(_) => Err(Rejection::Unavailable("the leader was lost".to_owned())),
            // The leader runs an earlier release.
            Err(rejection) if rejection == Rejection::from(Breach::Format) => {
                let now = host::wall_clock_ms();
                Ok(runs.iter().map(|run| now.saturating_sub(run.time_ms)).collect())
            }
            Err(rejection) => Err(rejection),
        }
    }
}
