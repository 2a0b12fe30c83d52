//! Two nodes that nobody can reach, each behind a NAT of its own, and one public node that relays.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use sinew_system_tests::{Nat, Network};
use sinew_tests::{Listener, Node, Peer, Running, Site, chatter, join, matches, publish, sinew};

/// A public relay, and two nodes behind NATs of this kind that know nobody but the relay.
struct Scene {
    relay: Node,
    hidden: [Node; 2],
    // Goes last: the processes of the nodes are in it.
    _network: Network,
}

impl Scene {
    async fn new(nat: Nat) -> Result<Self> {
        let mut network = Network::new()?;
        let public = network.host()?;
        let seeds = [public.clone()];
        let relay = public.launch(&[], &["--set", "mesh.relay_server=true"])?.start().await?;
        let behind = |site: Site| site.launch(&seeds, &[]);
        let [first, second] =
            [network.hosts_behind(nat, 1)?, network.hosts_behind(nat, 1)?].map(|mut sites| sites.remove(0));
        let (first, second) = (behind(first)?.start().await?, behind(second)?.start().await?);
        join(&[&relay, &first, &second]).await?;
        // Until they know that they are hidden, they know of each other, but have no way.
        for (from, to) in [(&first, &second), (&second, &first)] {
            let way = |peers: &[Peer]| peers.iter().any(|peer| peer.node == to.id() && peer.path != "none");
            from.sees("a way to the other hidden node", way).await?;
        }
        println!("there is a way {:.2} s after the last ready line", second.ready_at().elapsed().as_secs_f64());
        Ok(Self { relay, hidden: [first, second], _network: network })
    }

    /// Messages and services from everywhere to everywhere.
    async fn works(&self) -> Result<()> {
        let [first, second] = &self.hidden;
        let begin = Instant::now();
        for (from, to) in [(first, second), (second, first), (&self.relay, first), (second, &self.relay)] {
            let listener = Listener::start(to, "hello", &[]).await?;
            let report = publish(from, "hello", "there", &["--level", "acked"]).await?;
            ensure!(report["delivered"] == 1, "{report}");
            listener.hears("the message", |all| all.iter().any(|one| one.payload == "there")).await?;
            drop(listener);
            matches(from, "hello", 0).await?;
        }
        println!("messages went all ways after {:.2} s", begin.elapsed().as_secs_f64());
        let server = first.url("unix");
        let mut provider = Running::start(&["svc", "announce", "hidden.service", "--server", &server, "--json"])?;
        provider.line().await?.context("the announcement")?;
        let found = found(second, "hidden.service").await?;
        ensure!(found["node"] == first.id(), "{found}");
        Ok(())
    }

    /// Waits until one hidden node reaches the other by this path, while messages go that way.
    async fn path_becomes(&self, wanted: &str) -> Result<()> {
        let [first, second] = &self.hidden;
        let listener = Listener::start(second, "on-the-way", &[]).await?;
        let _chatter = chatter(first, "on-the-way", 20)?;
        let begin = Instant::now();
        let there = |peers: &[Peer]| peers.iter().any(|peer| peer.node == second.id() && peer.path == wanted);
        first.sees(&format!("the path {wanted}"), there).await?;
        println!("{wanted} after {:.2} s", begin.elapsed().as_secs_f64());
        listener.hears_more("on-the-way").await?;
        ensure!(listener.gaps()? == 0, "messages were lost on the way");
        Ok(())
    }
}

/// The first instance of a service, as soon as a node finds one.
async fn found(node: &Node, name: &str) -> Result<Value> {
    let server = node.url("unix");
    let begin = Instant::now();
    loop {
        let looked = sinew(&["svc", "get", name, "--stale", "--server", &server, "--json"]).await?;
        if looked.code == Some(0) {
            return looked.json()?.into_iter().next().context("an instance");
        }
        ensure!(looked.code == Some(4), "{looked:?}");
        ensure!(begin.elapsed() < sinew_tests::PATIENCE, "{name} is not found");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_behind_symmetric_nats_work_through_the_relay() -> Result<()> {
    let scene = Scene::new(Nat::Symmetric).await?;
    scene.works().await?;
    scene.path_becomes("relayed").await
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_behind_punchable_nats_find_a_direct_path() -> Result<()> {
    let scene = Scene::new(Nat::Punchable).await?;
    scene.works().await?;
    scene.path_becomes("quic").await
}

/// Two hosts behind one NAT dial each other at their private addresses. Nobody else does.
#[tokio::test(flavor = "multi_thread")]
async fn neighbours_behind_one_nat_are_reached_from_elsewhere() -> Result<()> {
    let mut network = Network::new()?;
    let public = network.host()?;
    let relay = public.launch(&[], &["--set", "mesh.relay_server=true"])?.start().await?;
    let seeds = [public];
    let mut nodes = Vec::new();
    for site in network.hosts_behind(Nat::Symmetric, 2)?.into_iter().chain(network.hosts_behind(Nat::Symmetric, 1)?) {
        nodes.push(site.launch(&seeds, &[])?.start().await?);
    }
    let [one, other, elsewhere] = &nodes[..] else { anyhow::bail!("three nodes") };
    join(&[&relay, one, other, elsewhere]).await?;
    for node in [one, other] {
        let begin = Instant::now();
        while !has_relay(node).await? {
            ensure!(begin.elapsed() < sinew_tests::PATIENCE, "{} has no relay", node.id());
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
    for (from, to) in [(elsewhere, one), (elsewhere, other), (one, elsewhere), (one, other)] {
        let listener = Listener::start(to, "hello", &[]).await?;
        let report = publish(from, "hello", "there", &["--level", "acked"]).await?;
        ensure!(report["delivered"] == 1, "{report}");
        drop(listener);
        matches(from, "hello", 0).await?;
    }
    ensure!(has_relay(one).await? && has_relay(other).await?, "that neighbours reach them proves nothing");
    Ok(())
}

/// Whether a relay keeps an address for the node.
async fn has_relay(node: &Node) -> Result<bool> {
    let seen = node.api("/api/v1/node").await?;
    let relays = seen["mesh"]["relays"].as_array().context("an array of relays")?;
    Ok(!relays.is_empty())
}
