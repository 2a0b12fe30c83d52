//! JetStream through the requests of async-nats: the load of `sinew bench pub --level durable` and `sinew bench replay`,
//! and the requests that NATS clients make for consumers, keys and objects.

use std::cell::RefCell;
use std::collections::HashMap;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use async_nats::{Client, ConnectOptions, HeaderMap, Message, StatusCode, Subscriber};
use bytes::Bytes;
use clap::Parser;
use futures::future::{try_join, try_join_all};
use futures::{StreamExt, TryStreamExt, stream};
use memchr::memmem;
use serde_json::{Value, json};
use sinew_peer_drivers::{CallTally, Pace, Source, Traffic, now_ns};
use tokio::sync::Semaphore;

/// Messages per pull request. Two requests are open at a time.
const BATCH: u64 = 2_000;

const TIMEOUT: Duration = Duration::from_secs(60);

/// The keys that `gets` reads in turn.
const KEYS: u64 = 1_000;

/// Bytes of an object's chunk, as in nats.go.
const CHUNK: usize = 128 << 10;

/// Chunks of an object, which makes it 8 MiB.
const CHUNKS: u64 = 64;

#[derive(Debug, Parser)]
enum Command {
    /// Publish, and measure the time to each acknowledgement.
    Pub {
        #[command(flatten)]
        traffic: Traffic,
        /// Unacknowledged messages, over all publishers.
        #[arg(long, default_value_t = 4_096)]
        in_flight: u64,
    },
    /// Read all messages of a stream, without acknowledgements.
    Replay {
        stream: String,
        #[arg(long)]
        server: String,
    },
    /// Read all messages of a stream through a durable consumer, and acknowledge each.
    Consume {
        stream: String,
        /// Messages per pull, one pull at a time. Without it, the server pushes.
        #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
        batch: Option<u64>,
        #[arg(long)]
        server: String,
    },
    /// Fill a new bucket with this many keys, and measure their listing.
    Keys {
        count: u64,
        #[arg(long)]
        server: String,
    },
    /// Fill a new bucket, and measure this many gets, one at a time.
    Gets {
        count: u64,
        #[arg(long)]
        server: String,
    },
    /// Put this many objects of 8 MiB into a new store, and get them.
    Objects {
        count: u64,
        #[arg(long)]
        server: String,
    },
}

/// One thread, like `sinew bench`.
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    match Command::parse() {
        Command::Pub { traffic, in_flight } => publish(&traffic, in_flight).await,
        Command::Replay { stream, server } => replay(&stream, &server).await,
        Command::Consume { stream, batch, server } => consume(&connect(&server).await?, &stream, batch).await,
        Command::Keys { count, server } => keys(&connect(&server).await?, count).await,
        Command::Gets { count, server } => gets(&connect(&server).await?, count).await,
        Command::Objects { count, server } => objects(&connect(&server).await?, count).await,
    }
}

async fn connect(server: &str) -> Result<Client> {
    Ok(ConnectOptions::new().request_timeout(Some(TIMEOUT)).connect(server).await?)
}

async fn publish(traffic: &Traffic, in_flight: u64) -> Result<()> {
    let options = &traffic.options;
    let mut publishers = Vec::new();
    for publisher in 0..options.publishers {
        publishers.push((connect(&options.server).await?, traffic.source(publisher, '.'), options.share(publisher)));
    }

    let window = (in_flight / options.publishers).max(1) as usize;
    let tally = RefCell::new(CallTally::start());
    let start = |(client, source, share)| publish_share(client, source, share, traffic, window, &tally);
    try_join_all(publishers.into_iter().map(start)).await?;
    tally.borrow().print();
    Ok(())
}

/// One subscription takes all answers. With a future for each request, tokio's budget would let only 128 of thousands
/// proceed at a time, and the driver's own delay would count as the server's.
async fn publish_share(
    client: Client,
    mut source: Source,
    share: Range<u64>,
    traffic: &Traffic,
    window: usize,
    tally: &RefCell<CallTally>,
) -> Result<()> {
    let inbox = client.new_inbox();
    let mut answers = client.subscribe(format!("{inbox}.*")).await?;
    let count = share.end - share.start;
    let room = Semaphore::new(window);
    let due_ns = RefCell::new(HashMap::new());

    let sending = async {
        let pace = Pace::start(traffic.options.rate_each());
        for index in 0..count {
            if pace.due_after(index, 1) == 0 {
                tokio::time::sleep(pace.until(index)).await;
            }
            room.acquire().await?.forget();

            let mut payload = vec![b'.'; traffic.options.size];
            source.fill(&mut payload);
            due_ns.borrow_mut().insert(index, pace.due_ns(index));
            client
                .publish_with_reply(source.next_topic().to_owned(), format!("{inbox}.{index}"), payload.into())
                .await?;
        }
        anyhow::Ok(())
    };
    let receiving = async {
        for _ in 0..count {
            let answer = tokio::time::timeout(TIMEOUT, answers.next()).await?.context("the connection has ended")?;
            let index: u64 = answer.subject.as_str()[inbox.len() + 1..].parse()?;
            let due = due_ns.borrow_mut().remove(&index).filter(|_| check_stored(&answer).is_ok());
            tally.borrow_mut().take(due.map(|due| now_ns().saturating_sub(due)));
            room.add_permits(1);
        }
        anyhow::Ok(())
    };
    try_join(receiving, sending).await.map(drop)
}

