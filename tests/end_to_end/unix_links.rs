//! Nodes of one user on one host, which link through Unix sockets.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, utimensat};
use rustix::process::{Signal, getuid};
use sinew_admission::AccessClient;
use sinew_client::{AppError, CallError};
use sinew_link::{Dialer, Identity, LinkConfig};
use sinew_tests::stranger::{Stranger, hello};
use sinew_tests::{Cluster, Flow, Node, Place, Site, User, join, own_directory, read_peers, signal, sinew, soon};
use sinew_wire::{Control, Hello, Refusal, Role};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

const ON: &[&str] = &["--set", "mesh.unix_links=true"];

/// The sockets for links that this test's nodes have made.
fn sockets() -> Result<Vec<PathBuf>> {
    let directory = own_directory().join(format!("sinew-mesh-{}", getuid().as_raw()));
    let mut paths = fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "link"));
    Ok(paths)
}

/// Sends messages from one node to the other, and returns the path of their link.
async fn path_of_messages(from: &Node, to: &Node) -> Result<String> {
    Flow::start(from, to, "news", 100, 10_000, "fire").await?.whole().await?;
    Ok(from.peer(to.id()).await?.context("the other node")?.path)
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_of_one_host_link_through_a_socket_that_they_do_not_announce() -> Result<()> {
    let cluster = Cluster::joined(2, ON).await?;
    let (here, there) = (&cluster.nodes[0], &cluster.nodes[1]);
    assert_eq!(path_of_messages(here, there).await?, "unix");
    assert_eq!(path_of_messages(there, here).await?, "unix");

    let listed = sinew(&["peers", "--json", "--admin", &here.admin_address()?.to_string()]).await?;
    assert_eq!(read_peers(&listed.ok()?)?[0].path, "unix");
    ensure!(!listed.stdout.contains("sinew-mesh-"), "{}", listed.stdout);

    assert_eq!(sockets()?.len(), 2);
    for node in cluster.nodes {
        node.terminate().await?;
    }
    assert_eq!(sockets()?.len(), 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_nodes_of_a_secured_realm_use_the_socket_too() -> Result<()> {
    let operator = User::at(&Place::Host)?;
    let sites = Site::loopback(2);
    operator.ok(&format!("sinew realm new plant --dir secrets --at {},{}", sites[0].address, sites[1].address)).await?;

    let join_file = format!("join_file={}", operator.path("secrets/join").display());
    let flags = [ON, &["--set", &join_file]].concat();
    let (here, there) = tokio::try_join!(sites[0].launch(&[], &flags)?.start(), sites[1].launch(&[], &flags)?.start())?;
    join(&[&here, &there]).await?;

    let owner = |node: &Node| sinew_client::Client::builder().realm("plant").server(node.url("unix")).connect();
    let provider = owner(&there).await?;
    let _serving = provider.serve("echo").handler(|request| async move { Ok::<_, AppError>(request.body) }).await?;
    here.knows("echo", 1).await?;

    assert_eq!(owner(&here).await?.call("echo", "hi").await?.body, "hi");
    assert_eq!(here.peer(there.id()).await?.context("the other node")?.path, "unix");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn one_node_can_keep_its_links_on_the_network() -> Result<()> {
    let sites = Site::loopback(3);
    let advertise = format!("mesh.advertise=quic://{}:4400", sites[2].address);
    let willing = sites[0].launch(&sites, ON)?.start().await?;
    let turned_off = sites[1].launch(&sites, &["--set", "mesh.unix_links=false"])?.start().await?;
    let advertising = sites[2].launch(&sites, &[ON, &["--set", &advertise]].concat())?.start().await?;
    join(&[&willing, &turned_off, &advertising]).await?;

    assert_eq!(sockets()?.len(), 1);
    assert_ne!(path_of_messages(&turned_off, &willing).await?, "unix");
    assert_ne!(path_of_messages(&willing, &advertising).await?, "unix");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_socket_serves_only_members() -> Result<()> {
    let cluster = Cluster::start(1, ON).await?;
    let node = cluster.nodes[0].id().parse()?;
    let socket = sockets()?.pop().context("a socket")?;
    let dialer = Dialer::new(Identity::generate(), LinkConfig::default());

    for (role, name, reason) in [
        (Role::Client, "", "only links between nodes"),
        (Role::Channel, "uplink", "not a member"),
        (Role::Node, "", "not a member"),
    ] {
        let mut stranger = Stranger::over(dialer.dial_local_node(&socket, node).await?);
        stranger
            .control(&Control::Hello(Hello {
                role,
                name: name.to_owned(),
                features: sinew_wire::Features::OURS,
                ..hello()
            }))
            .await?;
        let refusal = stranger.goodbye().await?;
        ensure!(matches!(&refusal, Refusal::Denied(text) if text.contains(reason)), "{role:?}: {refusal}");
    }

    // On the clients' socket, this channel has the rights of the node's owner.
    let opened = AccessClient::open(dialer.dial_local_node(&socket, node).await?, "default").await;
    let error = opened.err().context("a refusal")?;
    ensure!(error.to_string().contains("only links between nodes"), "{error}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_between_two_sockets_cannot_pass_for_either_node() -> Result<()> {
    let sites = Site::loopback(2);
    let here = sites[0].launch(&sites, ON)?.start().await?;
    let there = sites[1].launch(&sites, ON)?.start().await?;
    join(&[&here, &there]).await?;
    let (relayed, mut attempts) = mpsc::channel(1);
    let mut relays = JoinSet::new();

    for socket in sockets()? {
        let moved = socket.with_extension("moved");
        fs::rename(&socket, &moved)?;
        relays.spawn(relay(UnixListener::bind(&socket)?, moved, relayed.clone()));
    }

    assert_ne!(path_of_messages(&here, &there).await?, "unix");
    soon("a relayed handshake", attempts.recv()).await?.context("the relays have ended")
}

async fn relay(listener: UnixListener, target: PathBuf, relayed: mpsc::Sender<()>) -> Result<()> {
    loop {
        let (mut near, _) = listener.accept().await?;
        let mut far = UnixStream::connect(&target).await?;
        let _has_one = relayed.try_send(());
        let _broken = tokio::io::copy_bidirectional(&mut near, &mut far).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_node_ends_its_calls_and_the_next_node_removes_its_socket() -> Result<()> {
    let mut cluster = Cluster::joined(2, ON).await?;
    let there = cluster.nodes.pop().context("a node")?;
    let here = &cluster.nodes[0];
    let (begun, mut executing) = mpsc::channel(1);
    let provider = sinew_client::connect(there.url("unix")).await?;
    let handler = move |_| {
        let _has_one = begun.try_send(());
        std::future::pending::<Result<Bytes, AppError>>()
    };
    let _serving = provider.serve("endless").handler(handler).await?;
    here.knows("endless", 1).await?;

    let caller = sinew_client::connect(here.url("unix")).await?;
    let calling = tokio::spawn(async move { caller.call("endless", "").await });
    soon("the call", executing.recv()).await?;
    assert_eq!(here.peer(there.id()).await?.context("the other node")?.path, "unix");

    let launch = there.kill().await?;
    let error = calling.await?.err().context("no answer")?;
    ensure!(matches!(error, CallError::Unknown(_)), "{error}");
    // That counts the calls which have waited for the membership's verdict.
    ensure!(here.metric(r#"sinew_mesh_total{count="calls_abandoned"}"#).await? == 0.0);

    // Only an old socket counts as abandoned.
    let before = sockets()?;
    let long_ago = Timespec { tv_sec: 1, tv_nsec: 0 };
    for socket in &before {
        utimensat(CWD, socket, &Timestamps { last_access: long_ago, last_modification: long_ago }, AtFlags::empty())?;
    }

    let there = launch.start().await?;
    join(&[here, &there]).await?;
    assert_eq!(path_of_messages(here, &there).await?, "unix");
    assert_eq!((before.len(), before.iter().filter(|socket| socket.exists()).count()), (2, 1));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_link_to_a_frozen_node_is_dropped_and_opened_again() -> Result<()> {
    let cluster = Cluster::joined(2, ON).await?;
    let (here, there) = (&cluster.nodes[0], &cluster.nodes[1]);
    let listener = sinew_tests::Listener::start(there, "ticks", &[]).await?;
    let _chatter = sinew_tests::chatter(here, "ticks", 100)?;
    listener.hears_more("ticks").await?;
    assert_eq!(here.peer(there.id()).await?.context("the other node")?.path, "unix");

    signal(there.pid(), Signal::STOP)?;
    here.metric_becomes(r#"sinew_mesh_total{count="silent"}"#, |links| links >= 1.0).await?;
    signal(there.pid(), Signal::CONT)?;

    here.sees("a new link", |peers| peers.iter().any(|peer| !peer.path.starts_with("none"))).await?;
    listener.hears_more("ticks").await
}
