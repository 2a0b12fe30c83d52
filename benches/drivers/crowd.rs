//! The clients that `benches/load/many-clients` drives: `crowd SERVER ROLE [COUNT]`.

use std::time::{Duration, Instant};

use futures::future::try_join_all;
use sinew_client::{Client, Identity, connect};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// Clients that share a UDP socket, whose buffers would otherwise be most of what is measured.
const PER_SOCKET: usize = 50;

/// The most that a client may have.
const SUBSCRIPTIONS: usize = 1_000;

/// The most that a topic may have.
const TOKENS: usize = 32;

fn main() -> Result<()> {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let [server, role, count @ ..] = words.as_slice() else { return Err("usage: crowd SERVER ROLE [COUNT]".into()) };
    let count: usize = count.first().map_or(Ok(0), |count| count.parse())?;
    tokio::runtime::Builder::new_multi_thread().enable_all().build()?.block_on(async {
        match role.as_str() {
            "idle" => idle(server, count).await,
            "same-pattern" => flood(server, vec!["fan.*.y".into(); count], 10_000, |n| format!("fan.{n}.y")).await,
            "near-misses" => {
                let prefix = "a.".repeat(TOKENS - 1);
                flood(server, (0..count).map(near_miss).collect(), 2_000, |n| format!("{prefix}{n}")).await
            }
            "bystander" => bystander(server).await,
            _ => Err(format!("no such role: {role}").into()),
        }
    })
}

/// Clients with one subscription each, until the process is ended. They use `SINEW_IDENTITY`, if that is set.
async fn idle(server: &str, count: usize) -> Result<()> {
    let identity = std::env::var_os("SINEW_IDENTITY").map(|path| Identity::load(path.as_ref())).transpose()?;
    let builder = || match &identity {
        Some(identity) => Client::builder().server(server).identity(identity.clone()),
        None => Client::builder().server(server),
    };
    let mut held = Vec::new();
    while held.len() < count {
        let first = builder().connect().await?;
        let others = (1..PER_SOCKET.min(count - held.len())).map(|_| builder().beside(&first).connect());
        let mut clients = try_join_all(others).await?;
        clients.push(first);
        held.extend(try_join_all(clients.iter().map(|client| client.subscribe("idle"))).await?);
    }
    println!("ready");
    std::future::pending().await
}

/// `a` or `*` by the bits of the number, then `b`: a topic of `a`s matches all of it but the last token.
fn near_miss(number: usize) -> String {
    (0..TOKENS - 1).map(|bit| if number >> bit & 1 == 1 { "*." } else { "a." }).chain(["b"]).collect()
}

/// Subscribes to the patterns, and has two publishers send to so many new topics each.
async fn flood(server: &str, patterns: Vec<String>, topics: usize, topic: impl Fn(usize) -> String) -> Result<()> {
    for patterns in patterns.chunks(SUBSCRIPTIONS) {
        let client = connect(server).await?;
        for mut subscription in try_join_all(patterns.iter().map(|pattern| client.subscribe(pattern))).await? {
            tokio::spawn(async move { while subscription.next_run().await.is_some() {} });
        }
    }
    let publish = async |first: usize| -> Result<()> {
        let client = connect(server).await?;
        for number in first..first + topics {
            client.publish(topic(number), "x").await?;
        }
        Ok(client.flush().await?)
    };
    try_join_all([publish(0), publish(topics)]).await.map(drop)
}

/// Sends messages to itself, and prints each round trip that is the longest so far, in milliseconds.
async fn bystander(server: &str) -> Result<()> {
    let client = connect(server).await?;
    let (mut own, mut longest) = (client.subscribe("bystander").await?, Duration::ZERO);
    loop {
        let sent = Instant::now();
        client.publish("bystander", "x").await?;
        own.next().await.ok_or("the subscription has ended")?;
        if sent.elapsed() > longest {
            longest = sent.elapsed();
            println!("{:.1}", longest.as_secs_f64() * 1e3);
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}
