//! The SDK against one node.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use futures::future::{join_all, try_join_all};
use sinew_client::streams::{
    DEAD_LETTERS, ReadEvent, Rejection, Start, StreamConfig, StreamError, WatchEvent, WhenFull,
};
use sinew_tests::soon;

use super::support::{connect, orders, read, store, take};

#[tokio::test]
async fn each_message_is_stored_once_and_delivered_live_once() -> Result<()> {
    let (node, client) = orders().await?;
    let mut live = client.subscribe("orders.>").await?.messages();
    let mut reader = client.stream("orders").read(Start::First).await?;
    client.publish("orders.plain", "a").await?;
    assert_eq!(read(&mut reader).await?.payload(), "a");
    for (sender, duplicate) in [(&client, false), (&connect(&node).await?, true)] {
        let stored = sender.message("orders.new").id("7").header("k", "v").payload("b").durable().await?;
        assert_eq!((stored.seq, stored.duplicate, stored.disks), (2, duplicate, 1));
    }
    let message = read(&mut reader).await?;
    assert_eq!((message.header("k"), message.publisher()), (Some(&b"v"[..]), client.peer_id()));
    client.publish("orders.plain", "c").await?;
    assert_eq!(read(&mut reader).await?.payload(), "c");
    for payload in ["a", "b", "c"] {
        assert_eq!(soon("a live message", live.next()).await?.context("ended")?.payload(), payload);
    }
    assert_eq!(node.metric("sinew_stored_total").await?, 3.0);
    client.stream("orders").remove().await?;
    assert!(read(&mut reader).await.unwrap_err().to_string().contains("named orders"));
    Ok(())
}

#[tokio::test]
async fn pipelined_messages_of_all_sizes_keep_their_order() -> Result<()> {
    let (_node, client) = orders().await?;
    let payload = |seq: u64| vec![seq as u8; if seq.is_multiple_of(1_000) { 1 << 20 } else { seq as usize % 200 }];
    // The first messages change their topic each time, so that they exceed the limit on open writes.
    let topic = |seq: u64| format!("orders.{}", seq.min(1_500));
    let mut receipts = Vec::new();
    for seq in 1..=6_000 {
        receipts.push(client.message(topic(seq)).payload(payload(seq)).send_durable().await?);
    }
    let mut reader = client.stream("orders").read(Start::First).await?;
    let mut worker = client.stream("orders").consumer("all").messages().await?;
    for (seq, receipt) in (1..).zip(receipts) {
        assert_eq!(receipt.await?.seq, seq);
        let (message, delivery) = (read(&mut reader).await?, take(&mut worker).await?);
        for one in [&message, &*delivery] {
            assert!((one.seq(), one.topic()) == (seq, &*topic(seq)) && *one.payload() == payload(seq), "{one:?}");
        }
        delivery.ack();
    }
    Ok(())
}

#[tokio::test]
async fn readers_of_many_pages_share_a_connection_and_get_each_message_once() -> Result<()> {
    let (_node, client) = orders().await?;
    let mut receipts = Vec::new();
    for seq in 1..=1_000_usize {
        let topic = if seq <= 900 { "orders.early" } else { "orders.late" };
        receipts.push(client.message(topic).payload(vec![0; seq * 7_919 % 12_000]).send_durable().await?);
    }
    try_join_all(receipts).await?;
    let readers = [("orders.>", 1_000), ("orders.early", 900)].repeat(8).into_iter().map(async |(filter, last)| {
        let mut reader = client.stream("orders").filter(filter).read(Start::First).await?;
        for seq in 1..=last {
            assert_eq!(read(&mut reader).await?.seq(), seq);
        }
        assert!(matches!(soon("the end", reader.next()).await??, ReadEvent::CaughtUp));
        anyhow::Ok(())
    });
    try_join_all(readers).await.map(drop)
}

