//! The Rust programs of `benches/breadth`: `growth CASE SYSTEM ARGUMENTS`. The cases work like their namesakes in Python.

use std::io::BufRead;
use std::time::Instant;

use futures::future::try_join_all;
use sinew_client::streams::Bucket;
use sinew_client::{Client, ViewChange};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// Writes that are sent before the first is awaited.
const BATCH: usize = 1_000;

fn main() -> Result<()> {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let [case, _system, arguments] = words.as_slice() else { return Err("usage: growth CASE SYSTEM ARGUMENTS".into()) };
    let arguments: serde_json::Value = serde_json::from_str(arguments)?;
    let count = arguments["count"].as_u64().ok_or("the arguments have no count")?.try_into()?;

    tokio::runtime::Builder::new_multi_thread().enable_all().build()?.block_on(async {
        let client = connect().await?;
        match case.as_str() {
            "lookup" => lookup(&client, count).await,
            "presence_load" => presence_load(&client, count).await,
            "presence_update" => presence_update(&client, count).await,
            "retained_load" => retained_load(&client, count).await,
            "retained_update" => retained_update(&client, count).await,
            "bucket_get" => bucket_get(&client, count).await,
            "bucket_keys" => bucket_keys(&client, count).await,
            "bucket_match" => bucket_match(&client, count).await,
            _ => Err(format!("no such case: {case}").into()),
        }
    })
}

async fn connect() -> Result<Client> {
    Ok(Client::builder().connect().await?)
}

/// Answers each line of the input with a line of JSON. `step` gets its number, and returns how many items it has done.
async fn take_turns(mut step: impl AsyncFnMut(usize) -> Result<usize>) -> Result<()> {
    println!("null");
    let mut numbers = 0..;
    for line in std::io::stdin().lock().lines() {
        let Ok(seconds) = line?.parse::<f64>() else {
            // No case has anything to refill.
            println!("null");
            continue;
        };

        let (mut items, start) = (0, Instant::now());
        while items == 0 || start.elapsed().as_secs_f64() < seconds {
            items += step(numbers.next().unwrap_or_default()).await?;
        }
        println!("[{items}, {}]", start.elapsed().as_secs_f64());
    }
    Ok(())
}

fn checked(is_right: bool, items: usize) -> Result<usize> {
    if is_right { Ok(items) } else { Err("wrong result".into()) }
}

fn key(number: usize) -> String {
    format!("group{}.key{number}", number / 10)
}

async fn lookup(client: &Client, count: usize) -> Result<()> {
    take_turns(async |n| checked(client.lookup(format!("fleet.unit{}", n % count)).await?.len() == 1, 1)).await
}

async fn presence_load(client: &Client, count: usize) -> Result<()> {
    take_turns(async |_| {
        let view = client.presence("fleet.").await?;
        view.wait_complete().await?;
        checked(view.entries().len() == count, count)
    })
    .await
}

async fn presence_update(client: &Client, count: usize) -> Result<()> {
    let me = client.announce("fleet.me").await?;
    let watcher = connect().await?;
    let mut view = watcher.presence("fleet.").await?;
    view.wait_complete().await?;
    checked(view.len() == count + 1, 0)?;

    take_turns(async |n| {
        let number = n.to_string();
        me.update([("n", &number)]).await?;
        checked(matches!(view.next().await, Some(ViewChange::Updated(one)) if one.get("n") == Some(&number)), 1)
    })
    .await
}

async fn retain(client: &Client, number: usize, count: usize) -> Result<()> {
    client
        .message(format!("config.{}", key(number % count)))
        .payload(format!("{number:0100}"))
        .retain()
        .publish()
        .await?;
    Ok(())
}

async fn retain_all(client: &Client, count: usize) -> Result<()> {
    for number in 0..count {
        retain(client, number, count).await?;
    }
    Ok(client.flush().await?)
}

async fn retained_load(client: &Client, count: usize) -> Result<()> {
    retain_all(client, count).await?;
    take_turns(async |_| {
        let view = client.retained("config.>").await?;
        view.wait_complete().await?;
        checked(view.entries().len() == count, count)
    })
    .await
}

async fn retained_update(client: &Client, count: usize) -> Result<()> {
    retain_all(client, count).await?;
    let watcher = connect().await?;
    let mut view = watcher.retained("config.>").await?;
    view.wait_complete().await?;

    take_turns(async |n| {
        retain(client, count + n, count).await?;
        checked(matches!(view.next().await, Some(ViewChange::Updated(_))), 1)
    })
    .await
}

async fn filled_bucket(client: &Client, count: usize) -> Result<Bucket> {
    let bucket = client.bucket("config").await?;
    for start in (0..count).step_by(BATCH) {
        try_join_all((start..count.min(start + BATCH)).map(|n| bucket.put(&key(n), [0; 100]).into_future())).await?;
    }
    Ok(bucket)
}

/// Visits the keys in an order that no cache foresees.
const fn scattered(number: usize, count: usize) -> usize {
    number * 7_919 % count
}

async fn bucket_get(client: &Client, count: usize) -> Result<()> {
    let bucket = filled_bucket(client, count).await?;
    take_turns(async |n| checked(bucket.get(&key(scattered(n, count))).await?.is_some(), 1)).await
}

async fn bucket_keys(client: &Client, count: usize) -> Result<()> {
    let bucket = filled_bucket(client, count).await?;
    take_turns(async |_| checked(bucket.keys(">").await?.len() == count, count)).await
}

async fn bucket_match(client: &Client, count: usize) -> Result<()> {
    let bucket = filled_bucket(client, count).await?;
    let pattern = |n| format!("group{}.*", scattered(n, count) / 10);
    take_turns(async |n| checked(bucket.entries(&pattern(n)).await?.len() == 10, 1)).await
}
