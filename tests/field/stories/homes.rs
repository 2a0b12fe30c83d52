//! A home with a node, and programs there that log in with an identity file.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::Result;
use sinew_access::{
    Credential, Invite, InviteScope, JoinFile, List, Note, RecoveryCode, Rules, SecretKey, Timestamp, Verb, Version,
};
use sinew_client::{Builder, Client, ConnectError};
use sinew_link::{Identity, RealmProfile};
use sinew_node::{Node, Secret, Settings};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::kernel::{self, ProcessId, home_of, host_name};
use crate::network::{HostId, Link, NatKind};
use crate::runner::scripted;
use crate::world::World;

const SERVER: HostId = 0;
const SECOND_SERVER: HostId = 1;
const HOME: HostId = 2;
/// It is beside [`HOME`], and has no node.
const DESKTOP: HostId = 3;

const OWN_HOST: &str = "tls://127.0.0.1:4400";
const ADMIN: &str = "127.0.0.1:4600";
const SECOND: Duration = Duration::from_secs(1);

fn ip(host: HostId) -> String {
    kernel::with(|kernel| kernel.network.ports[host].address).to_string()
}

fn url(host: HostId) -> String {
    format!("quic://{}:4400", ip(host))
}

/// The files of a realm whose invite and identity file name these servers.
struct Files {
    join: String,
    app: Identity,
}

impl Files {
    fn new(hosts: &[HostId], servers: &[HostId]) -> Result<Self> {
        let key = RecoveryCode::from_seed(rand::random()).realm_key("plant", 1, rand::random())?;
        let (secret, app) = (SecretKey::from_seed(rand::random()), Identity::generate());

        let rules = Rules::default().allow(Verb::Publish, "news")?;
        let credential = Credential::Key(app.peer_id());
        let login = sinew_access::Client { credential, rotation: None, role: None, rules, plain: false, user: None };
        let list: List = "version = 0\nrealm = 'plant'\n".parse()?;
        let list = list.add_invite(&"nodes".parse()?, secret.public(), &InviteScope::Nodes, None)?;
        let list = list.grant(&"app".parse()?, &login)?;

        let today = Timestamp::from_unix(sinew_observe::wall_clock_ms() / 1_000);
        let signed = key.sign_first(&list, &Note::new("operator", today, "realm new"))?;
        let hosts = hosts.iter().copied().map(ip).collect();
        let invite = Invite::new(secret, key.realm().clone(), Version::default(), hosts)?;
        let join = JoinFile { invite, list: Some((signed.head().to_string(), signed.list().to_string())) }.reveal();

        let mut profile = RealmProfile::default();
        profile.realm = key.realm().to_string();
        profile.oldest = (1, 1);
        profile.servers = servers.iter().map(|host| url(*host).parse()).collect::<Result<_, _>>()?;
        Ok(Self { join, app: app.with_profile(profile) })
    }

    fn builder(&self) -> Builder {
        Client::builder().ignore_environment().identity(self.app.clone())
    }

    fn settings(&self, host: HostId) -> Settings {
        let mut settings = Settings::embedded(&host_name(host));
        settings.realm = "plant".to_owned();
        settings.invite = Some(Secret::new(self.join.clone()));
        // No operator runs in these stories.
        settings.trust_join_file = true;
        settings.data_dir = Some(home_of(host).join("data"));
        settings.admin = Some(ADMIN.parse().unwrap());
        settings.listen = Some(vec!["quic://0.0.0.0:4400".parse().unwrap(), "tls://0.0.0.0:4400".parse().unwrap()]);
        settings.mesh.listen = Some(vec!["/ip4/0.0.0.0/udp/4500/quic-v1".to_owned()]);
        settings
    }
}

fn world(home_link: Link) -> World {
    let mut world = World::new();
    for _ in [SERVER, SECOND_SERVER] {
        let site = world.add_site(None, Duration::from_millis(10));
        world.add_host(site, Link::CABLE);
    }

    let site = world.add_site(Some(NatKind::HomeRouter), Duration::from_millis(10));
    world.add_host(site, home_link);
    world.add_host(site, home_link);
    world
}

