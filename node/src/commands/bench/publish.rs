use std::time::{Duration, Instant};

use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt, stream};
use indicatif::ProgressBar;
use serde::Serialize;
use sinew_client::{Client, PublishError, Publisher, Report};
use tokio::task::coop::{Unconstrained, unconstrained};

use super::embedded::wait_for_subscriber;
use super::pace::Schedule;
use super::payload::now_ns;
use super::report::{grouped, rates, round};
use super::source::Source;
use crate::cli::{BenchPublish, Common, Level};
use crate::commands::publish::{check_deadline, sum};
use crate::exit::Code;
use crate::output::Output;

/// Most messages handed to the SDK at once.
const BATCH: usize = 256;

/// Payload bytes handed to the SDK at once.
const BATCH_BYTES: usize = 32 << 10;

/// Acknowledged batches of one publisher under way at once.
const BATCHES_IN_FLIGHT: usize = 16;

/// Single acknowledged messages under way at once.
const MESSAGES_IN_FLIGHT: usize = 1_024;

pub(crate) async fn run(bench: &BenchPublish, common: &Common, output: Output) -> anyhow::Result<Code> {
    check_deadline(bench.level, common)?;
    let clients = super::connections(common, bench.publishers, "sinew bench pub").await?;
    let publishers = clients.iter().zip(0..).map(|(client, index)| Source::new(bench, client, index));
    let publishers = publishers.collect::<Result<Vec<_>, _>>()?;
    if bench.embed.is_some() {
        wait_for_subscriber(publishers[0].topic(0), common.timeout()).await?;
    }
    let bar = output.shows_progress().then(|| ProgressBar::new(bench.count));
    let load = Load { bench, timeout: common.timeout(), bar: bar.as_ref() };

    let start = Instant::now();
    let report = match (bench.rate.map(|rate| Schedule::new(now_ns(), rate)), bench.level) {
        (_, Level::Durable) => {
            super::streams::publish(bench, &publishers, output).await?;
            super::close(&clients).await;
            return Ok(Code::Ok);
        }
        (Some(schedule), Level::Fire) => load.paced_fire(&publishers, schedule).await.map(|()| Report::default())?,
        (Some(schedule), Level::Acked) => load.paced_acked(&publishers, schedule).await?,
        (None, _) => load.full_speed(&publishers).await?,
    };
    if bench.level == Level::Fire {
        try_join_all(clients.iter().map(Client::flush)).await?;
    }
    let secs = start.elapsed().as_secs_f64();

    if let Some(bar) = &bar {
        bar.finish_and_clear();
    }
    let (msgs_per_s, mb_per_s) = rates(bench.count, bench.count * bench.size as u64, secs);
    let Report { matched, delivered, dropped, unknown, .. } = report;
    let acked = (bench.level == Level::Acked).then_some(Acked { matched, delivered, dropped, unknown });
    let result = Sent { sent: bench.count, secs: round(secs, 1e6), msgs_per_s, mb_per_s, acked };
    output.measured(&result, result.words())?;
    try_join_all(clients.iter().map(Client::close)).await?;
    Ok(if report.is_complete() { Code::Ok } else { Code::TimedOut })
}

/// The messages to send.
struct Load<'a> {
    bench: &'a BenchPublish,
    timeout: Duration,
    bar: Option<&'a ProgressBar>,
}

