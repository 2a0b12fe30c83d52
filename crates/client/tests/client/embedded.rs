//! Programs that embed a node: how they meet on one host, and what they are told when something is not known.

use std::net::{TcpListener, UdpSocket};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU16, AtomicU32, Ordering};
use std::time::Duration;

use sinew_client::{Client, Event, FlushError, Service};
use sinew_node::{Node, Settings};

use crate::soon::soon;

/// Much longer than anything takes here, so that a slow machine does not fail a test.
const TIMEOUT: Duration = Duration::from_secs(30);

struct Program {
    node: Node,
    client: Client,
}

impl Program {
    async fn start(configure: impl FnOnce(&mut Settings)) -> Self {
        static NUMBER: AtomicU32 = AtomicU32::new(0);
        let name = format!("embedded-{}", NUMBER.fetch_add(1, Ordering::Relaxed));
        let mut settings = Settings::embedded(&name);
        configure(&mut settings);

        let node = Node::start_with(settings).await.expect("starts");
        let client = sinew_client::connect(format!("memory://{name}")).await.expect("connects");
        Self { node, client }
    }

    async fn meeting_at(port: u16) -> Self {
        Self::start(|settings| meet_at(settings, port)).await
    }

    async fn close(self) -> u64 {
        self.client.close().await.expect("closes");
        self.node.close().await.discarded
    }
}

fn meet_at(settings: &mut Settings, port: u16) {
    settings.meet = true;
    settings.mesh.listen =
        Some(vec![format!("/ip4/127.0.0.1/udp/{port}/quic-v1"), format!("/ip4/127.0.0.1/tcp/{port}")]);
}

/// A port below the range from which the system chooses, so that no other test gets it between two of its holders.
fn unused_port() -> u16 {
    // Two tests with the same port would meet each other's nodes, so no port is returned twice.
    static NEXT: LazyLock<AtomicU16> = LazyLock::new(|| AtomicU16::new(rand::random_range(20_000..30_000)));
    loop {
        let port = NEXT.fetch_add(1, Ordering::Relaxed);
        if UdpSocket::bind(("127.0.0.1", port)).is_ok() && TcpListener::bind(("127.0.0.1", port)).is_ok() {
            return port;
        }
    }
}

