//! `sinew bench pub --level durable` and `sinew bench replay`.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::Instant;

use anyhow::Result;
use futures::future::try_join_all;
use serde::Serialize;
use serde_json::json;
use sinew_client::streams::{ReadEvent, Receipt, Start};

use super::pace::Schedule;
use super::payload::now_ns;
use super::report::{Latencies, Percentiles, grouped, rates, round};
use super::source::Source;
use crate::cli::{BenchPublish, Common};
use crate::commands::streams::session::with_client;
use crate::exit::Code;
use crate::output::Output;

/// The latencies are from the publish, or from its due time with `--rate`, to the acknowledgement.
#[derive(Debug, Serialize)]
struct Acknowledged {
    sent: u64,
    secs: f64,
    msgs_per_s: f64,
    mb_per_s: f64,
    #[serde(flatten)]
    latency: Percentiles,
}

pub(super) async fn publish(bench: &BenchPublish, publishers: &[Source], output: Output) -> Result<()> {
    let (latencies, start) = (RefCell::new(Latencies::default()), Instant::now());
    let schedule = bench.rate.map(|rate| Schedule::new(now_ns(), rate));
    let shares = publishers
        .iter()
        .zip(0..)
        .map(|(publisher, first)| publish_share(bench, publisher, first, schedule, &latencies));
    try_join_all(shares).await?;
    let secs = start.elapsed().as_secs_f64();
    let (msgs_per_s, mb_per_s) = rates(bench.count, bench.count * bench.size as u64, secs);
    let latency = latencies.borrow().summary();
    let words = format!(
        "stored {} messages: {} a second, {mb_per_s} MB/s\n{latency}",
        grouped(bench.count),
        grouped(msgs_per_s as u64)
    );
    Ok(output
        .measured(&Acknowledged { sent: bench.count, secs: round(secs, 1e6), msgs_per_s, mb_per_s, latency }, words)?)
}

/// Publishes every Nth message from `first` on, where N is the number of publishers.
async fn publish_share(
    bench: &BenchPublish,
    publisher: &Source,
    first: u64,
    schedule: Option<Schedule>,
    latencies: &RefCell<Latencies>,
) -> Result<()> {
    let (step, mut number) = (u64::from(bench.publishers), first);
    let window = (bench.in_flight / step).max(1) as usize;
    let (mut open, mut payload) = (VecDeque::<(u64, Receipt)>::new(), vec![b'.'; bench.size]);
    while number < bench.count || !open.is_empty() {
        let may_send = number < bench.count && open.len() < window;
        let due = async {
            if let Some(schedule) = schedule.filter(|schedule| !schedule.is_due(number)) {
                schedule.wait(number).await;
            }
        };
        let oldest = async {
            let (sent_ns, receipt) = open.front_mut()?;
            Some(receipt.await.map(|_| *sent_ns))
        };
        tokio::select! {
            biased;
            Some(sent_ns) = oldest => {
                latencies.borrow_mut().note(now_ns().saturating_sub(sent_ns?));
                open.pop_front();
            }
            () = due, if may_send => {
                let sent_ns = schedule.map_or_else(now_ns, |schedule| schedule.due_ns(number));
                publisher.write(&mut payload, sent_ns, number / step);
                open.push_back((sent_ns, publisher.topic(number / step).send_durable(&payload).await?));
                number += step;
            }
        }
    }
    Ok(())
}

pub(crate) async fn replay(stream: &str, common: &Common, output: Output) -> Result<Code> {
    with_client(common, "sinew bench replay", async |client| {
        let (start, mut received, mut bytes) = (Instant::now(), 0, 0);
        let mut reader = client.stream(stream).read(Start::First).await?;
        loop {
            match reader.next().await? {
                ReadEvent::Message(message) => {
                    (received, bytes) = (received + 1, bytes + message.payload().len() as u64)
                }
                ReadEvent::CaughtUp => break,
                _ => {}
            }
        }
        let secs = start.elapsed().as_secs_f64();
        let (msgs_per_s, mb_per_s) = rates(received, bytes, secs);
        let json =
            json!({ "received": received, "secs": round(secs, 1e6), "msgs_per_s": msgs_per_s, "mb_per_s": mb_per_s });
        let words =
            format!("read {} messages: {} a second, {mb_per_s} MB/s", grouped(received), grouped(msgs_per_s as u64));
        Ok(output.measured(&json, words)?)
    })
    .await
}