impl Load<'_> {
    /// Publishes at full speed. At level acked, returns the sum of the reports.
    async fn full_speed(&self, publishers: &[Source]) -> anyhow::Result<Report> {
        let n = publishers.len() as u64;
        let share = |index: u64| self.bench.count / n + u64::from(index < self.bench.count % n);
        let shares = publishers.iter().zip((0..n).map(share));
        if self.bench.level == Level::Fire {
            try_join_all(shares.map(|(publisher, share)| self.fire(publisher, share))).await?;
            return Ok(Report::default());
        }
        let reports = try_join_all(shares.map(|(publisher, share)| self.acked(publisher, share))).await?;
        Ok(reports.into_iter().fold(Report::default(), sum))
    }

    /// The number of payloads that are prepared at once.
    fn batch(&self) -> usize {
        (BATCH_BYTES / self.bench.size).clamp(1, BATCH)
    }

    fn payloads(&self, count: usize) -> Vec<Vec<u8>> {
        vec![vec![b'.'; self.bench.size]; count]
    }

    async fn fire(&self, publisher: &Source, count: u64) -> Result<(), PublishError> {
        // The buffers are reused: the SDK copies them.
        let mut payloads = self.payloads(self.batch());
        let mut number = 0;
        while number < count {
            let batch = stamp(publisher, &mut payloads, number, count);
            if self.bench.topics.is_some() {
                for (number, payload) in (number..).zip(batch) {
                    publisher.topic(number).publish(payload).await?;
                }
            } else {
                publisher.topic(number).publish_batch(batch).await?;
            }
            number += batch.len() as u64;
            self.progress(batch.len());
        }
        Ok(())
    }

    async fn acked(&self, publisher: &Source, count: u64) -> Result<Report, PublishError> {
        let step = if self.bench.topics.is_some() { 1 } else { self.batch() as u64 };
        let in_flight = if self.bench.topics.is_some() { MESSAGES_IN_FLIGHT } else { BATCHES_IN_FLIGHT };
        let send = |number: u64| async move {
            let mut payloads = self.payloads(step as usize);
            let batch = stamp(publisher, &mut payloads, number, count);
            let report = publisher.topic(number).publish_batch_acked(batch, self.timeout).await?;
            self.progress(batch.len());
            Ok(report)
        };
        let batches = stream::iter((0..count.div_ceil(step)).map(|batch| batch * step)).map(send).map(in_order);
        batches.buffered(in_flight).try_fold(Report::default(), |a, b| async move { Ok(sum(a, b)) }).await
    }

    /// Sends each message when it is due, using the publishers round-robin.
    async fn paced_fire(&self, publishers: &[Source], schedule: Schedule) -> Result<(), PublishError> {
        let mut payload = vec![b'.'; self.bench.size];
        let mut number = 0;
        while number < self.bench.count {
            schedule.wait(number).await;
            let first = number;
            while number < self.bench.count && schedule.is_due(number) {
                self.turn(publishers, schedule, number, &mut payload).publish(&payload).await?;
                number += 1;
            }
            self.progress((number - first) as usize);
        }
        Ok(())
    }

    async fn paced_acked(&self, publishers: &[Source], schedule: Schedule) -> Result<Report, PublishError> {
        let send = |number: u64| async move {
            let mut payload = vec![b'.'; self.bench.size];
            let publisher = self.turn(publishers, schedule, number, &mut payload);
            let report = publisher.publish_acked(&payload, self.timeout).await?;
            self.progress(1);
            Ok(report)
        };
        let due = stream::iter(0..self.bench.count).then(|number| async move {
            schedule.wait(number).await;
            number
        });
        due.map(send)
            .map(in_order)
            .buffer_unordered(MESSAGES_IN_FLIGHT)
            .try_fold(Report::default(), |a, b| async move { Ok(sum(a, b)) })
            .await
    }

    /// Picks the publisher of message `number`, and writes its sequence number and due time into the payload.
    fn turn<'p>(&self, publishers: &'p [Source], schedule: Schedule, number: u64, payload: &mut [u8]) -> &'p Publisher {
        let n = publishers.len() as u64;
        let publisher = &publishers[(number % n) as usize];
        publisher.write(payload, schedule.due_ns(number), number / n);
        publisher.topic(number / n)
    }

    fn progress(&self, messages: usize) {
        if let Some(bar) = self.bar {
            bar.inc(messages as u64);
        }
    }
}

/// Keeps concurrent publishes in the order of their first poll. Tokio wakes futures that ran out of cooperative budget
/// in reverse order, so the budget is turned off.
fn in_order<F: Future>(publish: F) -> Unconstrained<F> {
    unconstrained(publish)
}

/// Writes time and numbers from `number` on into as many payloads as are left to send.
#[inline]
fn stamp<'p>(publisher: &Source, payloads: &'p mut [Vec<u8>], number: u64, count: u64) -> &'p [Vec<u8>] {
    let left = usize::try_from(count - number).unwrap_or(usize::MAX);
    let n = payloads.len().min(left);
    let now = now_ns();
    for (number, payload) in (number..).zip(&mut payloads[..n]) {
        publisher.write(payload, now, number);
    }
    &payloads[..n]
}

/// The result of `bench pub`.
#[derive(Debug, Serialize)]
struct Sent {
    sent: u64,
    secs: f64,
    msgs_per_s: f64,
    mb_per_s: f64,
    #[serde(flatten)]
    acked: Option<Acked>,
}

/// Deliveries: messages times subscribers.
#[derive(Debug, Serialize)]
struct Acked {
    matched: u64,
    delivered: u64,
    dropped: u64,
    unknown: u64,
}

impl Sent {
    fn words(&self) -> String {
        let Self { sent, secs, msgs_per_s, mb_per_s, acked } = self;
        let mut words = format!(
            "sent {} messages in {secs:.3} s: {} msg/s, {mb_per_s} MB/s",
            grouped(*sent),
            grouped(*msgs_per_s as u64)
        );
        if let Some(Acked { matched, delivered, dropped, unknown }) = acked {
            words.push_str(&format!("; {delivered} of {matched} delivered, {dropped} dropped, {unknown} unknown"));
        }
        words
    }
}
