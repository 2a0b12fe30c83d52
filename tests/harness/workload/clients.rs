//! The clients of the workload.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use futures::{StreamExt, future, stream};
use parking_lot::Mutex;
use sinew_client::Publisher;
use sinew_client::streams::{Bucket, Entry, Put, ReadEvent, Reader, StoredMessage, StreamError, Worker};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::keys::{Action, KeyOperation};
use super::messages::{Outcome, Received};

pub(super) const KEYS: usize = 3;

/// The payload of the message that ends the stream.
pub(super) const END: &str = "end";

/// The pause between two bursts of a publisher, and between two operations of a bucket's client.
pub(super) const STEP: Duration = Duration::from_millis(20);

const IN_FLIGHT: usize = 4_096;

/// What the clients share.
#[derive(Debug, Default)]
pub(super) struct Progress {
    pub(super) stopping: AtomicBool,
    pub(super) acknowledged: AtomicU64,
    /// The time of the last acknowledgement to any publisher, and the longest time without one.
    pub(super) gaps: Mutex<(Option<Instant>, Duration)>,
    /// A logical clock. It also provides unique values.
    clock: AtomicU64,
}

impl Progress {
    fn tick(&self) -> u64 {
        self.clock.fetch_add(1, Ordering::SeqCst) + 1
    }

    pub(super) fn end_gap(&self) {
        let (last, longest) = &mut *self.gaps.lock();
        *longest = last.replace(Instant::now()).map_or(*longest, |last| last.elapsed().max(*longest));
    }
}

fn outcome(result: &Result<u64, StreamError>) -> Outcome {
    match result {
        Ok(seq) => Outcome::Stored(*seq),
        Err(StreamError::Unknown(_)) => Outcome::Unknown,
        Err(_) => Outcome::Failed,
    }
}

pub(super) async fn publish(
    publisher: Publisher,
    index: usize,
    burst: usize,
    size: usize,
    progress: Arc<Progress>,
) -> Vec<Outcome> {
    let mut steps = interval(STEP);
    steps.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let due = stream::poll_fn(|cx: &mut std::task::Context<'_>| steps.poll_tick(cx).map(Some))
        .flat_map(|_| stream::iter(0..burst))
        .boxed();
    let due = due.take_while(|_| future::ready(!progress.stopping.load(Ordering::Relaxed)));
    let sent =
        due.enumerate().then(|(number, _)| publisher.send_durable(format!("{:size$}", format!("{index} {number}"))));
    let mut results = sent.map(|receipt| async { Ok(receipt?.await?.seq) }).buffered(IN_FLIGHT).boxed();
    let mut outcomes = Vec::new();
    while let Some(result) = results.next().await {
        if result.is_ok() {
            progress.acknowledged.fetch_add(1, Ordering::Relaxed);
            progress.end_gap();
        }
        outcomes.push(outcome(&result));
    }
    outcomes
}

fn parse(message: &StoredMessage) -> Result<Received> {
    let (publisher, number) = std::str::from_utf8(message.payload())?.split_once(' ').context("a damaged payload")?;
    Ok(Received { seq: message.seq(), publisher: publisher.parse()?, number: number.trim_end().parse()? })
}

pub(super) async fn read(mut reader: Reader) -> Result<Vec<Received>> {
    let mut received = Vec::new();
    loop {
        match reader.next().await? {
            ReadEvent::Message(message) if message.payload() == END => return Ok(received),
            ReadEvent::Message(message) => received.push(parse(&message)?),
            ReadEvent::Lagged(missed) => bail!("{missed} messages are missing after {:?}", received.last()),
            _ => {}
        }
    }
}

/// Returns when every message before the end was delivered at least once.
pub(super) async fn work(mut worker: Worker) -> Result<()> {
    let (mut first_missing, mut later, mut end) = (1, HashSet::new(), u64::MAX);
    while first_missing <= end {
        let message = worker.next().await.with_context(|| format!("the worker ended: {:?}", worker.end_reason()))?;
        if message.payload() == END {
            end = end.min(message.seq());
        }
        later.insert(message.seq());
        message.ack();
        while later.remove(&first_missing) {
            first_missing += 1;
        }
    }
    Ok(())
}

pub(super) fn state(entry: &Entry) -> Result<(u64, u64)> {
    Ok((entry.revision, std::str::from_utf8(&entry.value)?.parse()?))
}

/// Gets, compares and sets, gets and puts each key in turn. Returns the operations by key.
pub(super) async fn use_keys(bucket: Bucket, progress: Arc<Progress>) -> Result<[Vec<KeyOperation>; KEYS]> {
    let (mut operations, mut revision) = (<[Vec<KeyOperation>; KEYS]>::default(), 0);
    for step in (0..).take_while(|_| !progress.stopping.load(Ordering::Relaxed)) {
        sleep(STEP).await;
        let (key, start) = (step / 4 % KEYS, progress.tick());
        let action = if step % 2 == 0 {
            let Ok(entry) = bucket.get(&key.to_string()).await else { continue };
            let value;
            (revision, value) = entry.as_ref().map_or(Ok((0, 0)), state)?;
            Action::Get(revision, value)
        } else {
            let condition = (step % 4 == 1).then_some(revision);
            let result =
                condition.into_iter().fold(bucket.put(&key.to_string(), start.to_string()), Put::if_revision).await;
            match result.as_ref().err().and_then(StreamError::current_revision) {
                Some(current) => Action::Conflict(revision, current),
                None => Action::Put(start, condition, outcome(&result)),
            }
        };
        operations[key].push(KeyOperation { start, end: progress.tick(), action });
    }
    Ok(operations)
}