async fn replay(stream: &str, server: &str) -> Result<()> {
    let client = connect(server).await?;
    let start = now_ns();
    let consumer = add_consumer(&client, stream, json!({ "ack_policy": "none", "mem_storage": true })).await?;
    let (name, count) =
        consumer["name"].as_str().zip(consumer["num_pending"].as_u64()).with_context(|| consumer.to_string())?;
    let (next, inbox) = (format!("$JS.API.CONSUMER.MSG.NEXT.{stream}.{name}"), client.new_inbox());
    let (mut messages, mut requested) = (client.subscribe(inbox.clone()).await?, 0);
    for received in 0..count {
        while requested <= received + BATCH {
            client.publish_with_reply(next.clone(), inbox.clone(), BATCH.to_string().into()).await?;
            requested += BATCH;
        }
        delivery(&client, &mut messages).await?;
    }
    print_rate(count, start);
    Ok(())
}

async fn consume(client: &Client, stream: &str, batch: Option<u64>) -> Result<()> {
    let inbox = client.new_inbox();
    let mut messages = client.subscribe(inbox.clone()).await?;
    let mut config = json!({ "durable_name": "bench", "ack_policy": "explicit" });
    if batch.is_none() {
        config["deliver_subject"] = json!(inbox);
    }
    let (next, start, mut received) = (format!("$JS.API.CONSUMER.MSG.NEXT.{stream}.bench"), now_ns(), 0_u64);
    api(client, format!("CONSUMER.CREATE.{stream}.bench"), json!({ "stream_name": stream, "config": config })).await?;
    let mut unanswered = 0_u64;
    loop {
        if let (Some(batch), 0) = (batch, unanswered) {
            client.publish_with_reply(next.clone(), inbox.clone(), batch.to_string().into()).await?;
            unanswered = batch;
        }
        let message = delivery(client, &mut messages).await?;
        unanswered = unanswered.saturating_sub(1);
        received += 1;
        let ack = message.reply.clone().context("a delivery has no reply subject")?;
        if is_last(&message) {
            client.request(ack, Bytes::new()).await?;
            print_rate(received, start);
            return Ok(());
        }
        client.publish(ack, Bytes::new()).await?;
    }
}

async fn keys(client: &Client, count: u64) -> Result<()> {
    fill_bucket(client, count).await?;
    let start = now_ns();
    let config = json!({ "filter_subject": "$KV.b.>", "deliver_policy": "last_per_subject", "headers_only": true });
    print_rate(read_in_order(client, "KV_b", config).await?, start);
    Ok(())
}

async fn gets(client: &Client, count: u64) -> Result<()> {
    fill_bucket(client, KEYS).await?;
    let start = now_ns();
    for number in 0..count {
        get_last(client, "KV_b", format!("$KV.b.k{}", number % KEYS)).await?;
    }
    print_rate(count, start);
    Ok(())
}

async fn objects(client: &Client, count: u64) -> Result<()> {
    let config = json!({
        "name": "OBJ_b", "subjects": ["$O.b.C.>", "$O.b.M.>"], "discard": "new",
        "allow_rollup_hdrs": true, "allow_direct": true,
    });
    api(client, "STREAM.CREATE.OBJ_b".to_owned(), config).await?;
    let mib_per_s = |start: u64| (count * CHUNKS * CHUNK as u64) as f64 / f64::from(1_u32 << 20) / secs_since(start);
    let (chunk, start) = (Bytes::from(vec![b'.'; CHUNK]), now_ns());
    for object in 0..count {
        store_all(client, (0..CHUNKS).map(|_| format!("$O.b.C.{object}")), &chunk, 32).await?;
        let mut headers = HeaderMap::new();
        headers.insert("Nats-Rollup", "sub");
        let about = Bytes::from(json!({ "name": object.to_string(), "chunks": CHUNKS }).to_string());
        check_stored(&client.request_with_headers(format!("$O.b.M.{object}"), headers, about).await?)?;
    }
    let (put, start) = (mib_per_s(start), now_ns());
    for object in 0..count {
        get_last(client, "OBJ_b", format!("$O.b.M.{object}")).await?;
        let chunks = read_in_order(client, "OBJ_b", json!({ "filter_subject": format!("$O.b.C.{object}") })).await?;
        ensure!(chunks == CHUNKS, "an object has {chunks} of {CHUNKS} chunks");
    }
    println!("{}", json!({ "received": count, "put_mib_per_s": put, "get_mib_per_s": mib_per_s(start) }));
    Ok(())
}

