//! Networks in which not everybody reaches everybody, and nodes that are cloned or restart alone.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use sinew_system_tests::Network;
use sinew_tests::{Cluster, Flow, Listener, Node, PATIENCE, Peer, Site, User, chatter, join};

async fn path_becomes(from: &Node, to: &Node, path: &str) -> Result<()> {
    let is_there = |peers: &[Peer]| peers.iter().any(|peer| peer.node == to.id() && peer.path == path);
    from.sees(&format!("the path {path}"), is_there).await.map(drop)
}

/// Asks again until the answer is yes.
async fn eventually(what: &str, mut holds: impl AsyncFnMut() -> Result<bool>) -> Result<()> {
    let asking = async {
        while !holds().await? {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        Ok(())
    };
    tokio::time::timeout(PATIENCE, asking).await.with_context(|| format!("waited in vain for {what}"))?
}

fn cut(network: &Network, sites: &[Site], pairs: &[(usize, usize)]) -> Result<()> {
    pairs.iter().try_for_each(|&(one, other)| network.part(&sites[one..=one], &sites[other..=other]))
}

async fn delivers(from: &Node, to: &Node) -> Result<()> {
    let topic = format!("to.{}", to.id());
    let listener = Listener::start(to, &topic, &[]).await?;
    let _chatter = chatter(from, &topic, 20)?;
    listener.hears_more(&topic).await
}

#[tokio::test(flavor = "multi_thread")]
async fn two_nodes_that_reach_only_a_third_work_through_it_until_a_direct_path_returns() -> Result<()> {
    let mut network = Network::new()?;
    let sites = network.hosts(3)?;
    cut(&network, &sites, &[(0, 2)])?;
    let cluster = Cluster::at(&sites, &[]).await?;
    cluster.join().await?;
    let [first, middle, last] = &cluster.nodes[..] else { anyhow::bail!("three nodes") };
    let listener = Listener::start(last, "across", &[]).await?;
    let _chatter = chatter(first, "across", 50)?;
    listener.hears_more("across").await?;
    path_becomes(first, last, "relayed").await?;
    middle.metric_becomes(r#"sinew_overlay_total{count="detour_bytes_carried"}"#, |bytes| bytes > 0.0).await?;

    let user = User::at(first.place())?;
    let _provider = user.start(&format!("sinew serve echo --echo --server {}", last.url("unix")))?;
    first.knows("echo", 1).await?;
    user.expect(&format!("sinew call echo hello --server {}", first.url("unix")), 0, "hello").await?;

    network.heal(&sites)?;
    path_becomes(first, last, "quic").await?;
    listener.hears_more("across").await?;
    ensure!(listener.gaps()? == 0 && listener.missed() == 0, "messages were lost on the way");
    Ok(())
}

/// The four ways in which three pairs can lie: apart, as a path, a star and a triangle.
#[tokio::test(flavor = "multi_thread")]
async fn five_nodes_lose_nothing_when_any_three_pairs_are_cut() -> Result<()> {
    for pairs in
        [[(0, 1), (1, 2), (3, 4)], [(0, 1), (1, 2), (2, 3)], [(0, 1), (0, 2), (0, 3)], [(0, 1), (1, 2), (2, 0)]]
    {
        let mut network = Network::new()?;
        let sites = network.hosts(5)?;
        let cluster = Cluster::at(&sites, &[]).await?;
        cluster.join().await?;
        let mut flows = Vec::new();
        for (from, to) in pairs {
            let (topic, nodes) = (format!("cut.{from}.{to}"), &cluster.nodes);
            let listener = Listener::start(&nodes[to], &topic, &[]).await?;
            let publisher = chatter(&nodes[from], &topic, 50)?;
            listener.hears_more(&topic).await?;
            flows.push((topic, listener, publisher));
        }
        cut(&network, &sites, &pairs)?;
        for ((from, to), (topic, listener, _)) in pairs.into_iter().zip(&flows) {
            path_becomes(&cluster.nodes[from], &cluster.nodes[to], "relayed").await?;
            listener.hears_more(topic).await?;
        }
        let back = pairs.map(async |(to, from)| {
            let topic = format!("back.{from}.{to}");
            Flow::start(&cluster.nodes[from], &cluster.nodes[to], &topic, 200, 100, "fire").await?.whole().await
        });
        try_join_all(back).await?;
        for (topic, listener, _) in &flows {
            let (gaps, missed) = (listener.gaps()?, listener.missed());
            println!("{pairs:?}: {missed} messages missed on {topic}");
            ensure!(gaps == missed, "{pairs:?}: {gaps} messages of {topic} did not come, and {missed} were reported");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn without_any_path_both_ends_say_so_and_nothing_is_lost_silently() -> Result<()> {
    let mut network = Network::new()?;
    let sites = network.hosts(3)?;
    let cluster = Cluster::at(&sites, &["--set", "mesh.use_relays=never"]).await?;
    cluster.join().await?;
    let (first, last) = (&cluster.nodes[0], &cluster.nodes[2]);
    let listener = Listener::start(last, "across", &[]).await?;
    let _chatter = chatter(first, "across", 20)?;
    listener.hears_more("across").await?;
    cut(&network, &sites, &[(0, 2)])?;
    for node in [first, last] {
        node.metric_becomes("sinew_peers_blocked", |count| count == 1.0).await?;
        let user = User::at(node.place())?;
        let admin = format!("--admin {}", node.admin_address()?);
        user.expect(&format!("sinew peers {admin}"), 0, "no-link").await?;
        let checked = user.run(&format!("sinew check {admin}")).await?;
        ensure!(checked.code != Some(0) && checked.stdout.contains("cannot link to 1"), "{checked:?}");
    }
    network.heal(&sites)?;
    listener.hears_more("across").await?;
    eventually("the missed count", async || Ok(listener.gaps()? == listener.missed())).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_overlay_moves_to_tcp_when_udp_is_blocked_later() -> Result<()> {
    let mut network = Network::new()?;
    let sites = network.hosts(2)?;
    let cluster = Cluster::at(&sites, &[]).await?;
    cluster.join().await?;
    let (first, second) = (&cluster.nodes[0], &cluster.nodes[1]);
    let listener = Listener::start(second, "later", &[]).await?;
    let _chatter = chatter(first, "later", 20)?;
    listener.hears_more("later").await?;
    network.only_tcp(&sites)?;
    path_becomes(first, second, "tls").await?;
    // A new subscription travels over the overlay.
    delivers(second, first).await?;
    listener.hears_more("later").await?;
    ensure!(listener.gaps()? == listener.missed() && listener.missed() < 200, "{} missed", listener.missed());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clone_is_refused_while_the_original_runs_and_admitted_afterwards() -> Result<()> {
    let mut network = Network::new()?;
    let sites = network.hosts(3)?;
    let witness = sites[0].launch(&[], &[])?.start().await?;
    let original = sites[1].launch(&sites[..1], &[])?.start().await?;
    join(&[&witness, &original]).await?;
    let copy = sites[2].launch(&sites[..1], &[])?;
    std::fs::copy(original.data_dir().join("identity"), copy.data.path().join("identity"))?;
    let flow = Flow::start(&witness, &original, "steady", 500, 100, "fire").await?;
    let clone = copy.start().await?;
    ensure!(clone.id() == original.id());
    eventually("the cause", async || Ok(clone.admin("/readyz").await?.1.contains("has the same identity"))).await?;
    flow.whole().await?;
    ensure!(original.admin("/readyz").await?.0 == 200);

    let _data = original.kill().await?;
    let moved = |peers: &[Peer]| {
        peers
            .iter()
            .any(|peer| peer.is_up() && peer.client.iter().any(|url| url.contains(&sites[2].address.to_string())))
    };
    witness.sees("the node at its new address", moved).await?;
    delivers(&witness, &clone).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_node_finds_the_realm_while_its_bootstrap_node_is_down() -> Result<()> {
    let mut network = Network::new()?;
    let sites = network.hosts(3)?;
    let start = async |site: &Site| site.launch(&sites[..1], &["--set", "mesh.mdns=false"])?.start().await;
    let (seed, staying, restarting) = (start(&sites[0]).await?, start(&sites[1]).await?, start(&sites[2]).await?);
    let file = restarting.data_dir().join("members");
    let is_saved = async || Ok(std::fs::read_to_string(&file).is_ok_and(|text| text.contains(staying.id())));
    eventually("the file of members", is_saved).await?;
    let (gone, _data) = (seed.id().to_owned(), seed.kill().await?);
    let restarted = restarting.leave().await?.1.start().await?;
    join(&[&staying, &restarted]).await?;
    // A new subscription waits for the killed node until that is declared failed, which may outlast its timeout.
    for node in [&staying, &restarted] {
        node.sees("the failure", |peers| peers.iter().all(|peer| peer.node != gone || peer.state == "down")).await?;
    }
    delivers(&staying, &restarted).await
}

#[tokio::test(flavor = "multi_thread")]
async fn joined_nodes_meet_with_only_ipv6_and_without_it() -> Result<()> {
    for ipv6 in [true, false] {
        let mut network = Network::new()?;
        let (mut hosts, mut at) = (Vec::new(), Vec::new());
        for site in network.hosts(2)? {
            let host = User::at(&site.place)?;
            if ipv6 {
                let address = format!("fd77::{}", site.address.octets()[3]);
                host.ok("ip -4 address flush dev eth0").await?;
                host.ok(&format!("ip address add {address}/64 dev eth0 nodad")).await?;
                at.push(format!("[{address}]:4400"));
            } else {
                host.ok("sysctl -w net.ipv6.conf.all.disable_ipv6=1").await?;
                at.push(site.address.to_string());
            }
            hosts.push(host);
        }
        let mut creating = hosts[0].start(&format!("sinew realm new plant --json --at {}", at.join(",")))?;
        let invite = creating.json().await?["invite"].as_str().context("an invite")?.to_owned();
        let mut nodes = Vec::new();
        for host in &hosts {
            host.ok(&format!("sinew realm join {invite}")).await?;
            nodes.push(host.start("sinew up -q --set mesh.mdns=false")?);
        }
        ensure!(creating.json().await?["nodes"] == 2);
        eventually("a peer", async || Ok(hosts[1].run("sinew peers --json").await?.stdout.contains(r#""up""#))).await?;
    }
    Ok(())
}
