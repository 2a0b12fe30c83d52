//! Killed nodes and workers.

use std::collections::HashSet;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use futures::future::try_join_all;
use rustix::process::Signal;
use sinew_client::Client;
use sinew_client::streams::{Bucket, ReadEvent, Replicas, Start, StreamConfig, StreamError, WatchEvent};
use sinew_tests::workload::{Workload, WorkloadOptions};
use sinew_tests::{Cluster, Node, Running, signal, soon};

use super::support::{connect, orders, read, store};

async fn impatient(node: &Node) -> Result<Client> {
    Ok(Client::builder().server(node.url("tls")).stream_timeout(Duration::from_millis(500)).connect().await?)
}

/// Waits until three replicas vote. The first node has created the log, and leads it.
pub(crate) async fn replicated(count: usize) -> Result<Vec<Node>> {
    let nodes = Cluster::joined(count, &[]).await?.nodes;
    let client = connect(&nodes[0]).await?;
    client.replicate("orders", Replicas::at_least(3)).await?;
    client.create_stream(StreamConfig::new("orders", ["orders.>"])).await?;
    soon("three voters", async {
        while client.message("orders.probe").durable().await?.replicas < 3 {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Ok(nodes)
    })
    .await?
}

#[tokio::test]
#[ignore = "slow"]
async fn the_guarantees_hold_while_each_node_is_killed_in_turn() -> Result<()> {
    // One of the four has no replica.
    let mut nodes = replicated(4).await?;
    let servers = nodes.iter().map(|node| node.url("tls")).collect();
    let workload =
        Workload::start(WorkloadOptions { servers, name: "load".to_owned(), replicas: 3, rate: 600.0, size: 32 })
            .await?;
    for _ in 0..nodes.len() {
        workload.advances(200).await?;
        let launch = nodes.remove(0).kill().await?;
        workload.advances(200).await?;
        nodes.push(launch.start().await?);
    }
    sinew_tests::join(&nodes.iter().collect::<Vec<_>>()).await?;
    let result = workload.finish().await?;
    println!("{result}");
    assert!(result["ok"] == true && result["readers"] == 5 && result["key_operations"] != 0, "{result}");
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn live_delivery_survives_the_leader_and_reads_survive_the_majority() -> Result<()> {
    let mut nodes = replicated(3).await?;
    let client = connect(&nodes[2]).await?;
    client.bucket("config").await?.put("lamp", "on").await?;
    let mut reader = client.stream("orders").read(Start::New).await?;
    client.publish("orders.plain", "captured").await?;
    assert_eq!(read(&mut reader).await?.payload(), "captured");

    let mut live = client.subscribe("orders.new").await?.messages();
    let payloads: Vec<_> = (0..20).map(|n| n.to_string()).collect();
    let stored = try_join_all(payloads.iter().map(|payload| store(&client, "orders.new", payload)));
    let (seqs, _) = tokio::try_join!(stored, nodes.remove(0).kill())?;
    for seq in seqs.into_iter().chain([store(&client, "orders.new", "last").await?]) {
        assert_eq!(soon("a live message", live.next()).await?.context("ended")?.seq(), seq);
        assert_eq!(read(&mut reader).await?.seq(), seq);
    }

    nodes.remove(0).kill().await?;
    let hasty = impatient(&nodes[0]).await?;
    assert!(store(&hasty, "orders.new", "no majority").await.is_err());
    assert!(Bucket::existing(&hasty, "config").get("lamp").await.is_err());
    assert_eq!(Bucket::existing(&client, "config").get_stale("lamp").await?.context("a value")?.value, "on");
    assert_eq!(read(&mut client.stream("orders").filter("*.new").read(Start::First).await?).await?.payload(), "0");
    Ok(())
}

/// Publishes while there is no leader. The message stays in the node's queue.
async fn assert_unanswered(client: &Client, payload: &'static str) {
    let result = client.message("orders.new").payload(payload).acked(Duration::from_millis(300)).await;
    assert!(matches!(result, Err(sinew_client::PublishError::Unanswered(_))), "{result:?}");
}

#[tokio::test]
async fn a_node_without_a_replica_keeps_plain_publishes_while_there_is_no_leader() -> Result<()> {
    let nodes = Cluster::joined(2, &[]).await?.nodes;
    connect(&nodes[0]).await?.create_stream(StreamConfig::new("orders", ["orders.>"])).await?;
    nodes[1].metric_becomes("sinew_stream_table_entries{table=\"patterns\"}", |patterns| patterns == 1.0).await?;
    let client = connect(&nodes[1]).await?;
    let mut reader = client.stream("orders").read(Start::First).await?;
    client.publish("orders.new", "stored").await?;
    assert_eq!(read(&mut reader).await?.payload(), "stored");

    signal(nodes[0].pid(), Signal::STOP)?;
    client.publish("orders.new", "fire").await?;
    assert_unanswered(&client, "acked").await;
    signal(nodes[0].pid(), Signal::CONT)?;
    assert_eq!(read(&mut reader).await?.payload(), "fire");
    assert_eq!(read(&mut reader).await?.payload(), "acked");
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_replica_that_is_cut_off_warns_its_readers_and_acknowledges_nothing() -> Result<()> {
    let nodes = replicated(3).await?;
    let client = connect(&nodes[2]).await?;
    let bucket = client.bucket("config").await?;
    let mut watch = bucket.watch(">").await?;
    let signal_others = |which| nodes[..2].iter().try_for_each(|node| signal(node.pid(), which));
    signal_others(Signal::STOP)?;
    assert_unanswered(&client, "").await;
    assert!(matches!(client.stream("orders").read(Start::First).await?.next().await?, ReadEvent::Stale));
    while soon("the warning", watch.next()).await?? != WatchEvent::Stale {}
    signal_others(Signal::CONT)?;
    while soon("the end of the warning", watch.next()).await?? != WatchEvent::Resumed {}
    Ok(())
}

#[tokio::test]
async fn a_backlog_of_many_pages_is_read_in_order_after_a_restart() -> Result<()> {
    let (node, client) = orders().await?;
    let payloads: Vec<_> = (10..50).map(|n| n.to_string().repeat(20_000)).collect();
    for payload in &payloads {
        store(&client, "orders.new", payload).await?;
    }
    // The restart empties the cache, so the node reads ahead from its files.
    let node = node.kill_and_restart(&[]).await?;
    let stream = connect(&node).await?.stream("orders");
    for (skipped, mut reader) in [(0, stream.read(Start::First).await?), (2, stream.read(Start::Seq(3)).await?)] {
        for (payload, seq) in payloads.iter().zip(1..).skip(skipped) {
            let message = read(&mut reader).await?;
            assert!(message.seq() == seq && message.payload() == payload, "message {seq}");
        }
    }
    assert_eq!(node.metric("sinew_stream_table_entries{table=\"read_ahead\"}").await?, 0.0);
    Ok(())
}

#[tokio::test]
async fn retrying_an_unknown_outcome_stores_the_message_once() -> Result<()> {
    let (node, client) = orders().await?;
    let hasty = impatient(&node).await?;
    signal(node.pid(), Signal::STOP)?;
    let Err(StreamError::Unknown(unknown)) = hasty.message("orders.new").durable().await else {
        bail!("it was answered")
    };
    let _node = node.kill_and_restart(&[]).await?;
    assert_eq!(soon("the outcome", unknown.retry()).await??.seq, 1);
    assert_eq!(store(&client, "orders.new", "").await?, 2);
    Ok(())
}

/// `SINEW_TEST_JOBS` sets the number of jobs. A worker is killed 20 times in any case.
#[tokio::test]
#[ignore = "slow"]
async fn every_job_is_done_although_workers_are_killed() -> Result<()> {
    let jobs: usize = std::env::var("SINEW_TEST_JOBS").map_or(Ok(400), |jobs| jobs.parse())?;
    let (node, client) = orders().await?;
    let queue = client.queue("jobs").await?;
    try_join_all((0..jobs).map(|job| queue.push(format!("{job}\n")).into_future())).await?;
    let (server, mut done) = (node.url("tls"), HashSet::new());
    for round in 1..=21 {
        let mut worker =
            Running::start(&["queue", "work", "jobs", "-q", "--exec", "cat", "--parallel", "4", "--server", &server])?;
        while done.len() < jobs * round / 21 {
            done.insert(worker.line().await?.context("the worker ended")?);
        }
        worker.child.kill().await?;
        while let Some(job) = worker.line().await? {
            done.insert(job);
        }
    }
    assert_eq!(done, (0..jobs).map(|job| job.to_string()).collect());
    Ok(())
}
