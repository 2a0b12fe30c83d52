//! `sinew top` on a terminal and without one, on good and on bad clusters.

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use serde_json::{Value, json};
use sinew_tests::{Cluster, Finished, Listener, Node, Running, Terminal, publish, signal, sinew, soon};

fn admin(node: &Node) -> Result<String> {
    Ok(node.admin_address()?.to_string())
}

async fn once(node: &Node) -> Result<Finished> {
    sinew(&["top", "--once", "--json", "--admin", &admin(node)?]).await
}

/// The state that a frame gives to a node, if it names it.
fn state<'a>(frame: &'a Value, node: &str) -> Option<&'a str> {
    frame["nodes"].as_array()?.iter().find(|row| row["node"] == node)?["state"].as_str()
}

/// The end of an id, as it is shown.
fn short(id: &str) -> &str {
    &id[id.len() - 8..]
}

#[tokio::test]
async fn one_look_has_the_nodes_and_the_rates_of_the_realm() -> Result<()> {
    let cluster = Cluster::joined(3, &["--name", "lab"]).await?;

    // A look takes one second, which on a busy machine is too short to open the links for the reports.
    let _listener = Listener::start(&cluster.nodes[0], "link", &[]).await?;
    for node in &cluster.nodes[1..] {
        publish(node, "link", "x", &["--level", "acked", "--timeout", "30s"]).await?;
    }

    let server = cluster.nodes[1].url("unix");
    let mut subscriber =
        Running::start(&["sub", "load.t", "--settle", "--server", &cluster.nodes[2].url("unix"), "-q"])?;
    subscriber.ready().await?;
    let _load = Running::start(&["pub", "load.t", "x", "--count", "1000000", "--rate", "500", "--server", &server])?;
    cluster.nodes[1].metric_becomes("sinew_published_total", |published| published > 0.0).await?;

    let look = once(&cluster.nodes[0]).await?;
    let frames = look.ok()?;
    assert_eq!(frames.len(), 1, "one line: {}", look.stdout);
    let frame = &frames[0];
    assert_eq!((&frame["v"], &frame["node"]), (&json!(1), &json!(cluster.nodes[0].id())));
    for node in &cluster.nodes {
        assert_eq!(state(frame, node.id()), Some("up"), "{frame}");
    }
    let window = &frame["windows"]["1"];
    ensure!(window["rate"].as_f64() > Some(0.0) && window["secs"] == 1, "{window}");
    assert_eq!(window["by_topic"][0]["key"], "load.t", "{window}");

    let words = sinew(&["top", "--once", "--admin", &admin(&cluster.nodes[0])?]).await?;
    assert_eq!(words.code, Some(0), "{}", words.stderr);
    ensure!(words.stdout.contains("3/3 up") && words.stdout.contains("load.t"), "{}", words.stdout);
    for node in &cluster.nodes {
        ensure!(words.stdout.contains(&format!("\nlab/{}", short(node.id()))), "{}", words.stdout);
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_killed_node_is_shown_lost_and_the_other_commands_say_so() -> Result<()> {
    let mut cluster = Cluster::joined(3, &["--name", "lab"]).await?;
    let asked = admin(&cluster.nodes[0])?;
    let mut top = Terminal::start(&["top", "--admin", &asked])?;
    top.shows("three nodes", |screen| screen.contains("3/3 up")).await?;
    top.press("2")?;
    top.shows("the nodes with their memory", |screen| screen.contains("MEMORY") && screen.contains("MiB")).await?;

    let dead = cluster.nodes.pop().context("three nodes")?;
    let id = dead.id().to_owned();
    let _launch = dead.kill().await?;
    let warning = format!("node lost: lab/{}", short(&id));
    top.shows("the node that is lost", |screen| screen.contains("2/3 up") && screen.contains(&warning)).await?;
    let look = once(&cluster.nodes[0]).await?;
    assert_eq!(state(&look.ok()?[0], &id), Some("lost"), "{}", look.stdout);

    // The others agree as soon as the realm holds it dead.
    cluster.nodes[0]
        .sees("one other node that is up", |peers| peers.iter().filter(|peer| peer.is_up()).count() == 1)
        .await?;
    let check = sinew(&["check", "--admin", &asked, "--min-peers", "2", "--window", "50ms"]).await?;
    assert_eq!(check.code, Some(2), "{}", check.stdout);
    ensure!(check.stdout.contains("1 other nodes are up, 2 are wanted"), "{}", check.stdout);
    top.press("q")?;
    assert_eq!(top.ends().await?, Some(0));
    Ok(())
}

#[tokio::test]
async fn the_terminal_is_given_back_however_it_ends() -> Result<()> {
    let node = Node::start(&[]).await?;
    let asked = admin(&node)?;
    for end in [Signal::TERM, Signal::INT] {
        let mut top = Terminal::start(&["top", "--admin", &asked])?;
        top.shows("one node", |screen| screen.contains("1/1 up")).await?;
        signal(top.child.id().context("it runs")?, end)?;
        assert_eq!(top.ends().await?, Some(0), "{end:?}");
    }
    let mut top = Terminal::start(&["top", "--admin", &asked])?;
    top.shows("one node", |screen| screen.contains("1/1 up")).await?;
    top.press("\u{3}")?;
    assert_eq!(top.ends().await?, Some(0), "control and C");
    Ok(())
}

#[tokio::test]
async fn it_connects_again_and_keys_work_meanwhile() -> Result<()> {
    let node = Node::start(&[]).await?;
    let asked = admin(&node)?;
    let mut top = Terminal::start(&["top", "--admin", &asked])?;
    top.shows("one node", |screen| screen.contains("1/1 up") && screen.contains("  live")).await?;
    let launch = node.kill().await?;
    top.shows("that the node is gone", |screen| screen.contains("RECONNECTING")).await?;
    top.press("?")?;
    top.shows("the help", |screen| screen.contains("sort by the next column")).await?;
    top.press("x6")?;
    top.shows("the queues", |screen| screen.contains("QUEUE") && screen.contains("CAPACITY")).await?;
    let _node = launch.start().await?;
    top.shows("frames again", |screen| screen.contains("  live")).await?;
    top.press("/memory\r")?;
    top.shows("a filter", |screen| screen.contains("filter: memory") && !screen.contains("delivery_jobs")).await?;
    top.press("q")?;
    assert_eq!(top.ends().await?, Some(0));
    Ok(())
}

#[tokio::test]
async fn without_a_terminal_it_takes_one_look_and_without_a_node_it_says_so() -> Result<()> {
    let node = Node::start(&[]).await?;
    let asked = admin(&node)?;
    let piped = sinew(&["top", "--admin", &asked]).await?;
    ensure!(piped.code == Some(0) && piped.stdout.contains("1/1 up"), "{}{}", piped.stdout, piped.stderr);
    assert_eq!(sinew(&["top", "--json", "--admin", &asked]).await?.ok()?.len(), 1);
    node.terminate().await?;
    assert_eq!(sinew(&["top", "--once", "--admin", &asked]).await?.code, Some(5));
    let mut top = Terminal::start(&["top", "--admin", &asked])?;
    assert_eq!(soon("its end", top.child.wait()).await??.code(), Some(5), "before it takes the screen");
    Ok(())
}
