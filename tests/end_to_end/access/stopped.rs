//! Changes of the list while a node with a saved key is stopped.

use anyhow::{Context, Result, ensure};
use sinew_tests::{Launch, Node};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::plant::Plant;

/// Stops the second of two nodes cleanly.
async fn stop(plant: &mut Plant) -> Result<Launch> {
    let (_, launch) = plant.nodes.pop().context("a node")?.leave().await?;
    plant.nodes[0].sees("that it is alone", <[_]>::is_empty).await?;
    Ok(launch)
}

async fn start(plant: &mut Plant, launch: Launch) -> Result<()> {
    plant.nodes.push(launch.start().await?);
    sinew_tests::join(&plant.nodes.iter().collect::<Vec<_>>()).await
}

fn admin(node: &Node) -> Result<String> {
    Ok(format!("--admin {}", node.admin_address()?))
}

#[tokio::test]
async fn only_a_change_that_takes_rights_away_expects_a_stopped_node() -> Result<()> {
    let mut plant = Plant::start(2).await?;
    plant.operator.expect("sinew role reader --subscribe a --subscribe b", 0, "2 of 2").await?;
    stop(&mut plant).await?;

    let user = &plant.operator;
    user.expect("sinew grant guest --secret --publish door", 0, "1 of 1").await?;
    user.expect("sinew role reader --subscribe a --subscribe b --subscribe c --yes", 0, "1 of 1").await?;
    user.expect("sinew role reader --subscribe a --yes", 3, "not yet on n1").await?;
    user.expect("sinew realm", 0, "n1").await?;

    // A script repeats the command until all nodes have the list.
    for _ in 0..2 {
        user.expect("sinew revoke guest --yes", 3, "sinew forget").await?;
    }

    user.expect("sinew revoke n1 --yes", 0, "1 of 1").await.map(drop)
}

#[tokio::test]
#[ignore = "slow"]
async fn a_node_that_is_forgotten_or_has_retired_is_expected_again_only_after_it_has_returned() -> Result<()> {
    let mut plant = Plant::start(2).await?;
    plant.operator.ok("sinew grant guest --secret --publish door").await?;
    let forget = format!("sinew forget n1 {}", admin(&plant.nodes[0])?);
    plant.operator.expect(&forget, 2, "is running").await?;

    let launch = stop(&mut plant).await?;
    for _ in 0..2 {
        plant.operator.expect(&forget, 0, "forgotten: n1").await?;
    }
    plant.operator.expect("sinew revoke guest --yes", 0, "1 of 1").await?;

    start(&mut plant, launch).await?;
    let launch = stop(&mut plant).await?;
    plant.operator.expect("sinew revoke guest --yes", 3, "not yet on n1").await?;

    start(&mut plant, launch).await?;
    plant.operator.ok(&format!("sinew drain --retire {}", admin(&plant.nodes[1])?)).await?;
    plant.nodes[0].sees("that it is alone", <[_]>::is_empty).await?;
    plant.operator.expect("sinew revoke guest --yes", 0, "1 of 1").await.map(drop)
}

#[tokio::test]
#[ignore = "slow"]
async fn a_node_whose_retirement_has_not_stopped_it_is_still_expected() -> Result<()> {
    let mut plant = Plant::start(2).await?;
    plant.operator.ok("sinew grant guest --secret --publish door").await?;

    // Only the first step of `sinew drain --retire`, as when the command is interrupted or the node is embedded.
    let mut admin = TcpStream::connect(plant.nodes[1].admin_address()?).await?;
    let token = plant.nodes[1].admin_token().context("a token")?;
    let headers = format!("Host: localhost\r\nAuthorization: Bearer {token}\r\nConnection: close");
    admin.write_all(format!("POST /api/v1/drain/retire HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes()).await?;
    let mut answer = String::new();
    admin.read_to_string(&mut answer).await?;
    ensure!(answer.starts_with("HTTP/1.1 200") && answer.to_lowercase().contains("done"), "{answer}");

    plant.operator.expect("sinew grant other --secret --publish door", 0, "2 of 2").await?;
    plant.nodes.pop().context("a node")?.kill().await?;
    plant.nodes[0].sees("the failure", |peers| peers.iter().all(|peer| peer.state == "down")).await?;
    plant.operator.expect("sinew revoke guest --yes", 3, "not yet on n1").await.map(drop)
}
