//! Pools of slow workers on several nodes: large calls move, and are retried, like small ones.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use sinew_client::{AppError, Client, Request, Serving};
use sinew_tests::{Cluster, soon};
use tokio::sync::Notify;

const NAME: &str = "model";
const DEADLINE: Duration = Duration::from_secs(120);

/// An argument of many frames, in which no two frames are the same.
fn picture(seed: u32) -> Bytes {
    (0..150_000_u32).flat_map(|n| (n ^ seed).to_le_bytes()).collect()
}

/// A worker with one slot, which never answers.
async fn stuck_worker(client: &Client) -> Result<(Serving, Arc<Notify>)> {
    let started = Arc::new(Notify::new());
    let builder = client.serve(NAME).concurrency(1);
    let serving = builder.handler_with(Arc::clone(&started), async |started, _| {
        started.notify_one();
        std::future::pending::<Result<Bytes, AppError>>().await
    });
    Ok((serving.await?, started))
}

#[tokio::test(flavor = "multi_thread")]
async fn large_calls_reach_an_added_worker_and_survive_the_loss_of_the_first() -> Result<()> {
    let cluster = Cluster::joined(2, &[]).await?;
    let caller = sinew_client::connect(cluster.nodes[0].url("quic")).await?;
    let first = sinew_client::connect(cluster.nodes[1].url("quic")).await?;
    let (stuck, started) = stuck_worker(&first).await?;
    cluster.nodes[0].knows(NAME, 1).await?;

    let call = caller.calling(NAME).deadline(DEADLINE);
    let running = tokio::spawn(call.clone().idempotent().send(picture(0)));
    soon("the first call", started.notified()).await?;
    let waiting = tokio::spawn(try_join_all((1..4).map(|seed| call.clone().send(picture(seed)))));
    soon("a queue", async {
        while cluster.nodes[1].metric(r#"sinew_calls_now{count="queued"}"#).await? < 3.0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        anyhow::Ok(())
    })
    .await??;

    let second = sinew_client::connect(cluster.nodes[0].url("quic")).await?;
    let echo = async |request: Request| Ok::<_, AppError>(request.body);
    let _added = second.serve(NAME).concurrency(1).handler(echo).await?;
    for (seed, reply) in (1..).zip(soon("the waiting calls", waiting).await???) {
        ensure!(reply.body == picture(seed), "the argument {seed} has changed on its way");
    }

    drop(stuck);
    ensure!(soon("the retry", running).await???.body == picture(0));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_draining_node_finds_another_worker_for_its_waiting_calls() -> Result<()> {
    let mut cluster = Cluster::joined(2, &["--set", "drain_timeout=10m"]).await?;
    let leaving = cluster.nodes.remove(1);
    let staying = &cluster.nodes[0];
    let first = sinew_client::connect(leaving.url("quic")).await?;
    let (_stuck, started) = stuck_worker(&first).await?;
    staying.knows(NAME, 1).await?;

    // Calls with a key do not move to a free worker by themselves.
    let caller = sinew_client::connect(staying.url("quic")).await?;
    let call = caller.calling(NAME).key("scene").deadline(DEADLINE);
    let running = tokio::spawn(call.clone().send("first"));
    soon("the first call", started.notified()).await?;

    let waiting = tokio::spawn(try_join_all((0..3).map(|_| call.clone().send("later"))));
    leaving.metric_becomes(r#"sinew_calls_now{count="queued"}"#, |queued| queued == 3.0).await?;

    // The leaving node has no caller, so it has never listed the providers of other nodes.
    let echo = async |request: Request| Ok::<_, AppError>(request.body);
    let _added = caller.serve(NAME).concurrency(1).handler(echo).await?;
    leaving.knows(NAME, 2).await?;

    let ended = tokio::spawn(leaving.terminate());
    soon("the waiting calls", waiting).await???;

    // The drain lasts until the running call ends.
    running.abort();
    ensure!(ended.await?? == Some(0));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_take_turns_on_the_links_of_a_full_pool() -> Result<()> {
    let cluster = Cluster::joined(5, &["--set", "mesh.pool_max=2", "--set", "mesh.pool_min=1"]).await?;
    let mut workers = Vec::new();
    for node in &cluster.nodes {
        let client = sinew_client::connect(node.url("quic")).await?;
        let serving = client.serve(NAME).handler(async |request: Request| Ok::<_, AppError>(request.body)).await?;
        workers.push((client, serving));
    }
    for node in &cluster.nodes {
        node.knows(NAME, 5).await?;
    }

    // With two callers, a dial also meets a full pool at its other end.
    let rounds = workers[..2].iter().map(async |(client, _)| {
        for _ in 0..3 {
            let mut gathered = client.calling(NAME).deadline(DEADLINE).gather("").await?;
            let mut answers = 0;
            while let Some(answer) = gathered.next().await {
                answer?.result?;
                answers += 1;
            }
            ensure!(answers == 5, "{answers} of 5 providers have answered");
        }
        Ok(())
    });
    try_join_all(rounds).await?;

    ensure!(cluster.nodes[0].metric(r#"sinew_pool_closed_total{reason="evicted"}"#).await? > 0.0);
    Ok(())
}
