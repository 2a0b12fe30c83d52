//! Single messages, counts per topic, purging, and dead letters.

use anyhow::{Context, Result};
use futures::future::try_join_all;
use sinew_client::Client;
use sinew_client::streams::{DEAD_LETTERS, ReadEvent, Start, Stream, StreamConfig, WatchEvent};
use sinew_tests::soon;

use super::support::{connect, orders, read, store, take};

/// Stores message N on `topic(N)`, with N as its payload.
async fn store_all(client: &Client, count: u64, topic: impl Fn(u64) -> String) -> Result<()> {
    let mut receipts = Vec::new();
    for seq in 1..=count {
        receipts.push(client.message(topic(seq)).payload(format!("{seq:0200}")).send_durable().await?);
    }
    try_join_all(receipts).await?;
    Ok(())
}

async fn numbers(stream: &Stream, start: Start) -> Result<Vec<u64>> {
    let (mut reader, mut numbers) = (stream.read(start).await?, Vec::new());
    loop {
        match soon("the end of the stream", reader.next()).await?? {
            ReadEvent::Message(message) => numbers.push(message.seq()),
            ReadEvent::CaughtUp => return Ok(numbers),
            _ => {}
        }
    }
}

async fn counts(stream: &Stream) -> Result<Vec<(String, u64, u64)>> {
    Ok(stream.topics().await?.into_iter().map(|row| (row.topic, row.messages, row.last_seq)).collect())
}

