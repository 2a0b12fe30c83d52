//! Live views of presence and of retained values, and what a drain means for them and for calls to all.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rustix::process::Signal;
use sinew_client::{Client, ConnectionEvent, Message, Presence, Request, Service, View, ViewChange};
use sinew_tests::{Cluster, Node, PATIENCE, signal, soon};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

async fn connect(node: &Node) -> Result<Client> {
    Ok(Client::builder().server(node.url("quic")).discover_servers(false).connect().await?)
}

/// A client of `from` that needs half a second to get to `to`. The task is the slow way there.
async fn slow_mover(from: &Node, to: &Node) -> Result<(Client, JoinSet<Result<()>>)> {
    let target = to.url("tls").trim_start_matches("tls://").to_owned();
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let servers = [from.url("tls"), format!("tls://{}", listener.local_addr()?)];
    let client = Client::builder().servers(&servers).discover_servers(false).connect().await?;
    ensure!(client.connection().is_some_and(|connection| connection.node.to_string() == from.id()));

    let relay = |mut inner: TcpStream, target: String| async move {
        tokio::time::sleep(Duration::from_millis(500)).await;
        tokio::io::copy_bidirectional(&mut inner, &mut TcpStream::connect(target).await?).await
    };
    let mut way = JoinSet::new();
    way.spawn(async move {
        loop {
            tokio::spawn(relay(listener.accept().await?.0, target.clone()));
        }
    });
    Ok((client, way))
}

/// A client of `from`, and a switch. With `true` the client loses its connection and goes to `to`. Its first node notices
/// that only if `is_noticed`.
async fn roamer(from: &Node, to: &Node, is_noticed: bool) -> Result<(Client, watch::Sender<bool>)> {
    let [first, second] = [from, to].map(|node| node.url("tls").trim_start_matches("tls://").to_owned());
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let builder = Client::builder().server(format!("tls://{}", listener.local_addr()?)).discover_servers(false);

    let (switch, mut is_moved) = watch::channel(false);
    tokio::spawn(async move {
        let (mut client, mut old) = (listener.accept().await?.0, TcpStream::connect(first).await?);
        tokio::select! {
            _ = tokio::io::copy_bidirectional(&mut client, &mut old) => {}
            _ = is_moved.changed() => drop(client),
        }
        let _open = (!is_noticed).then_some(old);

        // The other clients have time to see the loss.
        let mut client = listener.accept().await?.0;
        tokio::time::sleep(Duration::from_millis(500)).await;
        tokio::io::copy_bidirectional(&mut client, &mut TcpStream::connect(second).await?).await
    });
    Ok((builder.connect().await?, switch))
}

pub(crate) trait Shown {
    fn text(&self) -> String;
}

impl Shown for Presence {
    fn text(&self) -> String {
        format!("{}={}", self.name, self.get("state").unwrap_or_default())
    }
}

impl Shown for Message {
    fn text(&self) -> String {
        format!("{}={}", self.topic(), String::from_utf8_lossy(self.payload()))
    }
}

pub(crate) fn shown<T: Shown>(view: &View<T>) -> Vec<String> {
    view.entries().iter().map(T::text).collect()
}

/// The next change of an entry.
pub(crate) async fn change<T: Shown>(view: &mut View<T>) -> Result<String> {
    loop {
        match soon("a change", view.next()).await?.with_context(|| format!("{:?}", view.end_reason()))? {
            ViewChange::Added(entry) => return Ok(format!("+{}", entry.text())),
            ViewChange::Updated(entry) => return Ok(format!("~{}", entry.text())),
            ViewChange::Removed(entry) => return Ok(format!("-{}", entry.text())),
            _ => {}
        }
    }
}

/// Reads the changes until the view is complete and has these entries.
pub(crate) async fn becomes<T: Shown>(view: &mut View<T>, entries: &[&str]) -> Result<()> {
    while !view.is_complete() || shown(view) != entries {
        let what = format!("{entries:?} in a view of {:?}, complete: {}", shown(view), view.is_complete());
        soon(&what, view.next()).await?.context("the view has ended")?;
    }

    // These changes are in the entries already.
    while futures::FutureExt::now_or_never(view.next()).flatten().is_some() {}
    Ok(())
}

async fn becomes_incomplete<T>(view: &mut View<T>) -> Result<()> {
    while view.is_complete() {
        soon("an incomplete view", view.next()).await?.context("the view has ended")?;
    }
    Ok(())
}

pub(crate) fn user(name: &str, state: &str) -> Service {
    Service::new(name).metadata("state", state)
}

pub(crate) async fn retain(client: &Client, topic: &str, value: &str) -> Result<()> {
    client.message(topic).payload(value.to_owned()).retain().publish().await?;
    Ok(client.flush().await?)
}

