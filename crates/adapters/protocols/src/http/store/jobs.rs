//! Jobs: push, take and acknowledge. Each take is a worker of its own, which the job's receipt names.

use std::time::Duration;

use axum::http::StatusCode;
use axum::response::Response;
use serde_json::{Value, json};
use sinew_replica::serve::{StoreClient, StoredMessage, of_kind};
use sinew_wire::stream::{
    self as wire, Append, ConsumerInfo, ConsumerRef, JobQuery, JobState, Operation, OrderBy, Pull, Purge,
    QUEUE_CONSUMER, Rejection, Scope, Start, StreamConfig, StreamInfo, StreamKind, Verdict, bounded_error, check_name,
    job_key, job_topic,
};
use tokio::time::Instant;
use tracing::info;

use super::append::{receipt, store_body};
use super::pages::SEARCH_TIME;
use super::stored;
use crate::context::Context;
use crate::http::asked::{Asked, number};
use crate::http::error::{HttpError, done, ok};

/// How long a take waits. The usual proxy waits 30 s or more. Even a job that is ready needs a write to the log.
const WAIT: Duration = Duration::from_secs(20);
const MIN_WAIT: Duration = Duration::from_secs(1);

pub(super) async fn push(store: &StoreClient, context: &Context, asked: Asked) -> Result<Response, HttpError> {
    let queue = asked.name.clone();
    check_name(&queue)?;
    let topic = job_topic(&queue, asked.parameters.text("key"));
    let append = Append { topic, delay_ms: asked.parameters.millis("delay")?, ..Append::default() };
    let appended = store_body(store, context, append, Some(StreamConfig::queue(&queue)), asked).await?;
    Ok(ok(&receipt("queue", &queue, appended)))
}

fn reference(info: StreamInfo, name: &str, known: Option<&ConsumerInfo>) -> ConsumerRef {
    let filter = known.map(|consumer| consumer.config.filter.clone()).filter(|filter| !filter.is_empty());
    let topics = filter.unwrap_or(info.config.topics);
    ConsumerRef { stream: info.config.name, stream_id: info.id, name: name.to_owned(), topics }
}

pub(super) async fn take(
    store: &StoreClient,
    context: &Context,
    Asked { name: stream, parameters, .. }: Asked,
) -> Result<Response, HttpError> {
    let order = parameters.get("order-by", str::parse::<OrderBy>)?;
    let wait = parameters.get("wait", humantime::parse_duration)?.unwrap_or(WAIT);
    let (ack_wait, start) = (parameters.duration("ack-wait")?, parameters.start()?.unwrap_or(Start::First));
    let max_deliveries = parameters.positive("max-deliveries")?.map(|n| u32::try_from(n).unwrap_or(u32::MAX));
    let (named, name) = (parameters.text("consumer").is_some(), parameters.text("consumer").unwrap_or(QUEUE_CONSUMER));
    if !named && start != Start::First {
        parameters.refuse(&["from"], "a queue always starts with its first job")?;
    }

    let (info, known) = match store.consumer_info(&stream, name).await {
        Err(Rejection::NoLog | Rejection::NoSuchStream(_)) if !named => {
            store.ensure(&StreamConfig::queue(&stream)).await?;
            store.consumer_info(&stream, name).await?
        }
        found => found?,
    };
    if !named && info.config.kind != StreamKind::Queue {
        return Err(HttpError::bad_request(format!(
            "{stream} is a {}: add the parameter consumer=NAME",
            info.config.kind
        )));
    }
    let consumer = reference(info, name, known.as_ref());
    let is_as_asked = known.is_some_and(|ConsumerInfo { config, .. }| {
        ack_wait.is_none_or(|wait| wait == config.ack_wait) && max_deliveries.is_none_or(|n| n == config.max_deliveries)
    });
    if !is_as_asked {
        let consumer = consumer.clone();
        store.execute(Operation::Consume { consumer, filtered: false, start, ack_wait, max_deliveries }).await?;
    }
    if let Some(order) = order {
        // Reading the setting is cheaper than writing it with every take.
        let query = JobQuery { consumer: consumer.clone(), state: Some(JobState::Running), from: u64::MAX, max: 0 };
        if !store.jobs(query).await.is_ok_and(|page| page.order == order) {
            store.execute(Operation::Order(consumer.clone(), order)).await?;
        }
    }

    let mut worker = Worker { store, consumer, id: rand::random(), is_pulling: true };
    let Ok(taken) = tokio::time::timeout(wait.min(context.limits.max_deadline).max(MIN_WAIT), worker.pull()).await
    else {
        return Ok(done());
    };
    worker.is_pulling = !matches!(taken, Ok(_) | Err(Rejection::Denied(_)));
    let (job, ConsumerRef { stream, stream_id, name, .. }) = (taken?, &worker.consumer);
    let mut shown = stored::as_message(&job, None);
    shown["receipt"] = format!("{stream}.{name}.{stream_id}.{}.{}", job.seq, worker.id).into();
    if let Some(key) = job_key(&job.run.label.topic) {
        shown["key"] = key.into();
    }
    Ok(ok(&shown))
}

/// If the client leaves or the wait ends, a job that the pull gets all the same goes back to the queue.
struct Worker<'a> {
    store: &'a StoreClient,
    consumer: ConsumerRef,
    id: u64,
    is_pulling: bool,
}

