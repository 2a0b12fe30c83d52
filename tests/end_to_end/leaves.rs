//! Leaf realms and their hubs. `benches/mesh/leaves` has the slow links, long outages and many kills.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use serde_json::Value;
use sinew_client::arrays::Array;
use sinew_client::streams::{CopyDirection, ReadEvent, Start, StreamConfig};
use sinew_client::{AppError, Client, Event, Identity, Request, Subscription};
use sinew_tests::{Cluster, Launch, Node, PATIENCE, Place, Site, User, join, soon};
use tempfile::TempDir;

const ALONE: [&str; 2] = ["--mesh", "off"];

/// The identity file of one leaf, and its flags.
struct Leaf {
    flags: Vec<String>,
    _directory: TempDir,
}

impl Leaf {
    fn of(hubs: &[String], lists: &str) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let file = directory.path().join("anna.id");
        Identity::load_or_create(&file)?;
        let flags = ["--uplink", &file.to_string_lossy(), "--hub", &hubs.join(",")].map(str::to_owned);
        Ok(Self {
            flags: flags.into_iter().chain(lists.split_whitespace().map(str::to_owned)).collect(),
            _directory: directory,
        })
    }

    fn flags(&self) -> Vec<&str> {
        self.flags.iter().map(String::as_str).collect()
    }

    async fn start(&self) -> Result<Node> {
        Node::start(&[self.flags(), ALONE.to_vec()].concat()).await
    }
}