#[tokio::test]
async fn presence_shows_joins_updates_and_leaves_on_every_node() -> Result<()> {
    let cluster = Cluster::joined(2, &[]).await?;
    let ann = connect(&cluster.nodes[0]).await?;
    let first = ann.announce(user("room.ann", "idle")).await?;
    let _elsewhere = ann.announce("hall.ann").await?;

    for pattern in ["room.>", "room.*", "*.ann.", "room.."] {
        let refusal = ann.presence(pattern).await.err().context(pattern)?.to_string();
        ensure!(refusal.contains("a prefix has no wildcards"), "{refusal}");
    }

    let mut views = Vec::new();
    for node in &cluster.nodes {
        node.knows("room.ann", 1).await?;
        let view = connect(node).await?.presence("room.").await?;
        soon("a complete view", view.wait_complete()).await??;
        assert_eq!(shown(&view), ["room.ann=idle"]);
        views.push(view);
    }
    let mut all_see = async |expected: &str| {
        for view in &mut views {
            assert_eq!(change(view).await?, expected);
        }
        anyhow::Ok(())
    };

    let bob = connect(&cluster.nodes[1]).await?;
    let _second = bob.announce(user("room.bob", "idle")).await?;
    all_see("+room.bob=idle").await?;

    first.update([("state", "typing")]).await?;
    all_see("~room.ann=typing").await?;

    // A leave with a grace would come after the join.
    bob.close().await?;
    cluster.nodes[0].knows("room.bob", 0).await?;
    let _third = ann.announce(user("room.cho", "idle")).await?;
    all_see("-room.bob=idle").await?;
    all_see("+room.cho=idle").await?;

    first.withdraw().await?;
    all_see("-room.ann=typing").await
}

#[tokio::test]
async fn a_view_by_name_shows_a_user_with_many_tabs_once() -> Result<()> {
    let cluster = Cluster::joined(2, &[]).await?;
    let watcher = connect(&cluster.nodes[0]).await?;
    let mut tabs = Vec::new();
    for node in cluster.nodes.iter().cycle().take(3) {
        tabs.push(connect(node).await?.announce(user("room.ann", "idle")).await?);
    }

    let mut all = watcher.presence("room.").await?;
    becomes(&mut all, &["room.ann=idle"; 3]).await?;
    let mut users = watcher.presence_by_name("room.").await?;
    becomes(&mut users, &["room.ann=idle"]).await?;

    tabs.truncate(1);
    becomes(&mut all, &["room.ann=idle"]).await?;
    tabs[0].update([("state", "last")]).await?;
    loop {
        match change(&mut users).await?.as_str() {
            "~room.ann=last" => break,
            "~room.ann=idle" => {}
            other => bail!("{other}"),
        }
    }

    tabs.clear();
    assert_eq!(change(&mut users).await?, "-room.ann=last");
    Ok(())
}

#[tokio::test]
async fn a_reconnect_ends_the_leases_of_a_silent_connection() -> Result<()> {
    let cluster = Cluster::joined(2, &[]).await?;
    let [first, second] = [&cluster.nodes[0], &cluster.nodes[1]];

    for to in [first, second] {
        let (ann, switch) = roamer(first, to, false).await?;
        let stays = ann.announce(user("room.ann", "old").ttl(Duration::from_secs(600))).await?;
        let goes = ann.announce(user("room.tab", "old").ttl(Duration::from_secs(600))).await?;
        let mut view = connect(second).await?.presence("room.").await?;
        becomes(&mut view, &["room.ann=old", "room.tab=old"]).await?;

        // The first node never gets this withdrawal.
        let mut events = ann.events();
        switch.send_replace(true);
        while !matches!(soon("the loss", events.next()).await?, Some(ConnectionEvent::Disconnected { .. })) {}
        goes.withdraw().await?;
        assert_eq!(change(&mut view).await?, "-room.tab=old");
        first.knows("room.tab", 0).await?;
        first.knows("room.ann", 1).await?;

        stays.update([("state", "new")]).await?;
        assert_eq!(change(&mut view).await?, "~room.ann=new");
        stays.withdraw().await?;
        assert_eq!(change(&mut view).await?, "-room.ann=new");
    }
    Ok(())
}

