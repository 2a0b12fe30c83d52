//! The clients that `benches/messages/attention` drives: `intervals ROLE NEAR FAR SECONDS COUNT`. Sources connect to the server
//! `NEAR` and viewers to `FAR`. The last line of output is the result, as JSON.

use std::collections::HashMap;
use std::time::Duration;

use futures::future::try_join_all;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use sinew_client::{Attention, Client, Demand, Event, Subscription, connect};
use tokio::time::{Instant, interval, sleep, timeout};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const PATIENCE: Duration = Duration::from_secs(60);
const TILES_PER_VIEWER: usize = 20;
const TOPICS_PER_SOURCE: usize = 50;

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn in_ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

fn main() -> Result<()> {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let [role, near, far, seconds, count] = words.as_slice() else {
        return Err("usage: intervals ROLE NEAR FAR SECONDS COUNT".into());
    };
    let (servers, seconds, count) = ([near.as_str(), far.as_str()], seconds.parse()?, count.parse()?);
    let result = tokio::runtime::Builder::new_multi_thread().enable_all().build()?.block_on(async {
        match role.as_str() {
            "slow-source" => rate(servers, 10, ms(125), seconds, count).await,
            "fast-source" => rate(servers, 100, ms(100), seconds, count).await,
            "latency" => latency(servers, count).await,
            "rapid" => rapid(servers, seconds).await,
            "crowd" => crowd(servers, seconds, count).await,
            _ => Err(format!("no such role: {role}").into()),
        }
    })?;
    println!("{result}");
    Ok(())
}

/// The messages of one topic.
struct Arrivals {
    count: u64,
    first: Instant,
    last: Instant,
}

/// Reads until each of the topics has delivered its last message.
async fn arrivals(mut subscription: Subscription, mut topics: usize) -> Vec<Arrivals> {
    let mut all: HashMap<String, Arrivals> = HashMap::new();
    while topics > 0
        && let Some(event) = subscription.next().await
    {
        let (Event::Message(message), now) = (event, Instant::now()) else { continue };
        let topic = all.entry(message.topic().to_owned()).or_insert(Arrivals { count: 0, first: now, last: now });
        (topic.count, topic.last) = (topic.count + 1, now);
        topics -= usize::from(message.payload() == "last");
    }
    all.into_values().collect()
}

/// A source at a fixed rate, a viewer with an interval, and a recorder on the source's node.
async fn rate([near, far]: [&str; 2], hertz: u64, every: Duration, seconds: u64, topics: usize) -> Result<Value> {
    let (source, viewer) = (connect(near).await?, connect(far).await?);
    let viewed = tokio::spawn(arrivals(viewer.subscription("s.*").every(every).subscribe().await?, topics));
    let recorded = tokio::spawn(arrivals(connect(near).await?.subscribe("s.*").await?, topics));
    viewer.settle(PATIENCE).await?;
    let names: Vec<_> = (0..topics).map(|number| format!("s.{number}")).collect();
    let mut ticks = interval(ms(1_000 / hertz));
    for left in (0..hertz * seconds).rev() {
        ticks.tick().await;
        for name in &names {
            source.publish(name, if left == 0 { "last" } else { "more" }).await?;
        }
    }
    let ended = Instant::now();
    let (viewed, recorded) = (timeout(PATIENCE, viewed).await??, timeout(PATIENCE, recorded).await??);
    let rates = viewed.iter().map(|topic| (topic.count - 1) as f64 / (topic.last - topic.first).as_secs_f64());
    Ok(json!({
        "lowest": rates.clone().reduce(f64::min),
        "highest": rates.reduce(f64::max),
        "last_ms": viewed.iter().map(|topic| topic.last - ended).max().map(in_ms),
        "missed": hertz * seconds * topics as u64 - recorded.iter().map(|topic| topic.count).sum::<u64>(),
    }))
}

async fn becomes(demand: &mut Demand, every: Duration) -> Result<()> {
    while demand.every() != every {
        timeout(PATIENCE, demand.changed()).await?.then_some(()).ok_or("the demand has ended")?;
    }
    Ok(())
}

/// Publishes more than any interval allows, after which the viewers' nodes send their intervals.
async fn wake_up(source: &Client, topic: &str) -> Result<()> {
    Ok(source.publisher(topic)?.publish_batch(&["x"; 3]).await?)
}

/// A tile, and the demand that follows it.
async fn followed(source: &Client, viewer: &Client, topic: String) -> Result<(Subscription, Demand)> {
    let tile = viewer.subscription(&topic).every(ms(5_000)).subscribe().await?;
    viewer.settle(PATIENCE).await?;
    let mut demand = source.publisher(&topic)?.demand().await?;
    wake_up(source, &topic).await?;
    becomes(&mut demand, tile.every()).await?;
    sleep(ms(250)).await;
    Ok((tile, demand))
}

