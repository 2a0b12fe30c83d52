//! A whole node from the outside: start, health, refusals, shutdown.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use crate::common::{SOON, page, start};
use serde_json::Value;
use sinew_node::{Address, MESH_PORT, Mesh, Node, Settings, StartError, StorageError};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::time::{sleep, timeout};

/// Free ports everywhere, so that tests don't meet.
fn config(dir: Option<&Path>) -> Settings {
    let mut listen: Vec<Address> =
        ["quic://127.0.0.1:0", "tls://127.0.0.1:0"].iter().map(|text| text.parse().expect("is an address")).collect();
    listen.extend(dir.map(|dir| Address::Unix(dir.join("sinew.sock"))));
    Settings {
        listen: Some(listen),
        data_dir: dir.map(Path::to_owned),
        admin: Some(SocketAddr::from(([127, 0, 0, 1], 0))),
        mesh: Mesh { listen: Some(vec!["/ip4/127.0.0.1/udp/0/quic-v1".to_owned()]), ..Mesh::default() },
        ..Settings::default()
    }
}

async fn get(node: &Node, path: &str) -> (u16, Value) {
    let (status, body) = page(node, path).await;
    (status, serde_json::from_str(&body).unwrap_or(Value::Null))
}

#[tokio::test]
async fn a_started_node_is_ready_and_shows_itself() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = start(config(Some(dir.path()))).await;
    let (status, body) = get(&node, "/readyz").await;
    assert_eq!(status, 200, "{body}");
    assert_eq!(body["open"], false);
    let passing: Vec<_> = body["passing"].as_array().expect("a list").iter().filter_map(Value::as_str).collect();
    let listeners = passing.iter().filter(|name| name.starts_with("listener ")).count();
    assert_eq!(listeners, 3, "{body}");
    for wanted in ["serving", "runtime", "delivery workers", "overlay", "queue memory_bytes", "data directory", "clock"]
    {
        assert!(passing.contains(&wanted), "{wanted} in {body}");
    }
    assert_eq!(get(&node, "/livez").await.0, 200);

    let (_, body) = get(&node, "/api/v1/node").await;
    assert_eq!(body["node"], node.peer_id().to_string());
    assert_eq!(body["name"], node.name());
    let info = format!(r#"sinew_node_info{{name="{}",node="{}",realm="default"}} 1"#, node.name(), node.peer_id());
    assert!(page(&node, "/metrics").await.1.contains(&info), "{info}");
    assert_eq!(get(&node, "/api/v1/history").await.1["missing"], Value::Array(Vec::new()));
    assert_eq!(body["client"].as_array().map(Vec::len), Some(3));
    assert!(node.client_addresses().iter().all(|address| !address.to_string().ends_with(":0")));
    assert_eq!(get(&node, "/api/v1/clients").await.1, Value::Array(Vec::new()));
    assert_eq!(get(&node, "/api/v1/topics").await.1, Value::Array(Vec::new()));
    timeout(SOON, node.shutdown()).await.expect("an idle node stops at once");
}

#[tokio::test]
async fn draining_turns_readiness_red_and_leaves_the_admin_server() {
    let node = start(config(None)).await;
    assert_eq!(node.drain().await.cut, 0);
    let (status, body) = get(&node, "/readyz").await;
    assert_eq!(status, 503);
    let failing = body["failing"].as_array().expect("a list");
    assert!(failing.iter().any(|row| row["check"] == "serving" && row["reason"] == "draining"), "{body}");
    assert_eq!(get(&node, "/livez").await.0, 200);
    let admin = node.admin_address().expect("there is an admin server");
    node.shutdown().await;
    assert!(TcpStream::connect(admin).await.is_err());
}

#[cfg(unix)]
#[tokio::test]
async fn the_identity_stays_and_the_directory_is_private() {
    use std::os::unix::fs::PermissionsExt;

    let parent = tempfile::tempdir().expect("a directory");
    let dir = parent.path().join("state").join("sinew");
    let first = start(config(Some(&dir))).await;
    let mode = std::fs::metadata(&dir).expect("was made").permissions().mode();
    assert_eq!(mode & 0o777, 0o700);
    let peer = first.peer_id();
    first.shutdown().await;
    let second = start(config(Some(&dir))).await;
    assert_eq!(second.peer_id(), peer);
    let nowhere = start(config(None)).await;
    assert_ne!(nowhere.peer_id(), peer);
}

#[cfg(unix)]
#[tokio::test]
async fn two_nodes_do_not_share_a_data_directory() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = start(config(Some(dir.path()))).await;
    let error = Node::start_with(config(Some(dir.path()))).await.expect_err("it is taken");
    assert!(matches!(error, StartError::Storage(StorageError::InUse { .. })), "{error}");
    node.shutdown().await;
    start(config(Some(dir.path()))).await;
}