async fn until(what: &str, holds: impl AsyncFn() -> Result<bool>) -> Result<()> {
    let wait = async {
        while !holds().await? {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    };
    soon(what, wait).await?
}

async fn uplink(node: &Node) -> Result<Value> {
    let links = node.api("/api/v1/uplinks").await?;
    links.as_array().and_then(|links| links.iter().find(|link| link["to"] == "hub")).cloned().context("no uplink")
}

async fn is_up(node: &Node) -> Result<()> {
    until("the uplink", async || Ok(uplink(node).await?["state"] == "up")).await
}

async fn client(node: &Node) -> Result<Client> {
    Ok(sinew_client::connect(node.url("tls")).await?)
}

/// A hub of one node and a leaf, with a client of each.
async fn linked(scheme: &str, lists: &str) -> Result<(Client, Client, (Node, Node, Leaf))> {
    let hub = Node::start(&ALONE).await?;
    let leaf = Leaf::of(&[hub.url(scheme)], lists)?;
    let node = leaf.start().await?;
    is_up(&node).await?;
    Ok((client(&hub).await?, client(&node).await?, (hub, node, leaf)))
}

async fn next(subscription: &mut Subscription) -> Result<String> {
    Ok(match soon("a message", subscription.next()).await?.context("the subscription has ended")? {
        Event::Message(message) => format!("{} {}", message.topic(), String::from_utf8_lossy(message.payload())),
        other => format!("{other:?}"),
    })
}

async fn publish(client: &Client, topic: &str) -> Result<u64> {
    Ok(client.message(topic).payload("1").acked(PATIENCE).await?.delivered)
}

#[tokio::test]
async fn only_listed_and_wanted_topics_cross_and_none_returns() -> Result<()> {
    let (hub, ship, (_hub, node, _leaf)) = linked("quic", "--send up.>,chat --receive down.> --receive chat").await?;
    ensure!(publish(&ship, "up.unwanted").await? == 0);
    let (mut in_hub, mut on_ship) = (hub.subscribe(">").await?, ship.subscribe(">").await?);
    tokio::try_join!(hub.settle(PATIENCE), ship.settle(PATIENCE))?;
    for (is_from_ship, topic) in
        [(true, "secret"), (true, "up.a"), (true, "chat"), (false, "up.b"), (false, "chat"), (false, "down.a")]
    {
        let (from, here, there) =
            if is_from_ship { (&ship, &mut on_ship, &mut in_hub) } else { (&hub, &mut in_hub, &mut on_ship) };
        let subscribers = if ["secret", "up.b"].contains(&topic) { vec![here] } else { vec![here, there] };
        let (delivered, heard) =
            tokio::try_join!(publish(from, topic), try_join_all(subscribers.into_iter().map(next)))?;
        ensure!(heard == vec![format!("{topic} 1"); delivered as usize], "{topic}: {delivered} confirmed {heard:?}");
    }
    let link = uplink(&node).await?;
    ensure!(link["sent"] == 2 && link["received"] == 2, "{link}");
    Ok(())
}

#[tokio::test]
async fn arrays_cross_unchanged() -> Result<()> {
    let (_, _, (hub, leaf, _identity)) = linked("tls", "--send up,echo").await?;
    let connect = |node: &Node| Client::builder().server(node.url("tls")).call_deadline(PATIENCE).arrays().connect();
    let (hub, ship) = tokio::try_join!(connect(&hub), connect(&leaf))?;
    let mask = Array::from(vec![f32::INFINITY; 50_000]);

    let mut heard = hub.subscribe("up").await?;
    let _echo = hub.serve("echo").typed_handler(async |array: Array<f32>| Ok(array)).await?;
    hub.settle(PATIENCE).await?;
    ensure!(ship.calling("echo").patient().send_typed::<_, Array<f32>>(&mask).await? == mask);

    ship.message("up").json(&mask).publish().await?;
    let event = soon("a message", heard.next()).await?;
    ensure!(matches!(event, Some(Event::Message(message)) if message.json::<Array<f32>>()? == mask));
    Ok(())
}

#[tokio::test]
async fn a_job_crosses_only_without_a_member_in_its_realm() -> Result<()> {
    let (hub, ship, _nodes) = linked("tls", "--send jobs").await?;
    let mut far = hub.subscription("jobs").queue_group("workers").subscribe().await?;
    let (mut watcher, mut near) =
        (hub.subscribe("jobs").await?, ship.subscription("jobs").queue_group("workers").subscribe().await?);
    hub.settle(PATIENCE).await?;
    for job in 0..20 {
        ship.publish("jobs", job.to_string()).await?;
        ensure!([next(&mut near).await?, next(&mut watcher).await?] == [format!("jobs {job}"), format!("jobs {job}")]);
    }
    near.stop().await?;
    for job in ["far", "last"] {
        ship.message("jobs").id(job).payload(job).publish().await?;
        ensure!([next(&mut far).await?, next(&mut watcher).await?] == [format!("jobs {job}"), format!("jobs {job}")]);
    }
    Ok(())
}

#[tokio::test]
async fn calls_and_requests_cross_by_the_same_lists() -> Result<()> {
    let (hub, ship, _nodes) = linked("quic", "--send fleet.> --receive anna.>").await?;
    let echo = async |request: Request| Ok::<_, AppError>(request.body);
    let _served = (
        hub.serve("fleet.echo").handler(echo).await?,
        hub.serve("hidden").handler(echo).await?,
        ship.serve("anna.echo").handler(echo).await?,
    );
    let mut asked = hub.subscribe("fleet.ask").await?;
    tokio::try_join!(hub.settle(PATIENCE), ship.settle(PATIENCE))?;
    let large = vec![7; 3 << 20];
    ensure!(ship.call("fleet.echo", large.clone()).await?.body == large);
    ensure!(hub.call("anna.echo", "down").await?.body == "down");
    ensure!(ship.call("hidden", "").await.is_err());

    let _local = ship.serve("fleet.echo").handler(async |_| Ok::<_, AppError>("local")).await?;
    until("the local provider", async || Ok(ship.call("fleet.echo", "far").await?.body == "local")).await?;

    let respond = async {
        let Some(Event::Message(request)) = asked.next().await else { anyhow::bail!("no request") };
        let address = String::from_utf8(request.header("reply-to").context("no address")?.to_vec())?;
        Ok(hub.publish(address, "answer").await?)
    };
    let (reply, responded) = tokio::join!(ship.request("fleet.ask", "?"), soon("the request", respond));
    responded??;
    ensure!(reply?.body == "answer");
    Ok(())
}

#[tokio::test]
async fn an_interval_thins_messages_before_the_link() -> Result<()> {
    let (hub, ship, (_hub, node, _leaf)) = linked("quic", "--send anna.> --send $every.5m.anna.engine.>").await?;
    let mut all = hub.subscribe("anna.>").await?;
    hub.settle(PATIENCE).await?;
    for number in 0..50 {
        ship.message("anna.engine.rpm").payload(number.to_string()).report().await?;
    }
    ship.publish("anna.position", "end").await?;
    ensure!([next(&mut all).await?, next(&mut all).await?] == ["anna.engine.rpm 0", "anna.position end"]);
    ensure!(uplink(&node).await?["sent"] == 2);
    Ok(())
}

async fn retained(client: &Client, pattern: &str) -> Result<Vec<String>> {
    let (mut values, mut found) = (client.subscription(pattern).last_values().subscribe().await?, Vec::new());
    client.flush().await?;
    while let Ok(value) = tokio::time::timeout(Duration::from_millis(50), next(&mut values)).await {
        found.push(value?);
    }
    Ok(found)
}

#[tokio::test]
async fn retained_values_follow_the_hub_across_a_restart_of_the_leaf() -> Result<()> {
    let (hub, ship, (_hub, node, _leaf)) = linked("quic", "--receive set.>").await?;
    for topic in ["set.a", "set.b", "other"] {
        hub.message(topic).payload("1").retain().report().await?;
    }
    until("the values", async || Ok(retained(&ship, "set.*").await? == ["set.a 1", "set.b 1"])).await?;
    let (_, launch) = node.leave().await?;
    hub.message("set.a").payload("").retain().report().await?;
    hub.message("set.c").payload("2").retain().report().await?;
    let node = launch.start().await?;
    let ship = client(&node).await?;
    until("the changes", async || Ok(retained(&ship, ">").await? == ["set.b 1", "set.c 2"])).await
}

/// The payloads of a stream, once it has `count`.
async fn stored(client: &Client, stream: &str, count: usize) -> Result<Vec<String>> {
    until("the copy", async || Ok(client.stream(stream).info().await?.messages >= count as u64)).await?;
    let (mut reader, mut payloads) = (client.stream(stream).read(Start::First).await?, Vec::new());
    while let ReadEvent::Message(message) = reader.next().await? {
        payloads.push(String::from_utf8(message.payload().to_vec())?);
    }
    Ok(payloads)
}

#[tokio::test]
#[ignore = "slow"]
async fn streams_are_copied_once_through_kills_of_both_ends() -> Result<()> {
    let (mut hub, mut ship, (mut hub_node, mut node, _leaf)) = linked("tls", "--send > --receive >").await?;
    for (name, direction) in [("up", CopyDirection::ToHub), ("down", CopyDirection::FromHub)] {
        for realm in [&hub, &ship] {
            realm.create_stream(StreamConfig::new(name, [format!("{name}.>")])).await?;
        }
        ship.copy_stream(name, Some(direction)).await?;
    }
    let numbers: Vec<String> = (0..400).map(|number| number.to_string()).collect();
    for (round, some) in numbers.chunks(100).enumerate() {
        for (at, number) in some.iter().enumerate() {
            let (up, down) =
                (ship.message(format!("up.{}", at % 3)).payload(number), hub.message("down.a").payload(number));
            tokio::try_join!(up.durable(), down.durable())?;
        }
        if round % 2 == 0 {
            hub_node = hub_node.kill_and_restart(&ALONE).await?;
        } else {
            node = node.kill().await?.start().await?;
        }
        (hub, ship) = (client(&hub_node).await?, client(&node).await?);
    }
    for (realm, name) in [(&hub, "up"), (&ship, "down"), (&ship, "up"), (&hub, "down")] {
        ensure!(stored(realm, name, 400).await? == numbers, "{name}");
    }
    let refused = ship.message("down.a").payload("mine").durable().await;
    ensure!(refused.is_err_and(|error| error.to_string().contains("is a copy")));
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn what_is_published_while_a_leaf_starts_or_stops_is_stored_once_in_both_realms() -> Result<()> {
    // Enough to make the start slow.
    const EARLIER: usize = 60_000;
    let (hub, mut ship, (_hub, mut node, _leaf)) = linked("tls", "--send up.>").await?;
    hub.create_stream(StreamConfig::new("up", ["up.>"])).await?;
    for name in ["up", "earlier"] {
        ship.create_stream(StreamConfig::new(name, [format!("{name}.>")])).await?;
    }
    ship.copy_stream("up", Some(CopyDirection::ToHub)).await?;
    for number in 0..EARLIER {
        ship.publish(format!("earlier.{number}"), "").await?;
    }
    // While the store takes this burst on a busy machine, a request may time out.
    let has_all = async || Ok(ship.stream("earlier").info().await.is_ok_and(|info| info.messages == EARLIER as u64));
    until("the store", has_all).await?;

    let (socket, mut sent) = (node.url("unix"), Vec::new());
    let mut send = async |ship: &Client| {
        for _ in 0..500 {
            sent.push(sent.len().to_string());
            ship.publish(format!("up.{}", sent.len()), sent[sent.len() - 1].clone()).await?;
        }
        anyhow::Ok(ship.flush().await?)
    };
    let launch = node.kill().await?;
    let at_once = async {
        until("the socket", async || Ok(sinew_client::connect(&socket).await.is_ok())).await?;
        let ship = sinew_client::connect(&socket).await?;
        send(&ship).await.map(|()| ship)
    };
    (node, ship) = tokio::try_join!(launch.start(), at_once)?;
    send(&ship).await?;
    node = node.leave().await?.1.start().await?;

    ensure!(stored(&client(&node).await?, "up", sent.len()).await? == sent);
    ensure!(stored(&hub, "up", sent.len()).await? == sent);
    Ok(())
}

#[tokio::test]
async fn a_copy_that_cannot_work_says_why() -> Result<()> {
    let (hub, ship, (_hub, node, _leaf)) = linked("quic", "").await?;
    hub.create_stream(StreamConfig::new("news", ["fleet.news.>"])).await?;
    let refused = hub.copy_stream("news", Some(CopyDirection::FromHub)).await;
    ensure!(refused.is_err_and(|error| error.to_string().contains("has an --uplink")));

    ship.create_stream(StreamConfig::new("news", ["news.>"])).await?;
    ship.copy_stream("news", Some(CopyDirection::FromHub)).await?;
    let expected = "news stores nothing that matches news.>";
    let says_why =
        async || Ok(uplink(&node).await?["copies"][0]["problem"].as_str().is_some_and(|text| text.contains(expected)));
    until("the problem", says_why).await?;

    ship.queue("jobs").await?;
    ship.copy_stream("jobs", Some(CopyDirection::ToHub)).await?;
    let work = format!("sinew queue work jobs --exec cat --server {}", node.url("tls"));
    User::at(&Place::Host)?.expect(&work, 2, "go to the hub").await.map(drop)
}

#[tokio::test]
async fn a_bucket_from_the_hub_loses_purged_keys_and_a_stalled_copy_says_why() -> Result<()> {
    let (hub, ship, (_hub, node, _leaf)) = linked("quic", "").await?;
    let (source, copy) = (hub.bucket("config").await?, ship.bucket("config").await?);
    for key in ["a", "a", "b"] {
        source.put(key, "on").await?;
    }
    ship.copy_stream("config", Some(CopyDirection::FromHub)).await?;
    until("the revision", async || Ok(copy.get("b").await?.is_some_and(|entry| entry.revision == 3))).await?;
    hub.stream("config").filter("$kv.config.a").purge().await?;
    source.put("c", "on").await?;
    until("the purge", async || Ok(copy.get("a").await?.is_none() && copy.get("c").await?.is_some())).await?;

    ship.queue("jobs").await?.push("job").await?;
    ship.copy_stream("jobs", Some(CopyDirection::ToHub)).await?;
    let says_why = async || {
        Ok(uplink(&node).await?["copies"][1]["problem"].as_str().is_some_and(|text| text.contains("no stream stores")))
    };
    until("the problem", says_why).await?;
    hub.queue("jobs").await?;
    ensure!(stored(&hub, "jobs", 1).await? == ["job"]);
    until("the end of the job", async || Ok(ship.stream("jobs").info().await?.messages == 0)).await
}

#[tokio::test]
async fn another_node_takes_over_and_subscribers_learn_of_the_gap() -> Result<()> {
    let hubs = Cluster::joined(2, &[]).await?;
    let leaf = Leaf::of(&[hubs.nodes[0].url("tls")], "--send up")?;
    let mut ships = Cluster::joined(2, &leaf.flags()).await?;
    let states = async |ships: &Cluster| {
        Ok::<_, anyhow::Error>(
            [uplink(&ships.nodes[0]).await?, uplink(&ships.nodes[1]).await?].map(|link| link["state"].clone()),
        )
    };
    until("one holder", async || {
        let found = states(&ships).await?;
        Ok(found.contains(&"up".into()) && found.contains(&"standby".into()))
    })
    .await?;
    let holder = ships.nodes.remove(usize::from(states(&ships).await?[1] == "up"));
    let (hub, ship) = (client(&hubs.nodes[1]).await?, client(&ships.nodes[0]).await?);
    let mut heard = hub.subscribe("up").await?;
    hub.settle(PATIENCE).await?;
    ship.publish("up", "before").await?;
    ensure!(next(&mut heard).await.context("before the takeover")? == "up before");

    holder.terminate().await?;
    ensure!(next(&mut heard).await.context("the report of the gap")? == "Resumed");
    is_up(&ships.nodes[0]).await?;
    hub.settle(PATIENCE).await?;
    ship.publish("up", "after").await?;
    ensure!(next(&mut heard).await? == "up after");
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn realms_without_streams_link_when_only_one_node_of_each_restarts() -> Result<()> {
    let mut hubs = Cluster::joined(2, &[]).await?;
    let leaf = Leaf::of(&[hubs.nodes[1].url("tls")], "--send up")?;
    let mut ships = Cluster::joined(2, &leaf.flags()).await?;

    let mut survivors = Vec::new();
    let mut absent = Vec::new();
    for realm in [&mut hubs, &mut ships] {
        let launch = realm.nodes.remove(1).leave().await?.1;
        absent.push(realm.nodes.remove(0).kill().await?);
        survivors.push(launch.start().await?);
    }
    is_up(&survivors[1]).await?;

    let hub = client(&survivors[0]).await?;
    let mut heard = hub.subscribe("up").await?;
    hub.settle(PATIENCE).await?;

    let ship = client(&survivors[1]).await?;
    ship.publish("up", "alone").await?;
    ensure!(next(&mut heard).await? == "up alone");

    // The return of the leaf's other node leaves no gap.
    let returned = absent.remove(1).start().await?;
    join(&[&survivors[1], &returned]).await?;
    ship.publish("up", "together").await?;
    ensure!(next(&mut heard).await? == "up together");
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_node_that_cannot_know_the_copies_is_offline_unless_told_that_there_are_none() -> Result<()> {
    let hub = Node::start(&ALONE).await?;
    let leaf = Leaf::of(&[hub.url("tls")], "--send up")?;
    let sites = Site::loopback(2);
    let node = sites[0].launch(&sites, &leaf.flags())?.start().await?;

    until("the state offline", async || Ok(uplink(&node).await?["state"] == "offline")).await?;
    let link = uplink(&node).await?;
    ensure!(link["problem"].as_str().is_some_and(|text| text.contains("list of copied streams")), "{link}");

    let mut launch = node.kill().await?;
    launch.flags.extend(["--set", "store.expected=false"].map(str::to_owned));
    is_up(&launch.start().await?).await
}

#[tokio::test]
#[ignore = "slow"]
async fn a_copy_reaches_the_hub_once_though_the_holder_has_missed_it_and_seeks_its_realm() -> Result<()> {
    copy_through_a_holder_that_has_missed_it(true).await
}

#[tokio::test]
#[ignore = "slow"]
async fn a_copy_reaches_the_hub_once_though_the_holder_has_missed_it_and_is_the_first_host() -> Result<()> {
    copy_through_a_holder_that_has_missed_it(false).await
}

async fn copy_through_a_holder_that_has_missed_it(seeks_realm: bool) -> Result<()> {
    let hub_node = Node::start(&ALONE).await?;
    let hub = client(&hub_node).await?;
    hub.create_stream(StreamConfig::new("up", ["up.>"])).await?;

    let leaf = Leaf::of(&[hub_node.url("tls")], "--send up.>")?;
    let mut ships = Cluster::joined(2, &leaf.flags()).await?;
    let mut absent = ships.nodes.remove(1).leave().await?.1;
    while let Some(at) = absent.flags.iter().position(|flag| flag == "--bootstrap").filter(|_| !seeks_realm) {
        absent.flags.drain(at..at + 2);
    }

    let store = ships.nodes.remove(0);
    let create = format!("sinew stream create up --to-hub --without all --server {}", store.url("tls"));
    User::at(&Place::Host)?.expect(&create, 0, "").await?;
    let socket = store.url("unix");
    let store = store.leave().await?.1;
    store_returns_to_a_lone_holder(&hub, absent, store, &socket).await
}

#[tokio::test]
#[ignore = "slow"]
async fn a_copy_reaches_the_hub_once_though_the_holders_replica_has_missed_it() -> Result<()> {
    let hub_node = Node::start(&ALONE).await?;
    let hub = client(&hub_node).await?;
    hub.create_stream(StreamConfig::new("up", ["up.>"])).await?;

    let leaf = Leaf::of(&[hub_node.url("tls")], "--send up.>")?;
    let mut ships = Cluster::joined(3, &leaf.flags()).await?;
    let user = User::at(&Place::Host)?;
    let server = ships.nodes[0].url("tls");
    user.expect(&format!("sinew stream create earlier --replicas 3 --server {server}"), 0, "").await?;

    let absent = ships.nodes.remove(2).leave().await?.1;
    user.expect(&format!("sinew stream create up --to-hub --server {server}"), 0, "").await?;

    let socket = ships.nodes[0].url("unix");
    let _stays_off = ships.nodes.remove(1).kill().await?;
    let store = ships.nodes.remove(0).kill().await?;
    store_returns_to_a_lone_holder(&hub, absent, store, &socket).await
}

/// Publishes at the `socket` of the `store` from its first moment, and checks the stream `up` in both realms.
async fn store_returns_to_a_lone_holder(hub: &Client, holder: Launch, store: Launch, socket: &str) -> Result<()> {
    let holder = holder.start().await?;
    is_up(&holder).await?;

    let sent: Vec<String> = (0..1_000).map(|number| number.to_string()).collect();
    let publish_from_the_start = async {
        until("the socket", async || Ok(sinew_client::connect(socket).await.is_ok())).await?;
        let ship = sinew_client::connect(socket).await?;
        for number in &sent {
            ship.publish("up.a", number.clone()).await?;
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        anyhow::Ok(ship.flush().await?)
    };
    let (store, ()) = tokio::try_join!(store.start(), publish_from_the_start)?;

    ensure!(stored(&client(&store).await?, "up", sent.len()).await? == sent);
    let copied = stored(hub, "up", sent.len()).await?;
    ensure!(copied == sent, "the hub has {copied:?}");
    Ok(())
}

#[tokio::test]
#[ignore = "slow"]
async fn a_clone_and_a_ring_are_refused_with_a_reason() -> Result<()> {
    let (_, _, (hub, node, leaf)) = linked("quic", "").await?;
    let says = async |node: &Node, words: &str| {
        until(words, async || Ok(uplink(node).await?["problem"].as_str().is_some_and(|text| text.contains(words))))
            .await
    };
    says(&leaf.start().await?, "clone").await?;
    ensure!(uplink(&node).await?["state"] == "up");

    let back = Leaf::of(&[node.url("quic")], "")?;
    let hub = hub.kill_and_restart(&[back.flags(), ALONE.to_vec()].concat()).await?;
    tokio::select! {
        refused = says(&hub, "ring") => refused,
        refused = says(&node, "ring") => refused,
    }
}