/// Creates the bucket `b` with the keys `k0`, `k1` and so on.
async fn fill_bucket(client: &Client, count: u64) -> Result<()> {
    let config = json!({
        "name": "KV_b", "subjects": ["$KV.b.>"], "max_msgs_per_subject": 1, "discard": "new",
        "allow_rollup_hdrs": true, "deny_delete": true, "allow_direct": true,
    });
    api(client, "STREAM.CREATE.KV_b".to_owned(), config).await?;
    let value = Bytes::from(vec![b'.'; 128]);
    store_all(client, (0..count).map(|key| format!("$KV.b.k{key}")), &value, 1_024).await
}

async fn store_all(
    client: &Client,
    subjects: impl Iterator<Item = String>,
    payload: &Bytes,
    in_flight: usize,
) -> Result<()> {
    let requests = stream::iter(subjects).map(|subject| client.request(subject, payload.clone()));
    let mut replies = std::pin::pin!(requests.buffered(in_flight));
    while let Some(reply) = replies.try_next().await? {
        check_stored(&reply)?;
    }
    Ok(())
}

async fn get_last(client: &Client, stream: &str, subject: String) -> Result<()> {
    let reply = client.request(format!("$JS.API.DIRECT.GET.{stream}.{subject}"), Bytes::new()).await?;
    ensure!(reply.status.is_none() && !reply.payload.is_empty(), "{subject} has no value: {:?}", reply.description);
    Ok(())
}

/// Reads to the end as the clients' ordered push consumers do, and returns the number of messages.
async fn read_in_order(client: &Client, stream: &str, mut config: Value) -> Result<u64> {
    let inbox = client.new_inbox();
    let mut messages = client.subscribe(inbox.clone()).await?;
    config["deliver_subject"] = json!(inbox);
    config["ack_policy"] = json!("none");
    config["flow_control"] = json!(true);
    config["idle_heartbeat"] = json!(5_000_000_000_u64);
    config["mem_storage"] = json!(true);
    add_consumer(client, stream, config).await?;
    let mut received = 1;
    while !is_last(&delivery(client, &mut messages).await?) {
        received += 1;
    }
    Ok(received)
}

/// The next stored message. Answers flow control meanwhile.
async fn delivery(client: &Client, messages: &mut Subscriber) -> Result<Message> {
    loop {
        let message = tokio::time::timeout(TIMEOUT, messages.next()).await?.context("the connection has ended")?;
        let Some(status) = message.status else { return Ok(message) };
        ensure!(status == StatusCode::IDLE_HEARTBEAT, "the server answered {status:?} {:?}", message.description);
        // A heartbeat means that nothing came for seconds, which would spoil the figure.
        let reply = message.reply.context("the server has stopped before the last message")?;
        client.publish(reply, Bytes::new()).await?;
    }
}

/// The last token of a delivery's reply subject counts the messages that follow.
fn is_last(message: &Message) -> bool {
    message.reply.as_ref().is_some_and(|reply| reply.as_str().ends_with(".0"))
}

async fn add_consumer(client: &Client, stream: &str, config: Value) -> Result<Value> {
    api(client, format!("CONSUMER.CREATE.{stream}"), json!({ "stream_name": stream, "config": config })).await
}

async fn api(client: &Client, operation: String, body: Value) -> Result<Value> {
    let reply = client.request(format!("$JS.API.{operation}"), body.to_string().into()).await?;
    let reply: Value = serde_json::from_slice(&reply.payload)?;
    ensure!(reply["error"].is_null(), "{operation} has failed: {reply}");
    Ok(reply)
}

/// Parsing each acknowledgement would slow the publisher down.
fn check_stored(reply: &Message) -> Result<()> {
    let is_stored = reply.payload.starts_with(b"{") && memmem::find(&reply.payload, br#""error""#).is_none();
    ensure!(is_stored, "a message was not stored: {}", String::from_utf8_lossy(&reply.payload));
    Ok(())
}

fn secs_since(start: u64) -> f64 {
    (now_ns() - start) as f64 / 1e9
}

fn print_rate(count: u64, start: u64) {
    let secs = secs_since(start);
    println!("{}", json!({ "received": count, "secs": secs, "msgs_per_s": count as f64 / secs }));
}