#[tokio::test]
async fn taken_ports_are_named() {
    let other = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let address = other.local_addr().expect("it has an address");

    let admin = Settings { admin: Some(address), ..config(None) };
    let text = Node::start_with(admin).await.expect_err("the port is taken").to_string();
    assert_eq!(text, format!("can't listen on {address} for the admin server: it is in use by another process"));

    let tls = format!("tls://{address}").parse().expect("is an address");
    let text =
        Node::start_with(Settings { listen: Some(vec![tls]), ..config(None) }).await.expect_err("is taken").to_string();
    assert_eq!(text, format!("can't listen for clients: tls://{address} is in use by another process"));
}

/// Who prints an error with its sources reads each word once.
#[tokio::test]
async fn the_cause_of_a_failed_start_is_in_its_text_and_no_source() {
    let other = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let address = other.local_addr().expect("it has an address");
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("file");
    std::fs::write(&file, "no key").expect("is written");
    let tls = format!("tls://{address}").parse().expect("is an address");
    let mesh = Mesh { listen: Some(vec![format!("/ip4/127.0.0.1/tcp/{}", address.port())]), ..Mesh::default() };
    let configs = [
        (Settings { admin: Some(address), ..config(None) }, "in use"),
        (Settings { listen: Some(vec![tls]), ..config(None) }, "in use"),
        (Settings { mesh, ..config(None) }, "in use"),
        (Settings { data_dir: Some(file.clone()), ..config(None) }, "file"),
        (Settings { identity: Some(file), ..config(None) }, "file"),
    ];
    for (config, words) in configs {
        let error = Node::start_with(config).await.expect_err("can't start");
        assert!(error.to_string().contains(words), "{error}");
        assert!(std::error::Error::source(&error).is_none(), "{error:?}");
    }
}

#[tokio::test]
async fn other_hosts_are_refused_before_anything_is_bound() {
    let listen = Some(vec!["tls://0.0.0.0:0".parse().expect("is an address")]);
    let closed = Settings { listen: listen.clone(), ..config(None) };
    let text = Node::start_with(closed).await.expect_err("is refused").to_string();
    assert!(text.contains("--open"), "{text}");
    let node = start(Settings { listen, open: true, ..config(None) }).await;
    assert_eq!(get(&node, "/readyz").await.1["open"], true);
}

#[tokio::test]
async fn a_dropped_node_frees_its_ports() {
    let node = start(config(None)).await;
    let admin = node.admin_address().expect("there is an admin server");
    let tls = node.client_addresses().iter().find(|address| matches!(address, Address::Tls { .. })).cloned();
    drop(node);
    let listen = Some(vec![tls.expect("it listens for TLS")]);
    timeout(SOON, async {
        let again = || Settings { listen: listen.clone(), admin: Some(admin), ..config(None) };
        while Node::start_with(again()).await.is_err() {
            tokio::task::yield_now().await;
        }
    })
    .await
    .expect("the ports come free");
}

/// Holds the port on which nodes find each other, or somebody else does: it is taken either way.
async fn take_mesh_port() -> impl Sized {
    let address = ("127.0.0.1", MESH_PORT);
    (TcpListener::bind(address).await, UdpSocket::bind(address).await)
}

#[tokio::test]
async fn a_node_for_its_program_alone_opens_no_port() {
    let _taken = take_mesh_port().await;
    let (one, other) = (start(Settings::embedded("one")).await, start(Settings::embedded("other")).await);
    for (node, address) in [(&one, "memory://one"), (&other, "memory://other")] {
        assert_eq!(node.client_addresses(), [address.parse().expect("is an address")]);
        assert!(node.mesh_addresses().is_empty() && node.admin_address().is_none());
    }
}

#[tokio::test]
async fn a_node_in_a_program_that_is_told_of_another_one_meets_it() {
    let _taken = take_mesh_port().await;
    let listen = Some(vec!["/ip4/127.0.0.1/tcp/0".to_owned()]);
    let first = Settings { mesh: Mesh { listen, ..Mesh::default() }, ..Settings::embedded("first") };
    let first = start(first).await;
    let bootstrap = first.mesh_addresses();
    let second = start(Settings { mesh: Mesh { bootstrap, ..Mesh::default() }, ..Settings::embedded("second") }).await;
    timeout(SOON, async {
        while first.peers().is_empty() || second.peers().is_empty() {
            sleep(Duration::from_millis(10)).await;
        }
    })
    .await
    .expect("they meet");
}