fn start_node(world: &mut World, host: HostId, settings: Settings) -> ProcessId {
    let process = world.spawn(host, async move {
        let _node = Node::start_with(settings).await.unwrap();
        std::future::pending().await
    });
    world.run_for(5 * SECOND);
    process
}

/// Runs a process until it has its result. The tasks that it has started go on.
fn result_of<T: Send + 'static>(world: &mut World, host: HostId, work: impl Future<Output = T> + Send + 'static) -> T {
    let (sender, mut receiver) = oneshot::channel();
    world.spawn(host, async move {
        _ = sender.send(work.await);
        std::future::pending().await
    });

    for _ in 0..600 {
        world.run_for(SECOND / 10);
        if let Ok(result) = receiver.try_recv() {
            return result;
        }
    }
    panic!("the process has no result within a minute");
}

/// Also returns how long that has taken. The client stays, because only its own process could close it.
fn connect(world: &mut World, host: HostId, builder: Builder) -> (Result<&'static Client, ConnectError>, Duration) {
    result_of(world, host, async move {
        let begun = Instant::now();
        let connected = builder.connect().await;
        (connected.map(|client| &*Box::leak(Box::new(client))), begun.elapsed())
    })
}

fn server_of(client: &Client) -> String {
    client.connection().expect("the client is connected").server.to_string()
}

fn first_server(world: &mut World, host: HostId, builder: Builder) -> String {
    server_of(connect(world, host, builder).0.unwrap())
}

fn set_uplink(is_up: bool) {
    let pairs = [SERVER, SECOND_SERVER].into_iter().flat_map(|server| [(server, HOME), (HOME, server)]);
    kernel::with(|kernel| kernel.network.cuts = pairs.filter(|_| !is_up).collect());
}

#[test]
fn a_program_prefers_the_node_on_its_host_and_starts_during_an_outage() {
    scripted(|| {
        let mut world = world(Link::CABLE);
        let files = Files::new(&[SERVER], &[SERVER]).unwrap();
        start_node(&mut world, SERVER, files.settings(SERVER));
        let early = connect(&mut world, HOME, files.builder()).0.unwrap();
        start_node(&mut world, HOME, files.settings(HOME));

        let running = connect(&mut world, HOME, files.builder()).0.unwrap();
        assert_eq!(server_of(running), OWN_HOST);

        let server_key = early.connection().unwrap().node.to_string();
        let builder = || files.builder();
        for builder in [builder().discover_servers(false), builder().server(url(SERVER)), builder().pin(server_key)] {
            assert_eq!(first_server(&mut world, HOME, builder), url(SERVER));
        }

        let (_, alone) = connect(&mut world, DESKTOP, files.builder().discover_servers(false));
        let (_, after_asking) = connect(&mut world, DESKTOP, files.builder());
        assert!(after_asking < alone + Duration::from_millis(2), "{after_asking:?} and {alone:?}");

        set_uplink(false);
        world.run_for(30 * SECOND);
        assert_eq!(early.connection().unwrap().node, running.connection().unwrap().node);
        assert_eq!(first_server(&mut world, HOME, files.builder()), OWN_HOST);
        assert!(connect(&mut world, HOME, files.builder().discover_servers(false)).0.is_err());

        // The end of the outage moves nobody.
        let session = running.connection().unwrap().session;
        set_uplink(true);
        world.run_for(40 * SECOND);
        assert_eq!((server_of(running).as_str(), running.connection().unwrap().session), (OWN_HOST, session));
    });
}

