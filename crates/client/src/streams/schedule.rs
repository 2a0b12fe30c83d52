//! Schedules, by which the store adds jobs itself.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::BoxFuture;
use serde::Serialize;
use sinew_connection::clock;
use sinew_wire::stream::{
    BadSchedule, Operation, Rejection, Request, Response, Schedule, ScheduleInfo, SchedulePage, Timing, job_topic,
};
use tokio::sync::oneshot;

use super::error::StreamError;
use super::publish::long_millis;
use super::queue::Queue;
use super::requests::check_size;
use super::stream::Stream;
use crate::draft::Draft;

impl Queue {
    /// Makes the store add this job again and again, once the result is awaited. Choose [`Scheduling::every`] or
    /// [`Scheduling::cron`]. It needs the permissions `manage` and `publish`.
    ///
    /// It replaces the schedule of this name. With the same timing its next tick stays, so a program may do this at
    /// each start. Payload and headers may have 48 KiB.
    ///
    /// The client's login becomes its [owner](ScheduleInfo::owner). Revoking that login pauses the schedule, until
    /// another login sets it again.
    ///
    /// # Errors
    /// The timing is missing or invalid, the job is too large, or a permission is missing. After
    /// [`StreamError::Unknown`] the schedule may be stored.
    pub fn schedule(&self, name: impl Into<String>, payload: impl AsRef<[u8]>) -> Scheduling {
        let draft = self.client.message(job_topic(&self.name, None)).payload(payload.as_ref().to_vec());
        Scheduling { queue: self.name.clone(), name: name.into(), draft, every: None, cron: None, time_zone: None }
    }

    /// Like [`Queue::schedule`], for a value that is written as [`Draft::json`] does.
    pub fn schedule_json<T: Serialize + ?Sized>(&self, name: impl Into<String>, job: &T) -> Scheduling {
        let scheduling = self.schedule(name, []);
        Scheduling { draft: scheduling.draft.json(job), ..scheduling }
    }

    /// All its schedules, sorted by name.
    ///
    /// # Errors
    /// Those of [`Stream::schedules`].
    pub async fn schedules(&self) -> Result<Vec<ScheduleInfo>, StreamError> {
        self.client.stream(&self.name).schedules().await
    }

    /// Removes a schedule, and returns whether it existed. The jobs that it has added stay.
    ///
    /// # Errors
    /// Those of [`Stream::unschedule`].
    pub async fn unschedule(&self, name: &str) -> Result<bool, StreamError> {
        self.client.stream(&self.name).unschedule(name).await
    }
}

impl Stream {
    /// All its schedules, sorted by name. They include those of NATS clients. Its filter does not apply.
    ///
    /// # Errors
    /// The stream does not exist, the client may not use it, or the store does not answer in time.
    pub async fn schedules(&self) -> Result<Vec<ScheduleInfo>, StreamError> {
        // A schedule that is replaced meanwhile comes again on a later page.
        let mut found = BTreeMap::new();
        let mut next = Some(0);
        while let Some(after) = next {
            let page = self.page_of_schedules(after).await?;
            next = page.next;
            found.extend(page.schedules.into_iter().map(|schedule| (schedule.name.clone(), schedule)));
        }
        Ok(found.into_values().collect())
    }

    async fn page_of_schedules(&self, after: u64) -> Result<Box<SchedulePage>, StreamError> {
        let request = Request::OwnedSchedules { stream: self.name.clone(), after, max: u32::MAX };

        match self.client.shared().ask(&request).await?.0 {
            Response::OwnedSchedules(page) => Ok(page),
            _ => Err(StreamError::Protocol),
        }
    }

    /// Removes a schedule, and returns whether it existed. What it has added stays.
    ///
    /// # Errors
    /// The stream does not exist, or the client may not manage it. After [`StreamError::Unknown`] the schedule may be
    /// removed.
    pub async fn unschedule(&self, name: &str) -> Result<bool, StreamError> {
        let operation = Operation::Schedule { stream: self.name.clone(), name: name.to_owned(), schedule: None };
        check_size(&operation)?;

        let (sender, response) = oneshot::channel();
        let shared = self.client.shared();
        shared.write_when_room(|writes| writes.push_asking(operation, sender, clock::now())).await?.await?;
        match response.await {
            Ok(Response::Purged { messages, .. }) => Ok(messages > 0),
            _ => Err(StreamError::Protocol),
        }
    }
}