#[tokio::test]
async fn a_tab_that_reconnects_keeps_its_place_among_the_instances_of_its_name() -> Result<()> {
    let cluster = Cluster::joined(2, &[]).await?;
    let [first, second] = [&cluster.nodes[0], &cluster.nodes[1]];
    let mut view = connect(first).await?.presence_by_name("room.").await?;

    let mut tabs = Vec::new();
    for state in ["older", "newer"] {
        let (client, switch) = roamer(first, second, true).await?;
        let announcement = client.announce(user("room.ann", state)).await?;
        let marker = client.announce(user("hall.ann", "here")).await?;
        becomes(&mut view, &[&format!("room.ann={state}")]).await?;
        tabs.push((switch, announcement, marker));

        // Ages that nodes report to each other are as exact as their round trip.
        tokio::time::sleep(Duration::from_secs(1)).await;
    }

    let mut markers = connect(first).await?.presence("hall.").await?;
    for ((switch, _, marker), moved) in tabs.iter().rev().zip(["newer", "older"]) {
        switch.send_replace(true);
        marker.update([("state", moved)]).await?;
        while change(&mut markers).await? != format!("~hall.ann={moved}") {}
    }

    let _bob = connect(second).await?.announce(user("room.bob", "idle")).await?;
    assert_eq!(change(&mut view).await?, "+room.bob=idle");
    tabs.pop();
    assert_eq!(change(&mut view).await?, "~room.ann=older");
    Ok(())
}

