//! A hub and a leaf refuse each other if one is too old. The test plays the old end.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::Value;
use sinew_connection::{Channel, Greeting};
use sinew_link::{Address, Dialer, Identity, LinkConfig, Listener};
use sinew_node::{Node, Settings};
use sinew_peers::UPLINK_CHANNEL;
use sinew_uplink::message::{FEATURES, Hello, RELEASE_0_2_0, Welcome, decode, encode};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::common::{SOON, page, start};

const OLD_FEATURES: u64 = FEATURES & (RELEASE_0_2_0 - 1);

fn loopback() -> Address {
    "tls://127.0.0.1:0".parse().expect("is an address")
}

fn settings() -> Settings {
    let mut settings = Settings {
        listen: Some(vec![loopback()]),
        data_dir: None,
        admin: Some(SocketAddr::from(([127, 0, 0, 1], 0))),
        ..Settings::default()
    };
    settings.mesh.listen = Some(Vec::new());
    settings
}

/// Waits until the node lists a link that `fits`.
async fn link_of(node: &Node, fits: impl Fn(&Value) -> bool) -> Value {
    let listed = async {
        loop {
            let links: Vec<Value> =
                serde_json::from_str(&page(node, "/api/v1/uplinks?all=true").await.1).expect("is a list");
            match links.into_iter().find(&fits) {
                Some(link) => return link,
                None => sleep(Duration::from_millis(50)).await,
            }
        }
    };
    timeout(SOON, listed).await.expect("the link is listed")
}

fn names_the_upgrade(link: &Value, end: &str) -> bool {
    let problem = link["problem"].as_str().unwrap_or_default();
    problem.starts_with(&format!("the {end} is older than 0.2.0: upgrade it"))
}

async fn greet_hub(hub: &Node, leaf: &Identity, features: u64) -> (Welcome, Channel) {
    let dialer = Dialer::new(leaf.clone(), LinkConfig::default());
    let greeting = Greeting::new(dialer.dial(&hub.client_addresses()[0]).await.expect("the hub listens"), SOON);
    let opened = Channel::open(greeting, "default", UPLINK_CHANNEL, CancellationToken::new());
    let mut channel = opened.await.expect("the leaf may log in");

    let hello = Hello { features, process: 1, resume: None, send: Vec::new(), receive: Vec::new() };
    channel.sender.send(encode(&hello, &[])).await.expect("the hello is taken");
    let answer = channel.receiver.recv(1 << 16).await.expect("the hub answers");
    (decode(&answer).expect("is a welcome").0, channel)
}

async fn welcome_leaf(hub: &mut Listener, features: u64) -> Channel {
    let incoming = timeout(SOON, hub.accept()).await.expect("the leaf dials").expect("is accepted");
    let mut greeting = Greeting::new(incoming.establish().await.expect("the handshake works"), SOON);
    assert_eq!(greeting.read_hello().await.expect("the leaf logs in").name, UPLINK_CHANNEL);
    let mut channel = Channel::accept(greeting, CancellationToken::new()).await.expect("the channel opens");

    channel.receiver.recv(1 << 16).await.expect("the leaf says hello");
    let welcome = Welcome::Open { features, session: 1, received: 0, above: Vec::new() };
    channel.sender.send(encode(&welcome, &sinew_observe::wall_clock_ms().to_le_bytes())).await.expect("is taken");
    channel
}

#[tokio::test]
async fn a_hub_refuses_an_old_leaf_and_lists_the_reason_until_it_is_upgraded() {
    let (hub, leaf) = (start(settings()).await, Identity::generate());

    let (Welcome::Refused(problem), _) = greet_hub(&hub, &leaf, OLD_FEATURES).await else { panic!("it is welcome") };
    let link = link_of(&hub, |link| names_the_upgrade(link, "leaf")).await;
    assert_eq!(link["problem"], problem);
    assert_eq!(link["state"], "offline");

    let (welcome, _channel) = greet_hub(&hub, &leaf, FEATURES).await;
    assert!(matches!(welcome, Welcome::Open { .. }), "{welcome:?}");
    assert_eq!(link_of(&hub, |link| link["state"] == "up").await["problem"], Value::Null);
}

#[tokio::test]
async fn a_leaf_refuses_an_old_hub_and_lists_the_reason_until_it_is_upgraded() {
    let mut hub = Listener::bind(&loopback(), &Identity::generate(), &LinkConfig::default()).await.expect("a port");
    let directory = tempfile::tempdir().expect("a directory");
    let identity = directory.path().join("leaf.id");
    Identity::load_or_create(&identity).expect("is written");
    let leaf = start(Settings { uplink_identity: Some(identity), uplink_hub: vec![hub.address()], ..settings() }).await;

    let mut refused = welcome_leaf(&mut hub, OLD_FEATURES).await;
    assert!(refused.receiver.recv(1 << 16).await.is_err(), "the leaf sends nothing more");
    assert_ne!(link_of(&leaf, |link| names_the_upgrade(link, "hub")).await["state"], "up");

    let _channel = welcome_leaf(&mut hub, FEATURES).await;
    assert_eq!(link_of(&leaf, |link| link["state"] == "up").await["problem"], Value::Null);
}
