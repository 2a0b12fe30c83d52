//! Writes that travel in series, and pages that travel ahead of their reader.

use anyhow::{Context, Result};
use sinew_client::Client;
use sinew_client::streams::{Receipt, Rejection, Start, StreamError};
use sinew_tests::soon;

use super::failures::replicated;
use super::support::{connect, orders, read};

async fn send(client: &Client, topic: impl Fn(u64) -> String, count: u64) -> Result<Vec<Receipt>> {
    let mut receipts = Vec::new();
    for number in 0..count {
        receipts.push(client.message(topic(number)).payload(format!("{number:500}")).send_durable().await?);
    }
    Ok(receipts)
}

#[tokio::test]
async fn each_message_gets_its_own_answer_and_reaches_subscribers_if_it_is_stored() -> Result<()> {
    let (_node, client) = orders().await?;
    let mut live = client.subscribe("*.*").await?.messages();
    let topic = |number: u64| format!("{}.{number}", if number % 7 == 3 { "other" } else { "orders" });

    for (receipt, number) in send(&client, topic, 600).await?.into_iter().zip(0..) {
        if number % 7 == 3 {
            assert!(
                matches!(receipt.await, Err(StreamError::Rejected(Rejection::NoStreamFor(its))) if its == topic(number))
            );
            continue;
        }

        let stored = receipt.await?;
        let message = soon("a live message", live.next()).await?.context("ended")?;
        assert_eq!((stored.seq, stored.replicas), (message.seq(), 1));
        assert_eq!(&message.payload()[..], format!("{number:500}").as_bytes());
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn messages_are_stored_once_and_in_order_when_the_leader_is_killed() -> Result<()> {
    let mut nodes = replicated(4).await?;
    let client = connect(&nodes[3]).await?;
    let topic = |number| format!("orders.{number}");
    let mut watcher = client.stream("orders").read(Start::New).await?;
    let kill = async {
        let first = read(&mut watcher).await?.seq();
        nodes.remove(0).kill().await?;
        anyhow::Ok(first)
    };

    let (receipts, first) = tokio::try_join!(send(&client, topic, 6_000), kill)?;
    for (receipt, seq) in receipts.into_iter().zip(first..) {
        assert_eq!(receipt.await?.seq, seq);
    }

    // One of these has no replica.
    for node in &nodes {
        let mut reader = connect(node).await?.stream("orders").read(Start::Seq(first)).await?;
        assert_eq!(reader.last_seq_at_start(), first + 5_999);
        for number in 0..6_000 {
            let message = read(&mut reader).await?;
            assert_eq!((message.seq(), message.topic()), (first + number, topic(number).as_str()));
        }
    }
    Ok(())
}
