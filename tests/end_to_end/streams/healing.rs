//! A store for which nobody has asked for replicas outlives the nodes that it began on.

use std::time::Duration;

use anyhow::{Context, Result};
use sinew_client::streams::{Start, StreamConfig};
use sinew_replica::{Status, StoreRequest};
use sinew_tests::{Cluster, Node, soon};

use super::support::{connect, read, store, take};

/// Waits until three of these nodes vote, and no other has a replica. Returns their ids, the leader's first.
async fn three_voters(nodes: &[Node]) -> Result<Vec<String>> {
    let client = connect(&nodes[0]).await?;
    loop {
        let reply = client.manage_store(serde_json::to_vec(&StoreRequest::Status)?).await.unwrap_or_default();
        let mut replicas = serde_json::from_slice::<Status>(&reply).unwrap_or_default().replicas;
        replicas.sort_by_key(|replica| replica.role != "leader");

        let all_run = replicas.iter().all(|replica| replica.up && nodes.iter().any(|node| node.id() == replica.node));
        if all_run && replicas.iter().map(|replica| &replica.role).eq(["leader", "follower", "follower"]) {
            return Ok(replicas.into_iter().map(|replica| replica.node).collect());
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn of_five_nodes_two_with_replicas_are_destroyed_in_turn() -> Result<()> {
    let mut nodes = Cluster::joined(5, &["--set", "store.heal_after=2s"]).await?.nodes;
    connect(&nodes[0]).await?.create_stream(StreamConfig::new("orders", ["orders.>"])).await?;
    let first_voters = soon("three replicas", three_voters(&nodes)).await??;

    // With the third one gone too, only what was copied can answer.
    for victim in &first_voters {
        soon("three replicas again", three_voters(&nodes)).await??;
        let client = connect(&nodes[0]).await?;
        store(&client, "orders.new", victim).await?;
        client.bucket("config").await?.put(victim, "value").await?;
        client.queue("jobs").await?.push(victim).await?;

        let position = nodes.iter().position(|node| node.id() == victim).context("no such node")?;
        drop(nodes.remove(position).kill().await?);
    }

    let client = connect(&nodes[0]).await?;
    assert_eq!(store(&client, "orders.new", "last").await?, 4);

    let mut reader = client.stream("orders").read(Start::First).await?;
    let mut worker = client.queue("jobs").await?.messages().await?;
    for victim in &first_voters {
        assert_eq!(read(&mut reader).await?.payload(), victim);
        assert!(client.bucket("config").await?.get(victim).await?.is_some());

        let job = take(&mut worker).await?;
        assert_eq!(job.payload(), victim);
        job.ack().await?;
    }
    Ok(())
}
