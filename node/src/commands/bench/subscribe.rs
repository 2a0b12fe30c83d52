use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::future::poll_fn;
use std::pin::pin;
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt, TryStreamExt, stream};
use indicatif::ProgressBar;
use serde::Serialize;
use sinew_client::{Client, PeerId, Run, RunEvent, SubscribeError, Subscription};

use super::arrivals::Arrivals;
use super::payload::{self, now_ns};
use super::report::{Latencies, Percentiles, grouped, rates, round};
use crate::cli::{BenchSubscribe, Common};
use crate::commands::connect::{close_on_error, settle, within};
use crate::commands::signals::Signals;
use crate::exit::{Code, failure};
use crate::output::Output;

/// How often progress is checked.
const TICK: Duration = Duration::from_millis(50);

/// The benchmark ends after this many ticks (2 s) without a message, once the first has arrived.
const SILENT_TICKS: u32 = 40;

/// Subscribe requests in flight at once.
const SUBSCRIBING: usize = 64;

/// Messages that were waiting together share a reading of the clock, up to this many.
const PER_READING: usize = 32;

pub(crate) async fn run(bench: &BenchSubscribe, common: &Common, output: Output) -> anyhow::Result<Code> {
    let connections = bench.connections.unwrap_or(bench.subscribers).min(bench.subscribers);
    let mut signals = Signals::listen()?;
    let clients = signals.unless(super::connections(common, connections, "sinew bench sub")).await?;
    close_on_error(&clients, receive_all(bench, common, &clients, signals, output)).await
}

async fn receive_all(
    bench: &BenchSubscribe,
    common: &Common,
    clients: &[Client],
    mut signals: Signals,
    output: Output,
) -> anyhow::Result<Code> {
    let begin = |i: u32| {
        let client = &clients[i as usize % clients.len()];
        let subscribe = client.subscription(&bench.pattern).policy(bench.policy.into()).subscribe();
        within(common.timeout(), "subscribe", subscribe)
    };
    let subscriptions: Vec<Subscription> =
        stream::iter(0..bench.subscribers).map(begin).buffered(SUBSCRIBING).try_collect().await?;
    settle(clients, common, output).await?;

    let tally = RefCell::new(Tally::default());
    let expected = bench.count * u64::from(bench.subscribers);
    let bar = output.shows_progress().then(|| ProgressBar::new(expected));
    let receivers = join_all(subscriptions.into_iter().map(|one| receive(one, bench.count, &tally)));
    let ended = tokio::select! {
        ended = receivers => ended.into_iter().collect(),
        () = silence(&tally, bar.as_ref()) => Ok(()),
        () = signals.next() => Err(failure(Code::Failure, "interrupted")),
    };
    if let Some(bar) = &bar {
        bar.finish_and_clear();
    }
    // Print the partial result before reporting an error.
    let result = tally.borrow().result(expected);
    output.measured(&result, &result)?;
    ended?;
    super::close(clients).await;
    Ok(Code::Ok)
}

/// Receives `count` distinct messages. Fails if the subscription ends first.
async fn receive(mut subscription: Subscription, count: u64, tally: &RefCell<Tally>) -> anyhow::Result<()> {
    let mut publishers = Publishers::default();
    let mut distinct = 0;
    let mut now = 0;
    let mut since_reading = PER_READING;
    while distinct < count {
        let event = {
            let mut next = pin!(subscription.next_run());
            let noting_waits = poll_fn(|cx| {
                let polled = next.as_mut().poll(cx);
                if polled.is_pending() {
                    since_reading = PER_READING;
                }
                polled
            });
            noting_waits.await
        };
        if since_reading >= PER_READING {
            now = now_ns();
            since_reading = 0;
        }

        match event {
            Some(RunEvent::Run(run)) => {
                since_reading += run.len();
                distinct += tally.borrow_mut().run(&run, &mut publishers, now);
            }
            Some(RunEvent::Lagged(missed)) => tally.borrow_mut().missed += missed,
            Some(_) => {}
            None => return Err(subscription.end_reason().unwrap_or(SubscribeError::Closed).into()),
        }
    }
    Ok(())
}

