//! Queue groups whose members stop or are killed: their messages go to others, or are counted.

use std::time::Duration;

use anyhow::{Result, ensure};
use rustix::process::Signal;
use sinew_tests::{Cluster, Listener, Node, Running, Server, signal, sinew, soon};

async fn member(server: &str) -> Result<Running> {
    let mut member = Running::start(&["sub", "jobs", "--queue", "w", "--settle", "--json", "--server", server])?;
    member.ready().await?;
    Ok(member)
}

/// More than the queue and the window of one member hold.
const JOBS: usize = 8_000;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn what_a_stopped_member_has_no_room_for_goes_to_another_node() -> Result<()> {
    let cluster = Cluster::joined(2, &[]).await?;
    let (near, far) = (&cluster.nodes[0], &cluster.nodes[1]);
    let mut stopped = member(&near.server()).await?;
    // On a busy machine it falls behind too, and must not drop its jobs.
    let other = Listener::start(far, "jobs", &["--queue", "w", "--policy", "block"]).await?;
    signal(stopped.pid(), Signal::STOP)?;
    let (count, payload) = (JOBS.to_string(), "x".repeat(1_000));
    sinew(&["pub", "--server", &near.server(), "--count", &count, "jobs", &payload]).await?.ok()?;
    other.hears("what the stopped one has no room for", |heard| heard.len() > JOBS / 4).await?;
    signal(stopped.pid(), Signal::CONT)?;
    let mut taken = 0;
    soon("all jobs", async {
        loop {
            match tokio::time::timeout(Duration::from_millis(100), stopped.line()).await {
                Ok(line) => taken += usize::from(line?.is_some()),
                Err(_quiet) if taken + other.heard().len() >= JOBS => break,
                Err(_quiet) => {}
            }
        }
        ensure!(taken + other.heard().len() == JOBS, "a job was done twice");
        anyhow::Ok(())
    })
    .await??;
    for node in [near, far] {
        ensure!(node.metric_sum("sinew_dropped_total").await? == 0.0, "something was dropped");
    }
    Ok(())
}

/// At level fire nothing is done twice, so that what was on its way to a killed member is lost, and counted.
#[tokio::test(flavor = "multi_thread")]
async fn what_a_killed_member_was_sent_is_done_by_another_or_counted() -> Result<()> {
    let node = Node::start(&[]).await?;
    for scheme in ["quic", "tls", "unix"] {
        let other = Listener::start(&node, "jobs", &["--queue", "w"]).await?;
        let killed = member(&node.url(scheme)).await?;
        let gone = r#"sinew_dropped_total{reason="subscriber_gone"}"#;
        let before = node.metric(gone).await?;
        signal(killed.pid(), Signal::KILL)?;
        sinew(&["pub", "--server", &node.url("unix"), "--count", "100", "jobs", "work"]).await?.ok()?;
        let sum = async {
            loop {
                let sum = other.heard().len() as f64 + node.metric(gone).await? - before;
                if sum >= 100.0 {
                    return anyhow::Ok(sum);
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        let sum = soon("all jobs, or their number", sum).await??;
        ensure!(sum == 100.0, "{scheme}: {sum} of 100");
        let acked =
            ["pub", "--server", &node.url("unix"), "--count", "100", "--level", "acked", "--json", "jobs", "work"];
        let result = sinew(&acked).await?.ok()?;
        ensure!(result.first().is_some_and(|result| result["delivered"] == 100), "{scheme}: {result:?}");
        drop((other, killed));
        node.metric_becomes("sinew_subscriptions", |subscriptions| subscriptions == 0.0).await?;
    }
    Ok(())
}