fn dead_seed() -> Vec<String> {
    vec![format!("/ip4/127.0.0.1/tcp/{}", unused_port())]
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_not_reached_its_realm_does_not_take_unknown_for_none() {
    let offline = Program::start(|settings| {
        settings.mesh.listen = Some(vec!["/ip4/127.0.0.1/tcp/0".to_owned()]);
        settings.mesh.bootstrap = dead_seed();
    })
    .await;
    let client = &offline.client;

    let unheard = client.message("news").payload("lost").report().await.expect("is reported");
    assert_eq!((unheard.is_complete(), unheard.unknown), (false, 1));

    let _subscription = client.subscribe("news").await.expect("subscribes");
    let heard = client.message("news").payload("local").report().await.expect("is reported");
    assert_eq!((heard.is_complete(), heard.delivered), (true, 1));

    let _announced = client.announce(Service::new("printer")).await.expect("announces");
    let printers = client.lookup_report("printer", TIMEOUT).await.expect("is answered");
    assert_eq!((printers.providers.len(), printers.complete), (1, false));
    assert_eq!(printers.missing, [offline.node.peer_id()]);

    // A stream may store the topic.
    assert_eq!(offline.close().await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_and_unsaved_values_are_stranded_if_the_named_realm_was_never_met() {
    let stranded = async |has_seed: bool, has_data_dir: bool| {
        let dir = tempfile::tempdir().expect("a directory");
        let Program { node, .. } = Program::start(|settings| {
            settings.mesh.listen = Some(vec!["/ip4/127.0.0.1/tcp/0".to_owned()]);
            settings.mesh.bootstrap = if has_seed { dead_seed() } else { Vec::new() };
            settings.data_dir = has_data_dir.then(|| dir.path().to_owned());
            settings.store_expected = Some(false);
        })
        .await;

        let client = node.client().await.expect("connects");
        let _own = client.subscribe("state").await.expect("subscribes");
        for topic in ["state", "alarm"] {
            client.message(topic).payload("on").retain().publish().await.expect("is published");
        }
        client.publish("news", "lost").await.expect("is published");
        client.flush().await.expect("works offline");

        let (closed, stranded) = (client.close().await, node.close().await.stranded);
        assert_eq!(closed.err(), (stranded > 0).then_some(FlushError::Stranded(stranded)));
        stranded
    };

    assert_eq!(tokio::join!(stranded(true, false), stranded(true, true), stranded(false, false)), (3, 1, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_alone_by_design_reports_as_complete() {
    let alone = Program::meeting_at(unused_port()).await;

    assert!(alone.client.message("news").payload("unheard").report().await.expect("is reported").is_complete());
    assert!(alone.client.lookup_report("printer", TIMEOUT).await.expect("is answered").complete);
    assert_eq!(alone.close().await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn another_offline_program_on_the_host_is_not_the_realm() {
    let (port, seed) = (unused_port(), dead_seed());
    let offline = |settings: &mut Settings| {
        meet_at(settings, port);
        settings.mesh.bootstrap.clone_from(&seed);
    };
    let (first, second) = tokio::join!(Program::start(offline), Program::start(offline));

    let _subscription = first.client.subscribe("local").await.expect("subscribes");
    soon("the other program", async {
        while second.client.message("local").payload("hello").report().await.expect("is reported").delivered == 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;

    for program in [&first, &second] {
        assert!(!program.client.message("remote").payload("lost").report().await.expect("is reported").is_complete());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn overlapping_scripts_reach_a_subscriber_that_does_not_hold_the_port() {
    const SCRIPTS: usize = 3;
    const ROUNDS: usize = 4;

    let port = unused_port();
    let first = Program::meeting_at(port).await;
    let listener = Program::meeting_at(port).await;
    let mut notes = listener.client.subscribe("notes").await.expect("subscribes");
    first.close().await;

    let script = async || {
        for _ in 0..ROUNDS {
            let script = Program::meeting_at(port).await;
            let report = script.client.message("notes").payload("x").report().await.expect("is reported");
            assert_eq!((report.is_complete(), report.delivered), (true, 1));
            assert_eq!(script.close().await, 0);
        }
    };
    futures::future::join_all([(); SCRIPTS].map(|()| script())).await;

    for _ in 0..SCRIPTS * ROUNDS {
        assert!(matches!(soon("a note", notes.next()).await, Some(Event::Message(_))));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_closed_node_has_freed_its_ports() {
    let (mesh_port, client_port) = (unused_port(), unused_port());
    let holder = Program::start(|settings| {
        meet_at(settings, mesh_port);
        let listeners = ["quic", "tls"].map(|scheme| format!("{scheme}://127.0.0.1:{client_port}").parse().unwrap());
        settings.listen.get_or_insert_default().extend(listeners);
        // An unanswered dial keeps the socket in use for seconds.
        settings.mesh.bootstrap = vec![format!("/ip4/127.0.0.1/udp/{}/quic-v1", unused_port())];
    })
    .await;
    let _remote = sinew_client::connect(format!("quic://127.0.0.1:{client_port}")).await.expect("connects");

    holder.close().await;
    for port in [mesh_port, client_port] {
        UdpSocket::bind(("127.0.0.1", port)).expect("the UDP port is free");
        TcpListener::bind(("127.0.0.1", port)).expect("the TCP port is free");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_closing_cuts_off_is_counted_and_its_subscriber_is_told() {
    let port = unused_port();
    let silent = UdpSocket::bind("127.0.0.1:0").expect("binds");

    // The publisher's node dials this address for a second before it tries the mesh port.
    let listener = Program::start(|settings| {
        meet_at(settings, port);
        settings.mesh.advertise = vec![format!("quic://{}", silent.local_addr().unwrap()).parse().unwrap()];
    })
    .await;
    let mut commands = listener.client.subscribe("commands").await.expect("subscribes");
    let mut unrelated = listener.client.subscribe("other").await.expect("subscribes");

    let script = Program::meeting_at(port).await;
    script.client.publish("commands", "stop").await.expect("publishes");
    script.client.close().await.expect("closes");
    let discarded = script.node.close_within(Duration::ZERO).await.discarded;

    match soon("news of the command", commands.next()).await {
        Some(Event::Message(_)) => {}
        Some(Event::Resumed | Event::Lagged(_)) => assert_eq!(discarded, 1),
        other => panic!("unexpected {other:?}"),
    }

    listener.client.publish("other", "x").await.expect("publishes");
    assert!(matches!(soon("the message", unrelated.next()).await, Some(Event::Message(_))));
}
