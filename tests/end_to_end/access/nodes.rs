//! Adding a list to a running mesh, and removing nodes.

use std::fs;

use anyhow::{Context, Result, ensure};
use sinew_tests::{Cluster, Place, Site, User};

use super::plant::{Plant, hosts, text};

#[tokio::test]
#[ignore = "slow"]
async fn a_running_mesh_gets_a_list_from_what_its_clients_do() -> Result<()> {
    let (sites, user) = (Site::loopback(2), User::at(&Place::Host)?);
    let cluster = Cluster::at(&sites, &[]).await?;
    cluster.join().await?;
    user.ok("sinew key new --identity app.key").await?;
    let at = |node: usize| format!("--identity app.key --server {}", cluster.nodes[node].url("quic"));
    user.ok(&format!("sinew pub settings 2 --retain {}", at(1))).await?;
    let mut listening = user.start(&format!("sinew sub news.> --settle {}", at(0)))?;
    listening.ready().await?;

    user.expect(&format!("sinew realm new plant --open --at {}", hosts(&sites)), 2, "serves another realm").await?;
    user.expect(&format!("sinew realm new default --at {}", hosts(&sites)), 2, "to keep them, add --open").await?;

    let mut creating = user.start(&format!("sinew realm new default --open --json --at {}", hosts(&sites)))?;
    let invite = text(&creating.json().await?["invite"])?;
    let join =
        |node: usize| format!("sinew realm join {invite} --data-dir {}", cluster.nodes[node].data_dir().display());
    user.expect(&join(0), 0, "The node is running").await?;
    user.until("sinew realm close", 1, "it has not joined").await?;
    user.ok(&join(1)).await?;
    ensure!(creating.end().await? == Some(0));

    let publish = format!("sinew pub news.a\"$(x) hello {}", at(1));
    user.ok(&publish).await?;
    user.expect("sinew realm close", 2, "sinew acl denied").await?;
    let denied = user.ok("sinew acl denied").await?;
    let line = denied.lines().find(|line| line.starts_with("clients.new1")).with_context(|| denied.clone())?;
    fs::write(user.path("access.toml"), user.ok("sinew acl").await? + line)?;
    user.ok("sinew acl apply access.toml").await?;
    // The retained value is older than the list, and at risk only now that its publisher has a line.
    user.expect("sinew realm close", 2, "would remove retained values: 1").await?;
    let denied = user.ok("sinew acl denied").await?;
    let widened = denied.lines().find(|line| line.starts_with("clients.new1")).with_context(|| denied.clone())?;
    let list = user.ok("sinew acl").await?;
    let list: Vec<_> = list.lines().map(|line| if line.starts_with("clients.new1") { widened } else { line }).collect();
    fs::write(user.path("access.toml"), list.join("\n"))?;
    user.ok("sinew acl apply access.toml").await?;
    ensure!(user.json("sinew realm close").await?["closed"] == 0);
    let socket = cluster.nodes[1].url("unix");
    user.expect(&format!("sinew sub settings --last --count 1 --server {socket}"), 0, "2").await?;
    user.ok(&publish).await?;
    ensure!(listening.line().await?.is_some() && listening.line().await?.is_some());
    user.expect(&format!("sinew pub other x {}", at(1)), 6, "").await?;
    user.expect("sinew acl undo", 2, "This opens or closes the realm").await?;
    user.ok("sinew realm open --for 1h").await?;
    user.expect("sinew realm", 0, "open until").await?;
    user.ok(&format!("sinew pub other x {}", at(1))).await.map(drop)
}

#[tokio::test]
async fn a_node_that_joined_with_an_expiring_invite_warns_until_it_is_confirmed() -> Result<()> {
    const UNCONFIRMED: &str = "sinew_access_unconfirmed_until";
    let plant = Plant::start(1).await?;
    let (user, invite) = (&plant.operator, text(&plant.operator.json("sinew invite").await?["invite"])?);
    user.ok(&format!("sinew realm join {invite} --data-dir new")).await?;
    let join_file = format!("join_file={}", user.path("new/join").display());
    let node = Site::loopback(1)[0].launch(&[], &["--set", &join_file])?.start().await?;
    node.metric_becomes(UNCONFIRMED, |until| until > 0.0).await?;
    // A node gets the list before it is a member, and a change waits only for members.
    plant.nodes[0].metric_becomes("sinew_peers", |peers| peers == 1.0).await?;
    // A new member is unready until it has asked for the store.
    user.until(&format!("sinew check --realm plant --server {}", node.url("unix")), 1, "sinew realm confirm").await?;
    user.ok("sinew realm confirm").await?;
    node.metric_becomes(UNCONFIRMED, |until| until == 0.0).await.map(drop)
}

#[tokio::test]
async fn a_realm_is_not_closed_on_a_failed_node_that_has_not_joined() -> Result<()> {
    let (sites, user) = (Site::loopback(2), User::at(&Place::Host)?);
    let mut cluster = Cluster::at(&sites, &[]).await?;
    cluster.join().await?;
    let mut creating = user.start(&format!("sinew realm new default --open --json --at {}", hosts(&sites)))?;
    let invite = text(&creating.json().await?["invite"])?;
    user.ok(&format!("sinew realm join {invite} --data-dir {}", cluster.nodes[0].data_dir().display())).await?;
    user.until("sinew realm close", 1, "it has not joined").await?;
    cluster.nodes.remove(1).kill().await?;
    cluster.nodes[0].metric_becomes("sinew_peers", |peers| peers == 0.0).await?;
    user.expect("sinew realm close --yes", 1, "it is down, and has not joined").await.map(drop)
}

#[tokio::test]
async fn closing_a_realm_asks_if_a_member_is_down() -> Result<()> {
    let mut plant = Plant::start(2).await?;
    plant.operator.ok("sinew realm open --for 1h").await?;
    plant.nodes.remove(1).kill().await?;
    plant.operator.until("sinew realm close", 2, "n1 is down").await
}

#[tokio::test]
#[ignore = "slow"]
async fn revoking_a_node_ends_its_invite_and_keeps_the_others() -> Result<()> {
    let Plant { operator, mut nodes, .. } = Plant::start(3).await?;
    operator.expect("sinew revoke n0 --yes --keep n7", 2, "0 nodes are named").await?;
    // The operator is connected to this very node.
    let revoked = operator.json("sinew revoke n0 --yes").await?;
    ensure!(revoked["nodes"] == 2 && text(&revoked["invite"])?.starts_with("sinew1"), "{revoked}");
    nodes[1]
        .sees("only n2", |peers| peers.iter().filter(|peer| peer.is_up()).map(|peer| &peer.node).eq([nodes[2].id()]))
        .await?;
    operator.ok("sinew grant app --publish a").await?;
    operator.ok("sinew pub a x --identity app.id").await?;
    let at_revoked =
        operator.run(&format!("sinew pub a x --identity app.id --server {}", nodes[0].url("quic"))).await?;
    ensure!(matches!(at_revoked.code, Some(5 | 6)), "{at_revoked:?}");

    let leave = format!("sinew realm leave --yes --data-dir {}", nodes[2].data_dir().display());
    operator.expect(&leave, 1, "").await?;
    let _stopped = nodes.remove(2).leave().await?;
    operator.expect(&leave, 0, "has left").await?;
    operator.expect("sinew revoke app --yes", 3, "not yet on n2").await.map(drop)
}
