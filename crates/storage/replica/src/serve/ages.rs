//! Asks the leader how old messages are. Their dates do not tell, because a clock may have been set since.

use sinew_stream::Calendar;
use sinew_wire::codec;
use sinew_wire::stream::{Breach, Rejection, Response, StoredRun};

use super::caller::Caller;
use super::errand::{Errand, accepted};
use super::expiry::expiry_of;
use crate::host;

/// What the leader says about a message that it would store now.
#[derive(Debug, Clone, Copy)]
pub struct LogDate {
    /// Its date, which is steady if the log allows it.
    pub ms: u64,
    /// The bits to set in the `since_ms` of a fetch that goes by such dates.
    pub bits: u64,
    /// Whether the log would record its [mark](super::StoredMessage::mark).
    pub has_marks: bool,
}

impl Caller {
    /// The date that a message would get now. A leader before 0.1.4 does not tell. Cancel safe.
    pub async fn date(&self) -> Result<Option<LogDate>, Rejection> {
        let mut numbers = self.ages(0, &[]).await?;
        let Some(date) = numbers.pop() else { return Ok(None) };

        let has_marks = !numbers.is_empty();
        Ok(Some(LogDate { ms: date & !Calendar::STEADY, bits: date & Calendar::STEADY, has_marks }))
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