#[tokio::test]
async fn a_full_stream_refuses_or_reports_the_gap() -> Result<()> {
    let (_node, client) = orders().await?;
    let mut config = StreamConfig::new("orders", ["orders.>"]);
    (config.keep_count, config.full) = (Some(3), WhenFull::Refuse);
    client.update_stream(config.clone()).await?;
    let results = join_all((0..5).map(|_| client.message("orders.new").durable())).await;
    assert!(
        matches!(results[..], [Ok(_), Ok(_), Ok(_), Err(StreamError::Rejected(Rejection::Full(_))), Err(_)]),
        "{results:?}"
    );
    config.full = WhenFull::DropOldest;
    client.update_stream(config).await?;
    assert_eq!(store(&client, "orders.new", "").await?, 4);
    let mut reader = client.stream("orders").read(Start::Seq(1)).await?;
    assert!(matches!(reader.next().await?, ReadEvent::Lagged(1)));
    assert_eq!(read(&mut reader).await?.seq(), 2);
    Ok(())
}

#[tokio::test]
async fn a_failing_job_is_redelivered_and_then_becomes_a_dead_letter() -> Result<()> {
    let (_node, client) = orders().await?;
    let (queue, wait) = (client.queue("jobs").await?, Duration::from_millis(500));
    let mut worker = queue.consumer().ack_wait(wait).max_deliveries(3).messages().await?;
    let start = Instant::now();
    queue.push("bad").delay(wait).await?;
    let _never_acknowledged = take(&mut worker).await?;
    assert!(start.elapsed() >= wait * 9 / 10);
    take(&mut worker).await?.nak(Duration::ZERO);
    assert_eq!(take(&mut worker).await?.deliveries(), 3);
    let dead = read(&mut client.stream(DEAD_LETTERS).read(Start::First).await?).await?;
    assert_eq!(
        (dead.topic(), dead.source(), &dead.payload()[..]),
        ("$dead.jobs.workers", Some(("$queue.jobs.5", 1)), &b"bad"[..])
    );
    assert_eq!(client.stream("jobs").info().await?.messages, 0);
    Ok(())
}

#[tokio::test]
async fn closing_stores_acknowledgements_and_returns_unread_messages() -> Result<()> {
    let (node, client) = orders().await?;
    try_join_all((0..20).map(|_| store(&client, "orders.new", ""))).await?;
    let first = connect(&node).await?;
    let mut worker = first.stream("orders").consumer("billing").messages().await?;
    for _ in 0..3 {
        take(&mut worker).await?.ack();
    }
    drop(worker);
    first.close().await?;
    assert_eq!(node.metric(r#"sinew_consumer_lag{stream="orders",consumer="billing"}"#).await?, 17.0);
    let mut worker = client.stream("orders").consumer("billing").messages().await?;
    client.update_stream(StreamConfig::new("orders", ["orders.>", "refunds"])).await?;
    store(&client, "refunds", "").await?;
    for seq in 4..=21 {
        let message = take(&mut worker).await?;
        assert_eq!((message.seq(), message.deliveries()), (seq, 1));
        message.ack();
    }
    Ok(())
}

#[tokio::test]
async fn a_watch_sees_replaced_values_and_expiry() -> Result<()> {
    let (_node, client) = orders().await?;
    let bucket = client.bucket("config").await?;
    let mut watch = bucket.watch("lamp.*").await?;
    assert_eq!(watch.next().await?, WatchEvent::CaughtUp);
    let racing = join_all((0..4).map(|_| bucket.put("lamp.7", "a").if_revision(0).into_future())).await;
    assert_eq!(
        racing.iter().filter_map(|result| result.as_ref().err()?.current_revision()).collect::<Vec<_>>(),
        [1; 3]
    );
    bucket.put("other", "x").await?;
    bucket.put("lamp.7", "b").await?;
    bucket.put("lamp.7", "c").ttl(Duration::from_millis(100)).await?;
    for (revision, value) in [(1, "a"), (3, "b"), (4, "c"), (5, "")] {
        let WatchEvent::Entry(entry) = soon("a change", watch.next()).await?? else { bail!("no entry for {revision}") };
        assert_eq!((entry.revision, &entry.value[..], entry.deleted), (revision, value.as_bytes(), value.is_empty()));
    }
    assert_eq!(bucket.get("lamp.7").await?, None);
    assert_eq!((bucket.keys(">").await?, bucket.keys("lamp.*").await?), (vec!["other".to_owned()], vec![]));
    assert_eq!(bucket.entries(">").await?, Vec::from_iter(bucket.get_stale("other").await?));
    Ok(())
}
