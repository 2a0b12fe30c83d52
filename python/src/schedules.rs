//! The schedules of queues and streams.

use bytes::Bytes;
use pyo3::prelude::*;
use sinew_client::streams::ScheduleInfo;

use crate::arguments::{Options, configure, headers, time, unknown};
use crate::arrays;
use crate::operation::Operation;
use crate::streams::Stream;
use crate::value::{none, value};
use crate::work::Queue;

#[pyfunction]
pub(crate) fn schedule(
    queue: &Queue,
    name: &str,
    payload: &Bound<'_, PyAny>,
    options: &Options<'_>,
) -> PyResult<Operation> {
    let payload = arrays::borrowed(payload)?;
    let scheduling = configure(queue.0.get()?.schedule(name, payload), options, |new, option, given| match option {
        "every" => Ok(new.every(time(given)?)),
        "cron" => Ok(new.cron(given.extract::<&str>()?)),
        // A `ZoneInfo` prints as its name.
        "time_zone" => Ok(new.time_zone(given.str()?.to_string())),
        "key" => Ok(new.key(given.extract::<&str>()?)),
        "headers" => headers(new, given, |new, key, value| new.header(key, value)),
        _ => unknown(),
    })?;
    Operation::new(async move { Ok(scheduling.await.map(|()| none())?) })
}

#[pyfunction]
pub(crate) fn unschedule(stream: &Stream, name: String) -> PyResult<Operation> {
    let stream = stream.filtered(Vec::new())?;
    Operation::new(async move { Ok(value(stream.unschedule(&name).await?)) })
}

#[pyfunction]
pub(crate) fn list_schedules(stream: &Stream) -> PyResult<Operation> {
    let stream = stream.filtered(Vec::new())?;
    Operation::new(async move {
        let rows = stream.schedules().await?.into_iter().map(|schedule| {
            let pause = schedule.pause_reason().map(str::to_owned);
            let ScheduleInfo { name, topic, every_ms, cron, time_zone, next_ms, payload, owner, owner_known, .. } =
                schedule;
            (name, topic, every_ms, cron, time_zone, next_ms, payload.map(Bytes::from), owner, owner_known, pause)
        });
        Ok(value(rows.collect::<Vec<_>>()))
    })
}