/// A schedule that is not yet stored. Created by [`Queue::schedule`].
///
/// ```no_run
/// # use std::time::Duration;
/// # use sinew_client::streams::{Queue, StreamError};
/// # async fn example(reports: Queue) -> Result<(), StreamError> {
/// reports.schedule("refresh", "totals").every(Duration::from_secs(300)).await?;
/// reports.schedule("nightly", "all").cron("30 4 * * *").time_zone("Europe/Berlin").await?;
/// # Ok(())
/// # }
/// ```
#[must_use = "does nothing until awaited"]
#[derive(Debug)]
pub struct Scheduling {
    queue: String,
    name: String,
    draft: Draft<Vec<u8>>,
    every: Option<Duration>,
    cron: Option<String>,
    time_zone: Option<String>,
}

impl Scheduling {
    /// Adds a job each time that this has passed. It must be at least 1 s.
    pub fn every(self, interval: Duration) -> Self {
        Self { every: Some(interval), ..self }
    }

    /// Adds a job whenever minute, hour, day, month and weekday match, as in `30 2 * * mon-fri`. Seconds may come first.
    pub fn cron(self, pattern: impl Into<String>) -> Self {
        Self { cron: Some(pattern.into()), ..self }
    }

    /// The time zone of [`Scheduling::cron`], such as `Europe/Berlin`. Default UTC.
    pub fn time_zone(self, name: impl Into<String>) -> Self {
        Self { time_zone: Some(name.into()), ..self }
    }

    /// Gives each job a key, like [`Push::key`](crate::streams::Push::key).
    pub fn key(mut self, key: impl AsRef<str>) -> Self {
        self.draft.topic = job_topic(&self.queue, Some(key.as_ref())).into();
        self
    }

    /// Gives each job a header, like [`Draft::header`].
    pub fn header(self, key: impl AsRef<str>, value: impl AsRef<[u8]>) -> Self {
        Self { draft: self.draft.header(key, value), ..self }
    }

    fn timing(&self) -> Result<Timing, Rejection> {
        if let Some(step) = self.cron.as_deref().and_then(oversized_step) {
            return Err(BadSchedule::Timing.because(format_args!(
                "the step in {step} is larger than its field, so it would match only once in that field; for such an \
                 interval use `every`"
            )));
        }

        match (self.every, self.cron.clone(), self.time_zone.as_deref()) {
            (Some(interval), None, None) => Ok(Timing::Every(long_millis(interval))),
            (Some(_), None, Some(_)) => Err(BadSchedule::Timing.because("a time zone goes only with cron")),
            (None, Some(pattern), zone) => Ok(Timing::Cron { pattern, zone: zone.unwrap_or("UTC").to_owned() }),
            _ => Err(BadSchedule::Timing.because("it needs either every or cron")),
        }
    }
}

impl IntoFuture for Scheduling {
    type Output = Result<(), StreamError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let entry = self.draft.entry()?;
            let mut schedule = Box::new(Schedule::new(self.timing()?, self.draft.topic.to_string()));
            schedule.headers = entry.headers.to_vec();
            schedule.payload = entry.payload.to_vec();
            schedule.check()?;

            let operation = Operation::Schedule { stream: self.queue, name: self.name, schedule: Some(schedule) };
            self.draft.client.shared().execute(operation).await
        })
    }
}

/// A step such as `*/90` in the minutes, which cron takes for once an hour.
fn oversized_step(pattern: &str) -> Option<&str> {
    // From the weekday back to the second, which is optional.
    const VALUES: [u64; 6] = [7, 12, 31, 24, 60, 60];

    pattern.split_whitespace().rev().zip(VALUES).find_map(|(field, values)| {
        field.split(',').find(|part| {
            part.split_once('/').is_some_and(|(_, step)| step.parse().is_ok_and(|step: u64| step > values))
        })
    })
}
