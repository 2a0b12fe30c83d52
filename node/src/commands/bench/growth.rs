//! `sinew bench fill` and `sinew bench read`: make a stream large, and read it at random.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use serde::Serialize;
use serde_json::json;
use sinew_client::Client;
use sinew_client::streams::{Bucket, ReadEvent, Receipt, Start, StreamLimit};

use super::report::{Latencies, Percentiles, grouped, rates, round};
use crate::cli::{BenchFill, BenchRead, Common, Filling, Reading};
use crate::commands::streams::session::with_client;
use crate::exit::Code;
use crate::output::Output;

const DELAY: Duration = Duration::from_secs(24 * 3_600);

/// Maps different numbers to different ones, which look random.
const fn scrambled(number: u64) -> u64 {
    let mixed = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (mixed ^ (mixed >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

pub(crate) async fn fill(bench: &BenchFill, common: &Common, output: Output) -> Result<Code> {
    let connections = bench.in_flight.div_ceil(StreamLimit::OpenWrites.allowed() as u32);
    let clients = super::connections(common, connections, "sinew bench fill").await?;
    let first = clients[0].stream(&bench.name).info().await?.last_seq + 1;
    let (window, start) = ((bench.in_flight / connections) as usize, Instant::now());
    let shares = clients.iter().zip(first..).map(|(client, own_first)| {
        fill_share(bench, client, (own_first..first.saturating_add(bench.count)).step_by(clients.len()), window)
    });
    try_join_all(shares).await?;
    let secs = start.elapsed().as_secs_f64();
    let (msgs_per_s, mb_per_s) = rates(bench.count, bench.count * bench.size as u64, secs);
    let json = json!({ "sent": bench.count, "secs": round(secs, 1e6), "msgs_per_s": msgs_per_s, "mb_per_s": mb_per_s });
    let words =
        format!("stored {} messages: {} a second, {mb_per_s} MB/s", grouped(bench.count), grouped(msgs_per_s as u64));
    output.measured(&json, words)?;
    super::close(&clients).await;
    Ok(Code::Ok)
}

async fn fill_share(
    bench: &BenchFill,
    client: &Client,
    numbers: impl Iterator<Item = u64>,
    window: usize,
) -> Result<()> {
    let (name, payload, mut open) = (&bench.name, vec![b'.'; bench.size], VecDeque::<Receipt>::new());
    let is_queue = matches!(bench.with, Filling::DelayedJobs | Filling::KeyedJobs);
    let queue = if is_queue { Some(client.queue(name).await?) } else { None };
    let draft = |topic: String| client.message(topic).payload(payload.as_slice());
    let spread = |number: u64| draft(format!("{name}.{:x}", scrambled(number % bench.spread)));
    for number in numbers {
        if open.len() >= window
            && let Some(oldest) = open.pop_front()
        {
            oldest.await?;
        }
        open.push_back(match (&queue, bench.with) {
            (Some(queue), Filling::KeyedJobs) => {
                queue.push(&payload).key(format!("{:x}", scrambled(number % bench.spread))).send().await?
            }
            (Some(queue), _) => queue.push(&payload).delay(DELAY).send().await?,
            (_, Filling::Keys) => draft(format!("$kv.{name}.{:x}", scrambled(number))).send_durable().await?,
            (_, Filling::Ids) => spread(number).id(format!("{:x}", scrambled(number))).send_durable().await?,
            _ => spread(number).send_durable().await?,
        });
    }
    try_join_all(open).await?;
    Ok(())
}

#[derive(Debug, Serialize)]
struct Reads {
    reads: u64,
    #[serde(flatten)]
    latency: Percentiles,
}

pub(crate) async fn read(bench: &BenchRead, common: &Common, output: Output) -> Result<Code> {
    with_client(common, "sinew bench read", async |client| {
        let (info, mut latencies) = (client.stream(&bench.name).info().await?, Latencies::default());
        ensure!(info.messages > 0, "{} has no messages: see `sinew bench fill`", bench.name);
        for round in 0..bench.count {
            let random = scrambled(scrambled(info.last_seq).wrapping_add(round)) >> 8;
            let (number, start) = (info.first_seq + random % (info.last_seq - info.first_seq + 1), Instant::now());
            ensure!(read_one(bench, client, number).await?, "{} lacks its message {number}", bench.name);
            latencies.note(start.elapsed().as_nanos() as u64);
        }
        let latency = latencies.summary();
        let words = format!("read {} messages\n{latency}", grouped(bench.count));
        Ok(output.measured(&Reads { reads: bench.count, latency }, words)?)
    })
    .await
}

/// Returns whether the message was found.
async fn read_one(bench: &BenchRead, client: &Client, number: u64) -> Result<bool> {
    let stream = client.stream(&bench.name);
    Ok(match bench.by {
        Reading::Number => stream.get(number).await?.is_some(),
        Reading::Reader => {
            let first = stream.read(Start::Seq(number)).await?.next().await?;
            matches!(first, ReadEvent::Message(message) if message.seq() == number)
        }
        Reading::Key => Bucket::existing(client, &bench.name).get(&format!("{:x}", scrambled(number))).await?.is_some(),
    })
}
