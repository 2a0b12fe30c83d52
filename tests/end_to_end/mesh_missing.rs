//! What a node says about the members that it misses, and `sinew forget`.

use anyhow::{Context, Result, ensure};
use sinew_client::{Client, Request};
use sinew_tests::{Node, Place, Site, User, join, soon};

async fn connect(node: &Node) -> Result<Client> {
    Ok(Client::builder().server(node.url("quic")).discover_servers(false).connect().await?)
}

/// Nodes named `n0`, `n1` and so on. The first has no bootstrap address.
async fn realm(count: usize) -> Result<Vec<Node>> {
    let sites = Site::loopback(count);
    let mut nodes = Vec::new();
    for (number, site) in sites.iter().enumerate() {
        nodes.push(site.launch(&sites[..1], &["--name", &format!("n{number}")])?.start().await?);
    }

    join(&nodes.iter().collect::<Vec<_>>()).await?;
    Ok(nodes)
}

async fn misses(node: &Node, count: u8) -> Result<()> {
    node.metric_becomes("sinew_membership_now{count=\"missing\"}", |now| now == f64::from(count)).await.map(drop)
}

#[tokio::test]
#[ignore = "slow"]
async fn a_node_that_restarts_alone_is_joining_until_its_peer_is_forgotten() -> Result<()> {
    let (mut nodes, user) = (realm(2).await?, User::at(&Place::Host)?);
    let (_, launch) = nodes.remove(0).leave().await?;
    nodes.remove(0).kill().await?;

    let node = launch.start().await?;
    let admin = format!("--admin {}", node.admin_address()?);
    let check = format!("sinew check --window 10ms --cpu-wait-warning 100 {admin}");
    user.until(&check, 1, "missing: n1 (if a node is gone for good: `sinew forget NODE`)").await?;

    let client = connect(&node).await?;
    let values = client.retained("config.>").await?;
    let users = client.presence("rooms.").await?;
    ensure!(!values.is_complete() && !users.is_complete());
    ensure!(!client.message("news").payload("x").report().await?.is_complete());

    user.expect(&format!("sinew forget n2 {admin}"), 2, "misses no node called n2").await?;
    user.expect(&format!("sinew forget n1 {admin}"), 0, "forgotten: n1").await?;
    soon("complete values", values.wait_complete()).await??;
    soon("complete users", users.wait_complete()).await??;
    user.until(&check, 0, "SINEW OK").await?;

    let (_, launch) = node.leave().await?;
    let node = launch.start().await?;
    ensure!(connect(&node).await?.message("news").payload("x").report().await?.is_complete());
    misses(&node, 0).await
}

#[tokio::test]
#[ignore = "slow"]
async fn a_lost_node_is_named_until_any_member_is_told_to_forget_it() -> Result<()> {
    let (mut nodes, user) = (realm(3).await?, User::at(&Place::Host)?);
    let provider = connect(&nodes[2]).await?;
    let _serving = provider.serve("door").handler(async |_: Request| Ok("open")).await?;
    let _subscription = provider.subscribe("news").await?;
    provider.settle(sinew_tests::PATIENCE).await?;
    for node in &nodes {
        node.knows("door", 1).await?;
    }

    nodes.pop().context("a node")?.kill().await?;
    for node in &nodes {
        misses(node, 1).await?;
    }

    let admin = format!("--admin {}", nodes[0].admin_address()?);
    user.until(&format!("sinew check --window 10ms --cpu-wait-warning 100 {admin}"), 0, "missing: n2").await?;
    user.expect(&format!("sinew call door --server {}", nodes[1].url("quic")), 4, "a missing node may have it").await?;

    let publisher = connect(&nodes[1]).await?;
    let report = publisher.message("news").payload("x").report().await?;
    ensure!(!report.is_complete() && report.unreachable == 1, "{report:?}");
    ensure!(publisher.message("other").payload("x").report().await?.unreachable == 0);
    user.expect(&format!("sinew pub news x --level acked --server {}", nodes[1].url("quic")), 3, "subscribers: 1")
        .await?;

    user.expect(&format!("sinew forget n2 {admin}"), 0, "forgotten: n2").await?;
    for node in &nodes {
        misses(node, 0).await?;
    }
    ensure!(publisher.message("news").payload("x").report().await?.unreachable == 0);
    Ok(())
}