#[tokio::test]
async fn single_messages_are_found_inside_runs() -> Result<()> {
    let (_node, client) = orders().await?;
    let (all, new) = (client.stream("orders"), client.stream("orders").filter("*.new"));
    assert!(all.last().await?.is_none() && all.topics().await?.is_empty());
    store_all(&client, 900, |seq| format!("orders.{}", if seq <= 600 { "new" } else { "paid" })).await?;
    assert_eq!(all.get(333).await?.context("absent")?.payload(), &format!("{:0200}", 333));
    assert!(all.get(0).await?.is_none() && all.get(901).await?.is_none() && new.get(601).await?.is_none());
    assert_eq!([all.last().await?, new.last().await?].map(|last| last.map(|last| last.seq())), [Some(900), Some(600)]);
    assert!(client.stream("orders").filter("orders.lost").last().await?.is_none());
    assert_eq!(counts(&all).await?, [("orders.new".into(), 600, 600), ("orders.paid".into(), 300, 900)]);
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn the_last_message_of_each_topic_leads_into_the_new_ones() -> Result<()> {
    const TOPICS: u64 = 5_000;
    let (node, client) = orders().await?;
    let (stream, topic) = (client.stream("orders"), |seq| format!("orders.{}", seq % TOPICS));
    assert!(numbers(&stream, Start::Last).await?.is_empty());
    store_all(&client, 7_000, topic).await?;
    assert_eq!(
        numbers(&client.stream("orders").filter("orders.7").filter("*.4000"), Start::Last).await?,
        [4_000, 5_007]
    );
    assert_eq!(stream.topics().await?.len() as u64, TOPICS);

    // The writer goes on with the next topics, so the reader gets consecutive numbers wherever it starts.
    let writer = connect(&node).await?;
    let (written, reader) = tokio::join!(store_all(&writer, 2_000, |seq| topic(7_000 + seq)), stream.read(Start::Last));
    let mut reader = written.and(Ok(reader?))?;
    for seq in reader.last_seq_at_start() - TOPICS + 1..=9_000 {
        assert_eq!(read(&mut reader).await?.seq(), seq);
    }
    let next = store(&client, "orders.7", "").await?;
    assert_eq!(read(&mut reader).await?.seq(), next);
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_purge_removes_what_it_names_and_that_lasts() -> Result<()> {
    let (node, client) = orders().await?;
    store_all(&client, 20_000, |seq| format!("orders.{}", if seq > 19_000 { 2 } else { seq % 2 })).await?;
    let (all, odd) = (client.stream("orders"), client.stream("orders").filter("orders.1"));
    all.consumer("billing").messages().await?;
    assert_eq!(odd.purge().keep_newest(2).await?, 9_498);
    assert_eq!(odd.purge().keep_newest(2).await?, 0);
    assert_eq!(numbers(&odd, Start::First).await?, [18_997, 18_999]);
    assert_eq!(all.purge().from_seq(19_002).to_seq(19_999).keep_newest(1).await?, 997);
    assert_eq!(all.purge().from_seq(5).to_seq(18_997).await?, 9_497);
    assert_eq!(all.purge().from_seq(9).to_seq(3).await?, 0);
    assert_eq!(all.consumers().await?[0].pending, 8);

    let node = node.kill_and_restart(&[]).await?;
    let client = connect(&node).await?;
    let all = client.stream("orders");
    assert_eq!(numbers(&all, Start::First).await?, [2, 4, 18_998, 18_999, 19_000, 19_001, 19_999, 20_000]);
    assert_eq!(all.purge().keep_newest(3).await?, 5);
    assert_eq!(counts(&all).await?, [("orders.2".into(), 3, 20_000)]);
    assert_eq!(all.purge().await?, 3);
    assert_eq!(store(&client, "orders.0", "").await?, 20_001);
    Ok(())
}

#[tokio::test]
async fn a_purged_key_keeps_only_its_deletion() -> Result<()> {
    let (_node, client) = orders().await?;
    let mut config = StreamConfig::bucket("config");
    config.keep_last = Some(5);
    client.create_stream(config).await?;
    let bucket = client.bucket("config").await?;
    for key in ["a", "b", "a"] {
        bucket.put(key, "secret").await?;
    }
    assert_eq!(bucket.purge("a").if_revision(1).await.unwrap_err().current_revision(), Some(3));
    assert_eq!(bucket.history("a").await?.len(), 2);
    let mut watch = bucket.watch("a").await?;
    assert_eq!(bucket.purge("a").await?, 4);
    assert_eq!(bucket.history("a").await?.iter().map(|entry| entry.deleted).collect::<Vec<_>>(), [true]);
    assert!(bucket.get("a").await?.is_none() && bucket.get("b").await?.is_some());
    while !matches!(soon("the deletion", watch.next()).await??, WatchEvent::Entry(entry) if entry.deleted) {}
    Ok(())
}

#[tokio::test]
async fn dead_letters_return_to_their_queue_or_are_dropped() -> Result<()> {
    let (_node, client) = orders().await?;
    assert_eq!(client.dead_letters("jobs").requeue().await?, 0);
    let (jobs, other) = (client.queue("jobs").await?, client.queue("other").await?);
    for (queue, count) in [(&jobs, 200), (&other, 1), (&jobs, 200)] {
        try_join_all((0..count).map(|job| queue.push(format!("{job}")).header("k", "v").into_future())).await?;
        let mut worker = queue.messages().await?;
        for _ in 1..count {
            take(&mut worker).await?.term();
        }
        take(&mut worker).await?.term().await?;
    }
    let letters = client.dead_letters("jobs");
    assert_eq!(letters.clone().only(201).requeue().await?, 0, "it came from the other queue");
    assert_eq!(letters.clone().only(1).discard().await?, 1);
    assert_eq!(letters.clone().only(8).requeue().await?, 1);
    let job = take(&mut jobs.messages().await?).await?;
    assert_eq!((&job.payload()[..], job.header("k"), job.deliveries()), (&b"7"[..], Some(&b"v"[..]), 1));
    job.ack().await?;

    let (first, second) = tokio::try_join!(letters.requeue(), letters.requeue())?;
    assert_eq!((first + second, client.stream("jobs").info().await?.messages), (398, 398));
    assert_eq!(numbers(&client.stream(DEAD_LETTERS), Start::First).await?, [201]);

    let mut full = client.stream("other").info().await?.config;
    (full.keep_count, full.full) = (Some(1), sinew_client::streams::WhenFull::Refuse);
    client.update_stream(full).await?;
    other.push("the only one").await?;
    assert!(client.dead_letters("other").requeue().await.is_err());
    let left = || async { client.stream(DEAD_LETTERS).info().await.map(|info| info.messages) };
    assert_eq!(left().await?, 1, "a letter that was not stored again stays");

    client.stream("other").remove().await?;
    assert_eq!(left().await?, 0);
    Ok(())
}