#[tokio::test]
async fn a_drain_shows_no_leave_and_hides_no_provider_from_a_call_to_all() -> Result<()> {
    let mut nodes = Cluster::joined(3, &[]).await?.nodes;
    let draining = nodes.remove(0);
    let (mover, _way) = slow_mover(&draining, &nodes[0]).await?;
    let stayer = connect(&nodes[1]).await?;

    let me = mover.announce(user("room.ann", "idle")).await?;
    let _you = stayer.announce(user("room.bob", "idle")).await?;
    let _moving = mover.serve("who").handler(async |_: Request| Ok("mover")).await?;
    let _staying = stayer.serve("who").handler(async |_: Request| Ok("stayer")).await?;
    nodes[1].knows("who", 2).await?;

    let mut views = [stayer.presence("room.").await?, mover.presence("room.").await?];
    for view in &mut views {
        becomes(view, &["room.ann=idle", "room.bob=idle"]).await?;
    }

    let calling = async {
        loop {
            let mut gathered = stayer.calling("who").deadline(PATIENCE).gather("").await?;
            let mut answers = Vec::new();
            while let Some(answer) = gathered.next().await {
                answers.push(answer?);
            }

            let is_movers = |result: &Result<_, _>| matches!(result, Ok(word) if word == "mover");
            ensure!(answers.len() >= 2, "a provider was left out: {answers:?}");
            ensure!(answers.iter().filter(|one| is_movers(&one.result)).count() <= 1, "{answers:?}");
            if answers.iter().any(|one| is_movers(&one.result) && one.node.to_string() == nodes[0].id()) {
                return Ok(());
            }
        }
    };
    let (called, stopped) = tokio::join!(soon("the provider's move", calling), draining.terminate());
    called??;
    stopped?;

    me.update([("state", "moved")]).await?;
    for view in &mut views {
        assert_eq!(change(view).await?, "~room.ann=moved");
    }
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn the_instances_of_a_lost_node_leave_and_come_back_with_it() -> Result<()> {
    let cluster = Cluster::joined(3, &[]).await?;
    let watcher = connect(&cluster.nodes[0]).await?;
    let _ann = connect(&cluster.nodes[1]).await?.announce(user("room.ann", "idle")).await?;
    let mut room = watcher.presence("room.").await?;
    let mut hall = watcher.presence("hall.").await?;
    becomes(&mut room, &["room.ann=idle"]).await?;

    signal(cluster.nodes[1].pid(), Signal::STOP)?;
    assert_eq!(change(&mut room).await?, "-room.ann=idle");
    ensure!(!room.is_complete());
    // Users may enter any room through a node that is only cut off.
    soon("an incomplete hall", async { while hall.is_complete() && hall.next().await.is_some() {} }).await?;

    signal(cluster.nodes[1].pid(), Signal::CONT)?;
    becomes(&mut hall, &[]).await?;
    becomes(&mut room, &["room.ann=idle"]).await
}

#[tokio::test]
async fn a_view_of_retained_values_follows_updates_deletion_and_expiry() -> Result<()> {
    let cluster = Cluster::joined(2, &[]).await?;
    let writer = connect(&cluster.nodes[0]).await?;
    retain(&writer, "config.a", "1").await?;
    retain(&writer, "other.a", "1").await?;

    let mut config = connect(&cluster.nodes[1]).await?.retained("config.>").await?;
    becomes(&mut config, &["config.a=1"]).await?;

    writer.publish("config.a", "not retained").await?;
    retain(&writer, "config.a", "2").await?;
    assert_eq!(change(&mut config).await?, "~config.a=2");

    let large = "x".repeat(300_000);
    writer.message("config.b").header("unit", "x").payload(large.clone()).retain().publish().await?;
    ensure!(change(&mut config).await? == format!("+config.b={large}"));
    assert_eq!(config.get("config.b").context("the value")?.header("unit"), Some(&b"x"[..]));

    retain(&writer, "config.a", "").await?;
    assert_eq!(change(&mut config).await?, "-config.a=2");

    writer.message("config.b").payload("brief").ttl(Duration::from_secs(1)).retain().publish().await?;
    becomes(&mut config, &[]).await
}

#[tokio::test]
async fn a_view_follows_the_eviction_of_a_local_value() -> Result<()> {
    let node = Node::start(&["--set", "persist_retained=false", "--set", "limits.retained_values=2"]).await?;
    let client = connect(&node).await?;
    let mut view = client.retained(">").await?;

    for topic in ["a", "b", "c"] {
        retain(&client, topic, "1").await?;
    }
    becomes(&mut view, &["b=1", "c=1"]).await
}

#[tokio::test]
#[ignore = "slow"]
async fn a_restarted_node_misses_a_lost_node_only_for_the_services_that_it_had() -> Result<()> {
    // The Unix sockets show that the killed processes have ended, so that no new user can come to them.
    let mut nodes = Cluster::joined(5, &["--set", "mesh.unix_links=true"]).await?.nodes;
    let archive = nodes[3].id().to_owned();
    let _archive = connect(&nodes[3]).await?.announce("archive").await?;
    let _ann = connect(&nodes[0]).await?.announce(user("room.ann", "idle")).await?;
    nodes[0].knows("archive", 1).await?;
    // A complete lookup shows that the first node knows the services of all others.
    ensure!(connect(&nodes[0]).await?.lookup_report("archive", PATIENCE).await?.complete);

    for lost in nodes.split_off(3) {
        lost.kill().await?;
    }
    for node in &nodes {
        node.sees("two other nodes", |peers| peers.iter().filter(|peer| peer.is_up()).count() == 2).await?;
    }

    let (_, launch) = nodes.remove(1).leave().await?;
    let restarted = launch.start().await?;
    let client = connect(&restarted).await?;
    becomes(&mut client.presence("room.").await?, &["room.ann=idle"]).await?;
    ensure!(client.lookup_report("room.ann", PATIENCE).await?.complete);

    let missing = client.lookup_report("archive", PATIENCE).await?.missing;
    assert_eq!(missing.iter().map(ToString::to_string).collect::<Vec<_>>(), [archive]);
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_view_on_a_node_that_was_off_reports_only_what_has_changed() -> Result<()> {
    let mut nodes = Cluster::joined(2, &[]).await?.nodes;
    let writer = connect(&nodes[0]).await?;
    let mut config = connect(&nodes[1]).await?.retained("config.>").await?;
    for topic in ["config.a", "config.b", "config.c"] {
        retain(&writer, topic, "1").await?;
    }
    becomes(&mut config, &["config.a=1", "config.b=1", "config.c=1"]).await?;

    // The node comes back without its latest values, which it has had no time to save.
    let launch = nodes.remove(1).kill().await?;
    becomes_incomplete(&mut config).await?;
    retain(&writer, "config.b", "").await?;
    retain(&writer, "config.c", "2").await?;
    assert_eq!(config.len(), 3);
    let _node = launch.start().await?;

    let mut changes = [change(&mut config).await?, change(&mut config).await?];
    changes.sort();
    assert_eq!(changes, ["-config.b=1", "~config.c=2"]);
    becomes(&mut config, &["config.a=1", "config.c=2"]).await
}

#[tokio::test]
async fn large_views_load_whole() -> Result<()> {
    let cluster = Cluster::joined(2, &[]).await?;
    let mut announced = Vec::new();
    let mut client = connect(&cluster.nodes[0]).await?;
    for number in 0..crate::size::size(600, 3_000) {
        if number % 60 == 0 {
            client = connect(&cluster.nodes[0]).await?;
        }
        announced.push(client.announce(user(&format!("room.{number}"), "idle")).await?);
        client.message(format!("config.{number}")).payload("1").retain().publish().await?;
    }

    let watcher = connect(&cluster.nodes[1]).await?;
    let mut room = watcher.presence("room.").await?;
    let mut config = watcher.retained("config.*").await?;
    while room.len() < announced.len() || !room.is_complete() {
        soon("all instances", room.next()).await?.context("the view has ended")?;
    }
    while config.len() < announced.len() || !config.is_complete() {
        soon("all values", config.next()).await?.context("the view has ended")?;
    }

    // Now that the node has everything, a first list is whole at once.
    assert_eq!(watcher.presence("room.").await?.len(), announced.len());
    assert_eq!(watcher.retained("config.*").await?.len(), announced.len());
    Ok(())
}
