//! `sinew doctor`: checks from a node's host that it is reachable and has the resources it needs, and suggests fixes.
//!
//! Clock skew is not checked, because nodes don't report their time.

mod health;
mod host;
mod peer;
mod ports;
mod probe;
mod realm;
mod report;
mod store;

use std::net::{IpAddr, UdpSocket};
use std::time::Duration;

use clap::ArgMatches;
use futures::future::join_all;
use sinew_client::defaults::contexts::Token;
use sinew_link::LinkConfig;
use sinew_node::{Address, ListenAddress, Settings};
use sinew_observe::api::{self, Peer, Report};
use tokio::net::UnixStream;

use self::probe::{from_here, of_multiaddress, probe};
use self::report::{Line, Verdict};
use super::admin::embedded::Embedded;
use super::admin::{self, Admin};
use super::{config, healthcheck};
use crate::cli::{AdminFlags, Common, Doctor};
use crate::exit::{Code, code_of, words};
use crate::human::node_name;
use crate::output::Output;

/// Most members whose listeners are probed.
const MAX_PEERS: usize = 32;

pub(crate) async fn run(
    doctor: Doctor,
    mut common: Common,
    matches: &ArgMatches,
    output: Output,
) -> anyhow::Result<Code> {
    let config = config::load_and_warn(&doctor.node, matches, output)?.settings();
    // The default must not override the realm of an identity file.
    if doctor.saved.is_none() && config.realm != Settings::default().realm {
        common.realm = Some(config.realm.clone());
    }
    let lines = examine(&doctor, &config, &common).await;
    for line in &lines {
        output.result(line, line)?;
    }
    let failed = lines.iter().filter(|line| line.verdict == Verdict::Failed).count();
    if failed > 0 {
        output.say(format_args!("{failed} of {} failed", lines.len()));
        return Ok(Code::Failure);
    }
    Ok(Code::Ok)
}

async fn examine(doctor: &Doctor, config: &Settings, common: &Common) -> Vec<Line> {
    let limit = common.timeout();
    // With --server and no --admin, ask that node for its admin address.
    let named = doctor.saved.is_some() || (doctor.node.admin.is_none() && !common.named_servers().is_empty());
    let mut lines = Vec::new();
    let admin = if named {
        let flags = doctor.saved.clone().unwrap_or_else(|| AdminFlags { admin: None, admin_token: token(doctor) });
        Admin::find(flags, common).await.map(Some)
    } else if let Some(embedded) = embedded(doctor, config, common).await {
        Ok(Some(embedded))
    } else {
        Ok(config.admin.map(|address| Admin { address: from_here(address).to_string(), token: token(doctor) }))
    };
    let admin_socket = admin.iter().flatten().find_map(Admin::socket).map(|path| Address::Unix(path.to_owned()));
    let node = match admin {
        Ok(Some(admin)) => {
            let node = ask(&admin, limit, &mut lines).await;
            if node.is_some() {
                lines.extend(health::lines(&admin, limit).await);
            }
            node
        }
        Ok(None) => {
            lines.push(Line::unknown("node", "its admin server is switched off: it can't be asked"));
            None
        }
        Err(error) => {
            lines.push(unanswered(&error));
            None
        }
    };
    let mut clients: Vec<Address> = match &node {
        Some(node) => node.status.client.iter().filter_map(|text| text.parse().ok()).collect(),
        None if named => common.servers(),
        None => config.listeners(),
    };
    // Only the program that embeds the node can reach such a listener.
    let is_embedded = clients.extract_if(.., |address| matches!(address, Address::Memory(_))).count() > 0;
    let mesh = match &node {
        Some(node) => node.mesh.addresses.clone(),
        None if named => Vec::new(),
        None => config.mesh.listeners(),
    };
    lines.extend(join_all(clients.iter().map(|address| listener("listener", address, limit))).await);
    if !named {
        let protocols = match &node {
            Some(node) => node.status.protocols.iter().filter_map(|text| text.parse().ok()).collect(),
            None => config.protocol_listeners.clone(),
        };
        lines.extend(join_all(protocols.iter().map(|address| protocol_listener(address, limit))).await);
    }
    let mesh: Vec<_> = mesh.iter().filter_map(|text| of_multiaddress(text)).collect();
    lines.extend(join_all(mesh.iter().map(|address| mesh_listener(address, !named && node.is_some(), limit))).await);
    if let Some(node) = &node {
        let own = &node.mesh;
        lines.extend(ports::line(
            &clients,
            &mesh,
            is_embedded,
            own.nat.as_deref() == Some("private") && own.peers > Some(0),
        ));
        lines.extend(join_all(node.peers.iter().take(MAX_PEERS).map(|row| peer::line_of(row, own, limit))).await);
        lines.extend(realm::nat(own));
        lines.extend(realm::releases(own));
    }
    lines.extend(realm::discovery(config, node.as_ref().map(|node| &node.mesh)));
    lines.push(host::udp_buffers(LinkConfig::default().socket_buffer));
    let needed = host::files_needed(config.limits.max_clients, config.mesh.pool_max);
    clients.extend(admin_socket);
    lines.push(host::open_files(process(&clients).await, needed));
    lines
}