/// Returns when messages have stopped arriving. It counts ticks, not time, so that a pause of this process is not
/// mistaken for silence.
async fn silence(tally: &RefCell<Tally>, bar: Option<&ProgressBar>) {
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let (mut seen, mut quiet) = (0, 0);
    while quiet < SILENT_TICKS {
        ticks.tick().await;
        let received = tally.borrow().received;
        if let Some(bar) = bar {
            bar.set_position(received);
        }
        quiet = if received > 0 && received == seen { quiet + 1 } else { 0 };
        seen = received;
    }
}

/// One subscriber's arrivals, by the publisher's instance and identity.
type Publishers = BTreeMap<(u64, PeerId), Arrivals>;

/// Totals over all subscribers, which share one thread.
#[derive(Default)]
struct Tally {
    received: u64,
    bytes: u64,
    duplicated: u64,
    reordered: u64,
    missed: u64,
    first_ns: u64,
    last_ns: u64,
    latencies: Latencies,
}

impl Tally {
    /// Counts a run; returns how many of its messages were new.
    fn run(&mut self, run: &Run, publishers: &mut Publishers, now: u64) -> u64 {
        let arrivals = publishers.entry((run.instance(), run.publisher())).or_default();
        let before = (arrivals.duplicated, arrivals.reordered);
        let (mut messages, mut bytes) = (0, 0);
        for message in run {
            // Somebody else's message on the topic is not part of the measurement.
            let Some((sent, number)) = payload::read(message.payload()) else { continue };
            self.latencies.note(now.saturating_sub(sent));
            arrivals.note(number);
            messages += 1;
            bytes += message.payload().len() as u64;
        }
        if messages == 0 {
            return 0;
        }
        let duplicated = arrivals.duplicated - before.0;
        self.received += messages;
        self.bytes += bytes;
        self.duplicated += duplicated;
        self.reordered += arrivals.reordered - before.1;
        if self.first_ns == 0 {
            self.first_ns = now;
        }
        self.last_ns = self.last_ns.max(now);
        messages - duplicated
    }

    fn result(&self, expected: u64) -> Received {
        let received = self.received;
        let duplicated = self.duplicated;
        let secs = (self.last_ns - self.first_ns) as f64 / 1e9;
        let (msgs_per_s, mb_per_s) = rates(received, self.bytes, secs);
        Received {
            received,
            expected,
            lost: expected.saturating_sub(received - duplicated),
            duplicated,
            reordered: self.reordered,
            secs: round(secs, 1e6),
            msgs_per_s,
            mb_per_s,
            percentiles: self.latencies.summary(),
            missed: self.missed,
        }
    }
}

/// The result of `bench sub`.
#[derive(Debug, Serialize)]
struct Received {
    received: u64,
    expected: u64,
    /// Expected and not received.
    lost: u64,
    duplicated: u64,
    reordered: u64,
    /// From the first message to the last one.
    secs: f64,
    msgs_per_s: f64,
    mb_per_s: f64,
    #[serde(flatten)]
    percentiles: Percentiles,
    /// Lost messages that the node reported as missed.
    missed: u64,
}

impl fmt::Display for Received {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { received, expected, lost, duplicated, reordered, secs, msgs_per_s, mb_per_s, percentiles, missed } =
            self;
        writeln!(f, "received {} of {} messages in {secs:.3} s", grouped(*received), grouped(*expected))?;
        writeln!(f, "rate     {} msg/s, {mb_per_s} MB/s", grouped(*msgs_per_s as u64))?;
        writeln!(f, "lost     {lost} (announced {missed}), duplicated {duplicated}, reordered {reordered}")?;
        write!(f, "latency  {percentiles}")
    }
}
