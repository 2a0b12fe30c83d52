//! Nodes without a data directory: where they save their list, and who may confirm it.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use sinew_tests::{Place, Running, Site, User};

/// Starts a node without `HOME`, and so without a data directory.
async fn start(user: &User, site: &Site, variables: &str) -> Result<Running> {
    let ip = site.address;
    let flags = format!("--listen quic://{ip}:4400 --mesh /ip4/{ip}/tcp/4500 --admin {ip}:4600 --set mesh.mdns=false");
    let mut node = user.start(&format!("-u HOME {variables} sinew up --json --invite first/join {flags}"))?;

    let ready: Value = node.json().await?;
    ensure!(ready["event"] == "ready", "{ready}");
    Ok(node)
}

async fn stop(mut node: Running) -> Result<()> {
    sinew_tests::signal(node.pid(), rustix::process::Signal::TERM)?;
    node.end().await.map(drop)
}

async fn realm() -> Result<(User, Site)> {
    let (user, site) = (User::at(&Place::Host)?, Site::loopback(1).pop().context("a site")?);
    user.ok(&format!("sinew realm new plant --dir first --at {}", site.address)).await?;
    Ok((user, site))
}

#[tokio::test]
async fn a_service_saves_its_list_in_its_state_directory() -> Result<()> {
    let (user, site) = realm().await?;
    let state = format!("STATE_DIRECTORY={}:/other", user.path("service").display());
    let node = start(&user, &site, &state).await?;
    user.ok("sinew grant ann --everything").await?;
    user.ok("sinew grant bob --everything").await?;
    user.ok("sinew revoke ann --yes").await?;
    stop(node).await?;

    let _node = start(&user, &site, &state).await?;
    user.ok("sinew pub a b --identity bob.id").await?;
    user.expect("sinew pub a b --identity ann.id", 6, "revoked").await?;
    ensure!(user.path("service/sinew-lists").is_dir());
    Ok(())
}

#[tokio::test]
async fn an_operator_without_lists_does_not_confirm_the_list_of_a_node_that_has_lost_its_copy() -> Result<()> {
    let (user, site) = realm().await?;
    let node = start(&user, &site, &format!("STATE_DIRECTORY={}", user.path("lost").display())).await?;
    user.ok("sinew grant ann --everything").await?;
    user.ok("sinew invite --dir second").await?;
    user.ok("sinew revoke ann --yes").await?;
    stop(node).await?;

    std::fs::copy(user.path("second/join"), user.path("first/join"))?;
    let _node = start(&user, &site, &format!("STATE_DIRECTORY={}", user.path("empty").display())).await?;

    let colleague = User::at(&Place::Host)?;
    colleague.copy_from(&user, super::plant::KEY_FILE)?;
    let readiness = format!("sinew healthcheck --admin {}:4600", site.address);
    for _ in 0..2 {
        colleague.expect("sinew acl", 0, "may lack revocations").await?;
        colleague.expect("sinew grant bob --everything --yes", 1, "nothing was changed").await?;
        colleague.expect("sinew realm confirm", 2, "Is that the newest version?").await?;
        user.expect("sinew pub a b --identity ann.id", 6, "no confirmed access list").await?;
    }

    colleague.ok("sinew realm confirm --yes").await?;
    colleague.until(&readiness, 0, "").await?;
    colleague.ok("sinew grant bob --everything").await.map(drop)
}