/// An embedded node of this host, unless the configuration describes a particular node, which may be down.
async fn embedded(doctor: &Doctor, config: &Settings, common: &Common) -> Option<Admin> {
    if doctor.node.admin.is_some() || doctor.node.config.is_some() || config.admin != Settings::default().admin {
        return None;
    }
    Embedded::choose(Embedded::by_default(common).await, common)
}

/// The responses of the node's admin server.
struct Node {
    status: api::Node,
    mesh: api::Mesh,
    peers: Vec<Peer>,
}

/// Queries the admin server and adds a line about the node's readiness.
async fn ask(admin: &Admin, limit: Duration, lines: &mut Vec<Line>) -> Option<Node> {
    let here = &admin.address;
    let asked = async {
        let ready = admin::get::<Report>(admin, "/readyz", limit).await?;
        let mut status = admin::node(admin, limit).await?;
        // A node without a mesh has no peers.
        let mesh = status.mesh.take().unwrap_or_else(|| api::Mesh { peers: Some(0), ..api::Mesh::default() });
        let peers = admin::view(admin, "/api/v1/peers", limit).await?;
        anyhow::Ok((ready, Node { status, mesh, peers }))
    };
    match asked.await {
        Ok(((200, report), node)) => {
            lines.push(Line::passed(
                "node",
                format!("{here} says that it is ready (node {})", node_name(&node.status.id)),
            ));
            lines.extend(realm::invite(&report.facts));
            lines.extend(store::line(&report.facts));
            Some(node)
        }
        Ok(((_, report), node)) => {
            let failing = healthcheck::failing(&report);
            lines.push(Line::failed(
                "node",
                format!("{here} is not ready: {failing} (node {})", node_name(&node.status.id)),
                "the lines below say more; /readyz says since when, and the log why",
            ));
            lines.extend(realm::invite(&report.facts));
            Some(node)
        }
        Err(error) => {
            lines.push(unanswered(&error));
            None
        }
    }
}

fn unanswered(error: &anyhow::Error) -> Line {
    let (what, mend) = match code_of(error) {
        Code::Denied => ("access denied", "run this with the configuration and as the user of the node"),
        _ if words(error).contains("certificate") => {
            ("no secure connection", "mend the certificate as the error says, or name the admin server with --admin")
        }
        _ => ("no node answers", "start it with `sinew up`, or name its admin server with --admin"),
    };
    Line::failed("node", format!("{what}: {error:#}"), mend)
}

/// The token that the user has given. One from the node's files could go to another program that has taken its port.
fn token(doctor: &Doctor) -> Option<Token> {
    let from_variable = || std::env::var("SINEW_ADMIN_TOKEN").ok().filter(|token| !token.is_empty());
    doctor.node.admin_token.clone().or_else(|| from_variable().map(Token::from))
}

async fn listener(check: &'static str, address: &Address, limit: Duration) -> Line {
    if matches!(address, Address::Quic { port: 0, .. } | Address::Tls { port: 0, .. }) {
        return Line::unknown(
            check,
            format!("{address}: the system chooses the port, and the node can't be asked for it"),
        );
    }
    // The mesh does not use TLS over TCP. `Address::Tls` only selects the TCP probe.
    let shown = match address {
        Address::Tls { host, port } if check != "listener" => format!("tcp {host} port {port}"),
        Address::Quic { host, port } if check != "listener" => format!("quic {host} port {port}"),
        _ => address.to_string(),
    };
    probed(check, &shown, address, limit).await
}

/// A listener for NATS, MQTT or HTTP.
async fn protocol_listener(address: &ListenAddress, limit: Duration) -> Line {
    if address.port() == 0 || address.interface().is_some() {
        return Line::unknown("listener", format!("{address}: the configuration does not say where to reach it"));
    }

    let tcp = Address::Tls { host: address.host().to_owned(), port: address.port() };
    probed("listener", &address.to_string(), &tcp, limit).await
}

async fn probed(check: &'static str, shown: &str, address: &Address, limit: Duration) -> Line {
    match probe(address, limit).await {
        Ok(took) => Line::passed(check, format!("{shown} answered within {:.1} ms", took.as_secs_f64() * 1e3)),
        Err(error) => Line::failed(
            check,
            format!("{shown}: {error:#}"),
            "see whether the node runs (`systemctl status sinew`), and whether a firewall of this host is in between",
        ),
    }
}

/// A node also advertises the addresses that a router maps to it, which often work only from outside.
async fn mesh_listener(address: &Address, on_its_host: bool, limit: Duration) -> Line {
    let line = listener("mesh listener", address, limit).await;
    let (Address::Quic { host, .. } | Address::Tls { host, .. }) = address else { return line };
    let is_elsewhere = || host.parse::<IpAddr>().is_ok_and(|ip| UdpSocket::bind((ip, 0)).is_err());

    if line.verdict == Verdict::Failed && on_its_host && is_elsewhere() {
        return Line::unknown(line.check, format!("{}; it is a router's address, so try it from outside", line.detail));
    }
    line
}

/// The process that listens on the node's Unix socket, if it has one on this host.
async fn process(clients: &[Address]) -> Option<u32> {
    let path = clients.iter().find_map(|address| if let Address::Unix(path) = address { Some(path) } else { None })?;
    let socket = UnixStream::connect(path).await.ok()?;
    u32::try_from(socket.peer_cred().ok()?.pid()?).ok()
}