impl Worker<'_> {
    async fn pull(&self) -> Result<StoredMessage, Rejection> {
        let mut pull = Pull { consumer: self.consumer.clone(), worker: self.id, number: 0, max: 1 };
        loop {
            pull.number += 1;
            if let Some(job) = self.store.pull(&pull).await?.messages.pop() {
                return Ok(job);
            }
        }
    }
}

impl Drop for Worker<'_> {
    fn drop(&mut self) {
        if self.is_pulling {
            self.store.release(self.consumer.clone(), self.id);
        }
    }
}

#[derive(Clone, Copy)]
pub(super) struct JobReceipt<'a> {
    stream: &'a str,
    name: &'a str,
    stream_id: u64,
    pub(super) seq: u64,
    worker: u64,
}

impl<'a> JobReceipt<'a> {
    pub(super) fn parse(receipt: &'a str) -> Result<Self, HttpError> {
        let parts: Vec<_> = receipt.split('.').collect();
        let numbers: Option<Vec<u64>> = parts.iter().skip(2).map(|part| part.parse().ok()).collect();
        let (&[stream, name, ..], Some(&[stream_id, seq, worker])) = (&parts[..], numbers.as_deref()) else {
            return Err(HttpError::bad_request("this is not the receipt of a job"));
        };
        Ok(Self { stream, name, stream_id, seq, worker })
    }

    pub(super) async fn consumer(self, store: &StoreClient) -> Result<ConsumerRef, Rejection> {
        let (info, known) = store.consumer_info(self.stream, self.name).await?;
        Ok(ConsumerRef { stream_id: self.stream_id, ..reference(info, self.name, known.as_ref()) })
    }
}

pub(super) async fn acknowledge(
    store: &StoreClient,
    Asked { name: receipt, parameters, .. }: Asked,
) -> Result<Response, HttpError> {
    let receipt = JobReceipt::parse(&receipt)?;
    let JobReceipt { stream, name, seq, worker, .. } = receipt;

    // The outcome is in a spelling that is not understood, and the default would delete the job.
    let seems_to_name_one = parameters.has_other_body || parameters.all("as").next().is_some();
    if seems_to_name_one && parameters.text("as").is_none() {
        info!(stream, consumer = name, seq, "refused an acknowledgement that names no outcome");
        return Err(HttpError::bad_request("the request names no outcome: add ?as=done, retry, progress or dead"));
    }

    let delay = parameters.get("delay", humantime::parse_duration)?;
    let retry = Verdict::Retry(delay.map(|delay| u64::try_from(delay.as_millis()).unwrap_or(u64::MAX)));
    let verdicts =
        [("done", Verdict::Done), ("retry", retry), ("progress", Verdict::Progress), ("dead", Verdict::Dead)];
    let verdict = parameters.choice("as", &verdicts)?.unwrap_or(Verdict::Done);
    if verdict != retry {
        parameters.refuse(&["delay"], "it needs as=retry")?;
    }
    let error = parameters.text("error").map(|error| bounded_error(error).to_owned());
    if error.is_some() && matches!(verdict, Verdict::Done | Verdict::Progress) {
        parameters.refuse(&["error"], "it needs as=retry or as=dead")?;
    }

    let consumer = receipt.consumer(store).await?;
    let operation = match error {
        Some(error) => Operation::Fail { consumer, worker, seq, verdict, error },
        None if verdict == Verdict::Progress => Operation::Renew { consumer, worker, deliveries: vec![(seq, 0)] },
        None => Operation::Ack { consumer, worker, verdict, ranges: vec![(seq, seq)] },
    };

    let answer = store.respond_to(operation).await?;
    let mut response = done();
    if let wire::Response::Renewed { left_ms, .. } = answer {
        response.headers_mut().insert("sinew-time-left-ms", left_ms.into());
    }
    Ok(response)
}

pub(super) async fn cancel(store: &StoreClient, Asked { name, second, .. }: Asked) -> Result<Response, HttpError> {
    let seq = number(&second)?;
    let info = of_kind(store.find(&name).await?, StreamKind::Queue)?;
    let scope = Scope { stream: info.config.name, stream_id: info.id, topics: info.config.topics, filtered: false };

    match store.purge(Operation::Purge(Purge { scope, from: seq, through: seq, limit: 1 })).await? {
        (0, _) => Err(HttpError(StatusCode::NOT_FOUND, format!("{name} has no open job {seq}"))),
        _ => Ok(done()),
    }
}

pub(super) async fn list(
    store: &StoreClient,
    Asked { name: stream, parameters, .. }: Asked,
) -> Result<Response, HttpError> {
    let state = parameters.get("state", str::parse::<JobState>)?;
    let from = parameters.get("after", str::parse::<u64>)?.unwrap_or(0).saturating_add(1);
    let max = parameters.limit()? as u32;
    let name = parameters.text("consumer").unwrap_or(QUEUE_CONSUMER);

    let (info, known) = store.consumer_info(&stream, name).await?;
    let consumer = reference(info, name, known.as_ref());
    let query = JobQuery { consumer, state, from, max };

    let deadline = Instant::now() + SEARCH_TIME;
    let mut page = store.jobs(query.clone()).await?;
    while let Some(from) = page.next.filter(|_| page.jobs.is_empty() && Instant::now() < deadline) {
        page = store.jobs(JobQuery { from, ..query.clone() }).await?;
    }

    Ok(ok(&json!({
        "order_by": page.order.to_string(),
        "jobs": page.jobs.iter().map(crate::json::job).collect::<Value>(),
        "next": page.next.map(|next| next.saturating_sub(1)),
    })))
}