/// The time from `set_every` to the source. The topics take turns, to stay below the rate limit of demand.
async fn latency([near, far]: [&str; 2], changes: usize) -> Result<Value> {
    const TOPICS: usize = 25;
    let (source, viewer) = (connect(near).await?, connect(far).await?);
    let mut pairs = try_join_all((0..TOPICS).map(|number| followed(&source, &viewer, format!("s.{number}")))).await?;
    let mut times = Vec::new();
    for change in 0..changes {
        let ((tile, demand), begun) = (&mut pairs[change % TOPICS], Instant::now());
        tile.set_every(ms(100 + change as u64))?;
        becomes(demand, tile.every()).await?;
        times.push(begun.elapsed());
        sleep(ms(5)).await;
    }
    times.sort();
    Ok(json!({ "p50_ms": in_ms(times[changes / 2]), "p99_ms": in_ms(times[changes * 99 / 100]) }))
}

/// 100 changes a second of one interval.
async fn rapid([near, far]: [&str; 2], seconds: u64) -> Result<Value> {
    let (tile, mut demand) = followed(&connect(near).await?, &connect(far).await?, "rapid".to_owned()).await?;
    let (last, mut ticks) = (100 + 100 * seconds, interval(ms(10)));
    let counting = tokio::spawn(async move {
        let mut updates = 0;
        while demand.every() != ms(last) && demand.changed().await {
            updates += 1;
        }
        updates
    });
    for millis in 101..=last {
        ticks.tick().await;
        tile.set_every(ms(millis))?;
    }
    let ended = Instant::now();
    let updates: u32 = timeout(PATIENCE, counting).await??;
    Ok(json!({ "per_second": f64::from(updates) / seconds as f64, "last_ms": in_ms(ended.elapsed()) }))
}

/// Few tiles are in view, so that the shortest interval among a source's 40 tiles keeps changing.
fn level(random: &mut StdRng) -> Duration {
    let level = match random.random_range(0..100) {
        0 => Attention::High,
        1..5 => Attention::Medium,
        5..50 => Attention::Low,
        _ => Attention::None,
    };
    level.every()
}

/// Changes random tiles. Returns the duration of each call.
async fn change(tiles: &[Subscription], per_second: u64, seconds: u64, random: &mut StdRng) -> Result<Vec<Duration>> {
    let (mut ticks, mut calls) = (interval(ms(10)), Vec::new());
    for _ in 0..seconds * 100 {
        ticks.tick().await;
        for _ in 0..per_second / 100 {
            let (tile, every) = (&tiles[random.random_range(0..tiles.len())], level(random));
            let begun = Instant::now();
            tile.set_every(every)?;
            calls.push(begun.elapsed());
        }
    }
    Ok(calls)
}

/// Twice as many viewers as sources, both spread over the two nodes. Tile `n` shows source `n % sources`.
async fn crowd(servers: [&str; 2], seconds: u64, sources: usize) -> Result<Value> {
    let (mut random, mut tiles, mut demands) = (StdRng::seed_from_u64(1), Vec::new(), Vec::new());
    for _ in 0..2 * sources {
        let viewer = connect(servers[random.random_range(0..2)]).await?;
        let tile = |n| viewer.subscription(format!("s.{}.>", n % sources)).every(level(&mut random)).subscribe();
        tiles.extend(try_join_all((tiles.len()..).take(TILES_PER_VIEWER).map(tile)).await?);
    }
    for server in servers {
        connect(server).await?.settle(PATIENCE).await?;
    }
    for number in 0..sources {
        let source = connect(servers[number % 2]).await?;
        wake_up(&source, &format!("s.{number}.0")).await?;
        let follow =
            async |topic| -> Result<Demand> { Ok(source.publisher(format!("s.{number}.{topic}"))?.demand().await?) };
        demands.push(try_join_all((0..TOPICS_PER_SOURCE).map(follow)).await?);
    }
    println!("changing");
    let mut calls = change(&tiles, 1_000, seconds, &mut random).await?;
    calls.extend(change(&tiles, 10_000, 1, &mut random).await?);
    sleep(ms(200)).await;
    let found: Vec<Vec<_>> = demands.iter().map(|topics| topics.iter().map(Demand::every).collect()).collect();
    println!("changed");
    let wrong = found.iter().enumerate().map(|(number, topics)| {
        let expected = tiles.iter().skip(number).step_by(sources).map(Subscription::every).min();
        topics.iter().filter(|every| Some(**every) != expected).count()
    });
    calls.sort();
    let [p999, longest] = [calls.len() * 999 / 1_000, calls.len() - 1].map(|rank| in_ms(calls[rank]));
    let result = json!({ "p999_call_ms": p999, "longest_call_ms": longest, "wrong": wrong.sum::<usize>() });
    // The script reads the nodes' counters before the clients leave.
    sleep(ms(1_000)).await;
    Ok(result)
}