#[test]
fn a_node_that_is_cut_off_comes_after_the_servers() {
    scripted(|| {
        let mut world = world(Link::CABLE);
        let files = Files::new(&[SERVER], &[SECOND_SERVER]).unwrap();
        start_node(&mut world, SERVER, files.settings(SERVER));
        start_node(&mut world, HOME, files.settings(HOME));
        let running = connect(&mut world, HOME, files.builder()).0.unwrap();
        assert_eq!(server_of(running), OWN_HOST);

        // The programs reach the second server, of which the home's node has never heard.
        world.cut_power(SERVER);
        start_node(&mut world, SECOND_SERVER, files.settings(SECOND_SERVER));
        world.run_for(45 * SECOND);

        assert_eq!(server_of(running), url(SECOND_SERVER));
        assert_eq!(first_server(&mut world, HOME, files.builder()), url(SECOND_SERVER));
    });
}

#[test]
fn a_node_of_another_realm_gets_no_token_and_a_stopped_node_delays_little() {
    scripted(|| {
        let mut world = world(Link::CABLE);
        let files = Files::new(&[SERVER], &[SERVER]).unwrap();
        start_node(&mut world, SERVER, files.settings(SERVER));

        // It has the same name, but another key.
        let other_realm = Files::new(&[], &[]).unwrap();
        let impostor = start_node(&mut world, HOME, other_realm.settings(HOME));
        assert_eq!(first_server(&mut world, HOME, files.builder()), url(SERVER));

        let tokens = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&tokens);
        let source = move || std::future::ready(anyhow::Ok(counter.fetch_add(1, Ordering::Relaxed).to_string()));
        let refused = connect(&mut world, HOME, files.builder().token_with(source)).0.unwrap_err();
        assert!(matches!(&refused, ConnectError::Refused { server, .. } if server.to_string() == url(SERVER)));
        assert_eq!(tokens.load(Ordering::Relaxed), 1, "only the server gets a token");

        kernel::with(|kernel| kernel.freeze(impostor, true));
        let (client, time) = connect(&mut world, HOME, files.builder());
        assert_eq!(server_of(client.unwrap()), url(SERVER));
        assert!(time < SECOND, "{time:?}");
    });
}

async fn is_ready() -> Result<bool> {
    let mut stream = TcpStream::connect(ADMIN).await?;
    stream.write_all(b"GET /readyz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").await?;

    let mut status = [0; 12];
    stream.read_exact(&mut status).await?;
    Ok(status.ends_with(b"200"))
}

/// Starts a new node at the end of a link with this delay, five seconds after the server's host. Returns each change of
/// the node's readiness, with the time.
fn readiness(delay_ms: u64, server_starts_after: Duration) -> Vec<(bool, Duration)> {
    let mut world = world(Link { delay: Duration::from_millis(delay_ms), ..Link::CABLE });
    let files = Files::new(&[SERVER], &[]).unwrap();
    let settings = files.settings(SERVER);
    world.spawn(SERVER, async move {
        sleep(server_starts_after).await;
        let _node = Node::start_with(settings).await.unwrap();
        std::future::pending().await
    });
    world.run_for(5 * SECOND);

    let settings = files.settings(HOME);
    result_of(&mut world, HOME, async move {
        let begun = Instant::now();
        let _node = Node::start_with(settings).await.unwrap();

        let mut answers = Vec::new();
        while begun.elapsed() < 20 * SECOND {
            answers.push((is_ready().await.unwrap(), begun.elapsed()));
            sleep(SECOND / 10).await;
        }
        answers.dedup_by_key(|(is_ready, _)| *is_ready);
        answers
    })
}

#[test]
fn a_new_node_is_unready_while_it_joins_over_a_slow_link() {
    scripted(|| {
        let changes = readiness(300, Duration::ZERO);
        assert!(matches!(changes[..], [(false, _), (true, _)]), "{changes:?}");
    });
}

#[test]
fn a_new_node_stays_ready_if_its_realm_answers_late() {
    scripted(|| {
        let changes = readiness(100, 9 * SECOND);
        assert!(matches!(changes[..], [(true, _)]), "{changes:?}");
    });
}

#[test]
fn a_new_node_that_is_alone_becomes_ready() {
    scripted(|| {
        let changes = readiness(10, 3_600 * SECOND);
        assert!(matches!(changes[..], [(true, time)] if time < SECOND), "{changes:?}");
    });
}
