//! A sensor gateway with many publishers, retained values, queue groups and a graceful stop on Ctrl-C.
//!
//! `cargo run -p sinew-examples --example gateway -- run [SENSORS] [MS]` publishes readings. `watch` receives all of
//! them, and `work [GROUP]` shares them with other workers. Each command waits until a node is up. Start one with
//! `sinew up`, or set `SINEW_SERVER` to the address of another.

use std::collections::HashSet;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use futures::{StreamExt, future::try_join_all};
use sinew_client::{Client, Event, Message, Subscription};
use tokio_util::sync::CancellationToken;

#[derive(serde::Serialize, serde::Deserialize)]
struct Reading {
    sensor: u64,
    number: u64,
    value: f64,
}

/// Publishes readings until `stop`, and returns their number. The node retains the last one for late subscribers.
async fn sensor(client: &Client, sensor: u64, pause: Duration, stop: &CancellationToken) -> Result<u64> {
    let publisher = client.publisher(format!("sensors.{sensor}.temperature"))?.retain();
    let mut number = 0;
    while stop.run_until_cancelled(tokio::time::sleep(pause)).await.is_some() {
        let message = publisher.message().header("unit", "celsius").header("content-type", "application/json");
        message.json(&Reading { sensor, number, value: 20.0 + (number % 50) as f64 / 10.0 }).publish().await?;
        number += 1;
    }
    Ok(number)
}

async fn run(client: &Client, sensors: u64, pause: Duration) -> Result<()> {
    println!("{sensors} sensors, press Ctrl-C to stop");
    let stop = CancellationToken::new();
    let sensors = try_join_all((0..sensors).map(|id| sensor(client, id, pause, &stop)));
    let interrupt = async { Ok(tokio::signal::ctrl_c().await.map(|()| stop.cancel())?) };
    let (counts, ()) = tokio::try_join!(sensors, interrupt)?;
    println!("published {}", counts.iter().sum::<u64>());
    Ok(())
}

#[derive(Default)]
struct Totals {
    topics: HashSet<String>,
    seen: HashSet<(u64, u64)>,
    sum: f64,
    retained: u64,
    twice: u64,
    missed: u64,
    gaps: u64,
}

impl Totals {
    fn add(&mut self, message: &Message) -> Result<()> {
        let reading: Reading = message.json()?;
        ensure!(message.header("unit") == Some(b"celsius"), "the unit is not celsius");
        self.topics.insert(message.topic().to_owned());
        self.sum += reading.value;
        self.retained += u64::from(message.is_retained());
        self.twice += u64::from(!self.seen.insert((reading.sensor, reading.number)));
        Ok(())
    }

    fn show(&self) {
        let Self { topics, seen, sum, retained, twice, missed, gaps } = self;
        let mean = sum / (seen.len() as u64 + twice).max(1) as f64;
        print!("{} topics, {} readings (mean {mean:.2}), ", topics.len(), seen.len());
        println!("{retained} retained, {twice} twice, {missed} missed, {gaps} gaps");
    }
}

async fn watch(mut readings: Subscription) -> Result<()> {
    let mut totals = Totals::default();
    let mut tick = tokio::time::interval(Duration::from_secs(2));
    let mut interrupt = std::pin::pin!(tokio::signal::ctrl_c());
    loop {
        tokio::select! {
            event = readings.next() => match event {
                Some(Event::Message(message)) => {
                    totals.add(&message).unwrap_or_else(|error| println!("! {}: {error}", message.topic()));
                }
                // `Lagged` counts dropped messages. `Resumed` marks a reconnect, during which some may be missed.
                Some(Event::Lagged(missed)) => totals.missed += missed,
                Some(Event::Resumed) => totals.gaps += 1,
                Some(_) => {}
                None => break,
            },
            _ = tick.tick() => totals.show(),
            // After `stop` the loop reads the remaining messages, and then gets `None`.
            _ = &mut interrupt, if readings.end_reason().is_none() => readings.stop().await?,
        }
    }
    totals.show();
    if let Some(reason) = readings.end_reason() {
        println!("ended: {reason}");
    }
    Ok(())
}

#[tokio::main]
async fn main() -> Result<()> {
    tracing_subscriber::fmt().init(); // shows the failed attempts of `retry_first`
    let arg = |at, default: &str| std::env::args().nth(at).unwrap_or_else(|| default.into());
    let client = Client::builder().retry_first().connect().await?;
    tokio::spawn(client.events().for_each(async |event| println!("! {event}")));
    let readings = client.subscription("sensors.*.temperature");
    match arg(1, "").as_str() {
        "run" => run(&client, arg(2, "200").parse()?, Duration::from_millis(arg(3, "20").parse()?)).await?,
        "watch" => watch(readings.last_values().subscribe().await?).await?,
        "work" => watch(readings.queue_group(arg(2, "workers")).subscribe().await?).await?,
        _ => bail!("usage: gateway run [SENSORS] [MS] | watch | work [GROUP]"),
    }
    // Fails if some readings may not have reached the node.
    Ok(client.close().await?)
}
