//! Intervals and demand through real nodes, with the SDK and the commands.

use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use sinew_client::{Attention, Demand, Event, SubscribeError, Subscription, connect};
use sinew_tests::{Cluster, Launch, Listener, Node, PATIENCE, program, publish, sinew, soon};
use tokio::io::AsyncWriteExt;

async fn becomes(demand: &mut Demand, every: Duration) -> Result<()> {
    while demand.every() != every {
        ensure!(soon(&format!("the demand {every:?}"), demand.changed()).await?, "{:?}", demand.end_reason());
    }
    Ok(())
}

async fn payload(subscription: &mut Subscription) -> Result<String> {
    match soon("a message", subscription.next()).await? {
        Some(Event::Message(message)) => Ok(String::from_utf8_lossy(message.payload()).into_owned()),
        other => anyhow::bail!("expected a message, got {other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_follows_a_viewer_and_a_recorder_on_another_node() -> Result<()> {
    let cluster = Cluster::joined(2, &[]).await?;
    let source = connect(cluster.nodes[0].url("quic")).await?.publisher("ecg.7")?;
    let far = connect(cluster.nodes[1].url("tls")).await?;
    let mut demand = source.demand().await?;
    ensure!(!demand.is_wanted());

    let mut tile = far.subscription("ecg.*").every(Attention::Medium.every()).subscribe().await?;
    ensure!(soon("the source to wake", demand.due()).await?);
    source.publish_batch(&["1", "2", "3"]).await?;
    becomes(&mut demand, Attention::Medium.every()).await?;
    ensure!(demand.batch() == 5 && payload(&mut tile).await? == "1" && payload(&mut tile).await? == "3");

    tile.set_every(Attention::High.every())?;
    becomes(&mut demand, Attention::High.every()).await?;
    let begun = Instant::now();
    for _ in 0..5 {
        ensure!(demand.due().await);
    }
    ensure!(begun.elapsed() >= Attention::High.every() * 3);
    tile.set_every(Attention::None.every())?;
    becomes(&mut demand, Duration::MAX).await?;

    let mut recorder = far.subscribe("ecg.*").await?;
    ensure!(far.settle(PATIENCE).await?.is_complete());
    let all: Vec<_> = (0..500).map(|number| number.to_string()).collect();
    source.publish_batch(&all).await?;
    for sent in all {
        ensure!(payload(&mut recorder).await? == sent);
    }
    becomes(&mut demand, Duration::ZERO).await?;
    far.close().await?;
    becomes(&mut demand, Duration::MAX).await
}

#[tokio::test(flavor = "multi_thread")]
async fn intervals_and_demand_outlast_a_restart_and_pass_through_a_filter() -> Result<()> {
    let node = Node::start(&[]).await?;
    let client = connect(node.url("tls")).await?;
    let (mut raw, mut smooth) = (client.publisher("raw")?.demand().await?, client.publisher("smooth")?.demand().await?);
    let filter = client.subscription("raw").every(smooth.every()).subscribe().await?;
    let tile = client.subscription("smooth").every(Attention::Low.every()).subscribe().await?;
    let launch = Launch { listen: vec![node.url("tls")], ..node.kill().await? };
    tile.set_every(Attention::High.every())?;
    ensure!(matches!(tile.set_every(Duration::from_millis(1)), Err(SubscribeError::Interval(_))));
    let _node = launch.start().await?;
    becomes(&mut smooth, Attention::High.every()).await?;
    ensure!(!raw.is_wanted());
    filter.set_every(smooth.every())?;
    becomes(&mut raw, Attention::High.every()).await?;
    client.close().await?;
    soon("the demand to end", async { while raw.due().await {} }).await
}

#[tokio::test(flavor = "multi_thread")]
async fn sub_thins_and_topics_shows_it_apart_from_drops() -> Result<()> {
    let node = Node::start(&[]).await?;
    let viewer = Listener::start(&node, "a.>", &["--every", "1s"]).await?;
    publish(&node, "a.b", "{{ n }}", &["--template", "--count", "100"]).await?;
    viewer.hears("the last value", |all| all.iter().any(|one| one.payload == "100")).await?;
    let (got, row) = (viewer.heard().len(), &node.api("/api/v1/topics").await?[0]);
    ensure!(got < 20 && viewer.missed() == 0 && node.metric_sum("sinew_dropped_total").await? == 0.0);
    ensure!(row["every_ms"] == 1_000 && row["thinned"] == 100 - got, "{row}");
    let table = sinew(&["topics", "--admin", &node.admin_address()?.to_string()]).await?.stdout;
    ensure!(table.contains("WANTED  THINNED") && table.contains(" 1s "), "{table}");

    let server = node.url("quic");
    for wrong in [
        "sub a --every 5",
        "sub a --every 1s --queue q",
        "sub $demand.*",
        "sub $demand/a",
        "sub $every.1s.a",
        "pub a text --on-demand",
        "pub a --on-demand --retain",
    ] {
        let done = sinew(&wrong.split(' ').chain(["--server", &server]).collect::<Vec<_>>()).await?;
        ensure!(done.code == Some(2), "{wrong}: {}", done.stderr);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn pub_on_demand_rests_until_somebody_listens() -> Result<()> {
    let node = Node::start(&[]).await?;
    let arguments = ["pub", "a", "-", "--on-demand", "--server", &node.url("quic")];
    let mut source = program().args(arguments).stdin(Stdio::piped()).kill_on_drop(true).spawn()?;
    let mut input = source.stdin.take().context("no pipe")?;
    // More than the pipe holds, so the write ends only if the command keeps reading.
    let skipped = format!("{}\r\n", "x".repeat(1_000)).repeat(500) + "newest\r\n";
    soon("the input to be read", input.write_all(skipped.as_bytes())).await??;
    ensure!(node.metric("sinew_published_total").await? == 0.0);

    let mut recorder = connect(node.url("quic")).await?.subscribe("a").await?;
    while payload(&mut recorder).await? != "newest" {}
    input.write_all(b"1\n2\n3").await?;
    drop(input);
    for line in ["1", "2", "3"] {
        ensure!(payload(&mut recorder).await? == line);
    }
    ensure!(soon("the end", source.wait()).await??.success());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn pub_on_demand_skips_a_line_that_is_older_than_its_ttl() -> Result<()> {
    let node = Node::start(&[]).await?;
    let arguments = ["pub", "a", "--on-demand", "--ttl=1s", "--server", &node.url("quic")];
    let mut source = program().args(arguments).stdin(Stdio::piped()).kill_on_drop(true).spawn()?;
    let mut input = source.stdin.take().context("no pipe")?;
    let stale = format!("{}\n", "x".repeat(1_000)).repeat(500);
    soon("the input to be read", input.write_all(stale.as_bytes())).await??;
    tokio::time::sleep(Duration::from_secs(3)).await;
    let mut recorder = connect(node.url("quic")).await?.subscribe("a").await?;
    ensure!(tokio::time::timeout(Duration::from_millis(300), recorder.next()).await.is_err());
    input.write_all(b"fresh\n").await?;
    ensure!(payload(&mut recorder).await? == "fresh");
    Ok(())
}
