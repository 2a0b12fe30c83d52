//! A message that is deleted by its number leaves the files.

use std::path::Path;

use anyhow::{Context, Result};
use futures::future::try_join_all;
use sinew_client::Client;
use sinew_tests::Node;

use super::failures::replicated;
use super::support::{connect, orders, store, take};

const ERASING: &str = r#"sinew_store_now{count="erasing"}"#;
const MESSAGES: &str = r#"sinew_stream_messages{stream="orders"}"#;
const PAYLOAD: &str = "the leaked password";
const HEADER: &str = "the leaked token";

/// Whether a file below `path` has the payload, and whether one has the header.
fn found(path: &Path) -> Result<[bool; 2]> {
    if !path.is_dir() {
        // Sockets cannot be read, and files come and go.
        let bytes = std::fs::read(path).unwrap_or_default();
        // A log file ends in megabytes of zeros, which are slow to search.
        let blocks = bytes.chunks(4_096).rposition(|block| block != [0; 4_096]).map_or(0, |last| last + 1);
        let text = String::from_utf8_lossy(&bytes[..bytes.len().min(blocks * 4_096)]);
        return Ok([PAYLOAD, HEADER].map(|secret| text.contains(secret)));
    }
    std::fs::read_dir(path)?.try_fold([false; 2], |[payload, header], entry| {
        let inner = found(&entry?.path())?;
        Ok([payload || inner[0], header || inner[1]])
    })
}

/// Stores the secret amid other messages of one run, and returns its number.
async fn leak(client: &Client) -> Result<u64> {
    let mut receipts = Vec::new();
    for (payload, header) in [("before", ""), (PAYLOAD, HEADER), ("after", "")] {
        receipts.push(client.message("orders.new").payload(payload).header("k", header).send_durable().await?);
    }
    Ok(try_join_all(receipts).await?[1].seq)
}

async fn delete(client: &Client, seq: u64) -> Result<()> {
    assert_eq!(client.stream("orders").purge().from_seq(seq).to_seq(seq).await?, 1);
    Ok(())
}

async fn assert_erased(node: &Node, seq: u64) -> Result<()> {
    let stream = connect(node).await?.stream("orders");
    assert!(stream.get(seq).await?.is_none());
    node.metric_becomes(ERASING, |erasing| erasing == 0.0).await?;
    assert_eq!(found(node.data_dir())?, [false; 2]);
    Ok(())
}

async fn assert_neighbours(node: &Node, seq: u64) -> Result<()> {
    let stream = connect(node).await?.stream("orders");
    assert_eq!(stream.get(seq - 1).await?.context("absent")?.payload(), "before");
    assert_eq!(stream.get(seq + 1).await?.context("absent")?.payload(), "after");
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn an_idle_log_erases_also_after_a_kill() -> Result<()> {
    let (mut node, _) = orders().await?;
    for is_killed in [false, true] {
        let client = connect(&node).await?;
        let seq = leak(&client).await?;
        assert_eq!(found(node.data_dir())?, [true; 2]);
        delete(&client, seq).await?;
        if is_killed {
            node = node.kill_and_restart(&[]).await?;
        }
        assert_erased(&node, seq).await?;
        // Now the neighbours come from the rewritten file, and not from memory.
        node = node.kill_and_restart(&[]).await?;
        assert_neighbours(&node, seq).await?;
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn every_replica_erases_and_one_that_was_away_too() -> Result<()> {
    let mut nodes = replicated(3).await?;
    let client = connect(&nodes[0]).await?;
    let seq = leak(&client).await?;
    // A read would prove nothing: a replica that is catching up passes it to the leader.
    nodes[2].metric_becomes(MESSAGES, |own| own == (seq + 1) as f64).await?;
    let away = nodes.remove(2).kill().await?;
    assert_eq!(found(away.data.path())?, [true; 2]);
    delete(&client, seq).await?;

    // A replica that has more messages than ever before has applied the deletion.
    store(&client, "orders.new", "later").await?;
    let messages = store(&client, "orders.new", "later").await? - 1;
    nodes.push(away.start().await?);
    for node in &nodes {
        node.metric_becomes(MESSAGES, |own| own == messages as f64).await?;
        assert_erased(node, seq).await?;
        assert_neighbours(node, seq).await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_message_and_its_dead_letters_are_erased_with_the_last_of_them() -> Result<()> {
    let (node, client) = orders().await?;
    let (seq, stream) = (leak(&client).await?, client.stream("orders"));
    for consumer in ["first", "second"] {
        let mut worker = stream.consumer(consumer).messages().await?;
        take(&mut worker).await?.ack().await?;
        take(&mut worker).await?.term().await?;
    }
    assert_eq!(client.dead_letters("orders").only(1).discard().await?, 1);
    node.metric_becomes(ERASING, |erasing| erasing == 0.0).await?;
    assert_eq!(found(node.data_dir())?, [true; 2]);

    // The file is rewritten for the message before it, while the second dead letter keeps the secret.
    let rewritten = r#"sinew_store_total{count="rewritten_bytes"}"#;
    let before = node.metric(rewritten).await?;
    delete(&client, seq).await?;
    delete(&client, seq - 1).await?;
    node.metric_becomes(rewritten, |bytes| bytes > before).await?;
    assert_eq!((found(node.data_dir())?, node.metric(ERASING).await?), ([true; 2], 1.0));

    assert_eq!(client.dead_letters("orders").only(2).discard().await?, 1);
    assert_erased(&node, seq).await
}
