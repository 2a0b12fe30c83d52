//! JetStream through the requests of async-nats: the load of `sinew bench pub --level durable` and `sinew bench replay`.

use std::cell::RefCell;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use async_nats::{ConnectOptions, Subject};
use bytes::Bytes;
use clap::Parser;
use futures::future::join_all;
use futures::{StreamExt, stream};
use serde_json::{Value, json};
use sinew_peer_drivers::{CallTally, PublishOptions, now_ns};

/// Messages per pull request. Two requests are open at a time.
const BATCH: u64 = 2_000;

const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Parser)]
enum Command {
    /// Publish at full speed, and measure the time to each acknowledgement.
    Pub {
        #[command(flatten)]
        options: PublishOptions,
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
}

/// One thread, like `sinew bench`.
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    match Command::parse() {
        Command::Pub { options, in_flight } => publish(&options, in_flight).await,
        Command::Replay { stream, server } => replay(&stream, &server).await,
    }
}

async fn publish(options: &PublishOptions, in_flight: u64) -> Result<()> {
    ensure!(options.rate.is_none(), "--rate is not supported");
    let mut clients = Vec::new();
    for publisher in 0..options.publishers {
        let client = ConnectOptions::new().request_timeout(Some(TIMEOUT)).connect(options.server.as_str()).await?;
        clients.push((client, options.share(publisher)));
    }
    let (subject, payload) = (&Subject::from(options.topic.as_str()), &Bytes::from(vec![b'.'; options.size]));
    let (tally, window) = (&RefCell::new(CallTally::start()), (in_flight / options.publishers).max(1) as usize);
    let publishers = clients.iter().map(|(client, share)| {
        stream::iter(share.clone()).for_each_concurrent(window, move |_| async move {
            let sent = now_ns();
            let reply = client.request(subject.clone(), payload.clone()).await;
            // A failure starts with the field "error".
            let is_stored = reply.is_ok_and(|reply| reply.payload.starts_with(br#"{"stream""#));
            tally.borrow_mut().take(is_stored.then(|| now_ns() - sent));
        })
    });
    join_all(publishers).await;
    tally.borrow().print();
    Ok(())
}

async fn replay(stream: &str, server: &str) -> Result<()> {
    let client = async_nats::connect(server).await?;
    let start = now_ns();
    let config = json!({ "stream_name": stream, "config": { "ack_policy": "none", "mem_storage": true } });
    let created = client.request(format!("$JS.API.CONSUMER.CREATE.{stream}"), config.to_string().into()).await?;
    let consumer: Value = serde_json::from_slice(&created.payload)?;
    let (name, count) =
        consumer["name"].as_str().zip(consumer["num_pending"].as_u64()).with_context(|| consumer.to_string())?;
    let (next, inbox) = (format!("$JS.API.CONSUMER.MSG.NEXT.{stream}.{name}"), client.new_inbox());
    let (mut messages, mut requested) = (client.subscribe(inbox.clone()).await?, 0);
    for received in 0..count {
        while requested <= received + BATCH {
            client.publish_with_reply(next.clone(), inbox.clone(), BATCH.to_string().into()).await?;
            requested += BATCH;
        }
        let message = tokio::time::timeout(TIMEOUT, messages.next()).await?.context("the connection has ended")?;
        ensure!(message.status.is_none(), "the server answered {:?}", message.status);
    }
    let secs = (now_ns() - start) as f64 / 1e9;
    println!("{}", json!({ "received": count, "secs": secs, "msgs_per_s": count as f64 / secs }));
    Ok(())
}
