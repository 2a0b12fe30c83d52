//! `sinew up`: runs one node or a local mesh.

use std::io::{self, IsTerminal};
use std::pin::pin;
use std::time::Duration;

use anyhow::Context;
use clap::ArgMatches;
use futures::future::join_all;
use serde::Serialize;
use sinew_node::{LogFormat, Mesh, Node, Settings, StartError};
use tokio::runtime::Builder;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::admin::DEFAULT_ADDRESS;
use super::local::mark_daemon;
use super::signals::{Signals, ignore_hangup};
use super::{config, hints};
use crate::cli::{Common, Up};
use crate::exit::Code;
use crate::last_error::InJsonLog;
use crate::logging;
use crate::output::Output;
use crate::runtime::raise_file_limit;
use crate::supervisor;

/// How long `--nodes` waits for its nodes to find each other before reporting them ready anyway.
const JOIN_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the process waits for pending disk writes at exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(1);

/// Interval between checks that the nodes have found each other.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

pub(crate) fn run(up: &Up, common: &Common, matches: &ArgMatches, output: Output) -> anyhow::Result<Code> {
    let loaded = config::load(&up.node, matches)?;
    let config = loaded.settings();
    let log = logging::node(common, &config.log, up.nodes)?;
    loaded.warnings().iter().for_each(|warning| warn!("{warning}"));
    raise_file_limit();
    let runtime = Builder::new_multi_thread().enable_all().thread_name("sinew").build();
    let runtime = runtime.context("can't start the runtime")?;
    let ended = runtime.block_on(async {
        let mut signals = Signals::listen().context("can't listen to signals")?;
        // On a terminal the signal means that its window was closed.
        if !config.protocol_listeners.is_empty() && !io::stderr().is_terminal() {
            ignore_hangup().context("can't listen to signals")?;
        }
        tokio::spawn(log.suppressed.clone().keep_reporting());
        run_all(&config, up.nodes, &mut signals, output).await
    });
    // A hung disk or DNS lookup must not prevent the exit.
    runtime.shutdown_timeout(EXIT_TIMEOUT);
    if config.log.format == LogFormat::Json { ended.context(InJsonLog) } else { ended }
}

/// Runs the nodes until a signal arrives or all are drained.
async fn run_all(config: &Settings, count: u16, signals: &mut Signals, output: Output) -> anyhow::Result<Code> {
    let mut nodes = Vec::new();
    let started = tokio::select! {
        started = start(config, count, &mut nodes, output) => {
            started?;
            true
        }
        () = signals.next() => false,
    };
    if started {
        let addresses = nodes.iter().flat_map(Node::client_addresses).map(ToString::to_string).collect::<Vec<_>>();
        supervisor::ready(&format!("serves clients on {}", addresses.join(" ")));
        tokio::spawn(supervisor::ping_watchdog(nodes.iter().map(Node::liveness).collect()));
    }
    let nodes_without_list = nodes.iter().any(|node| node.access_state() == "none");
    let leave = watch::Sender::new(!started);
    let end = |node| run_until(node, leave.subscribe(), count == 1);
    let mut running = pin!(join_all(nodes.into_iter().map(end)));
    if started {
        if config.open && nodes_without_list {
            warn!(realm = config.realm, "open: admits anyone who names the realm");
        }
        tokio::select! {
            // Every node was drained through its admin server.
            _ = &mut running => return Ok(Code::Ok),
            () = signals.next() => leave.send_replace(true),
        };
    }
    supervisor::stopping();
    tokio::select! {
        _ = running => Ok(Code::Ok),
        () = signals.next() => {
            warn!("second signal: leaving at once");
            Ok(Code::Failure)
        }
    }
}

/// Runs a node until the process stops or the node is asked to drain.
async fn run_until(node: Node, mut leave: watch::Receiver<bool>, is_only: bool) {
    tokio::select! {
        _ = leave.wait_for(|leave| *leave) => {}
        () = node.drain_requested() => {
            info!(node = %node.peer_id(), name = node.name(), "asked to drain");
            if is_only {
                supervisor::stopping();
            }
        }
    }
    node.close_before_exit().await;
}

/// Starts the nodes, waits until they know each other, and prints a ready line for each.
async fn start(config: &Settings, count: u16, nodes: &mut Vec<Node>, output: Output) -> anyhow::Result<()> {
    // Validate every configuration before starting any node.
    let configs: Vec<Settings> =
        if count == 1 { vec![config.clone()] } else { (0..count).map(|n| config.nth(n)).collect::<Result<_, _>>()? };
    for mut config in configs {
        if let Some(first) = nodes.first() {
            config.mesh.bootstrap.extend(first.mesh_addresses());
        }
        nodes.push(start_node(config).await.map_err(hints::of_start)?);
    }
    if nodes.iter().filter_map(Node::admin_address).any(|at| DEFAULT_ADDRESS.ends_with(&format!(":{}", at.port()))) {
        mark_daemon();
    }
    if timeout(JOIN_TIMEOUT, met(nodes)).await.is_err() {
        warn!("not all nodes have found each other yet");
    }
    for node in nodes.iter() {
        let ready = Ready::of(node, config.open);
        // The node keeps running if stdout is closed.
        let _ = output.result(&ready, ready.line(io::stdout().is_terminal()));
    }

    if let Some(first) = nodes.first().filter(|_| io::stdout().is_terminal() && !output.is_json()) {
        next_steps(first, config, count).iter().for_each(|line| output.hint(line));
    }
    Ok(())
}

/// A program with an embedded node may hold the default mesh port. The node then joins it from another port.
async fn start_node(mut config: Settings) -> Result<Node, StartError> {
    let default = Mesh::default().listeners();
    match Node::start_with(config.clone()).await {
        Err(StartError::Mesh(error)) if config.mesh_listeners() == default && !config.meet => {
            info!(%error, "cannot take the default mesh port: joining the program that has it");
            config.meet = true;
            if !config.has_invite() {
                config.mesh.listen = Some(default);
            }
            Node::start_with(config).await
        }
        started => started,
    }
}

/// What a person at a terminal needs next.
fn next_steps(first: &Node, config: &Settings, count: u16) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some(url) = first.protocol_addresses().iter().map(ToString::to_string).find(|url| url.starts_with("http")) {
        lines.push(format!("  console  {}", url.replace("//0.0.0.0:", "//127.0.0.1:").replace("[::]", "[::1]")));
    }

    lines.push(match &config.data_dir {
        Some(dir) if count == 1 => format!("  data     {}", dir.display()),
        Some(dir) => {
            format!("  data     {} (separate from the data of a plain `sinew up`)", dir.join("node-*").display())
        }
        None => "  data     none is kept".to_owned(),
    });

    let named = first.client_addresses().first().filter(|_| config.listen.is_some());
    let server = named.map(|address| format!(" -s {address}")).unwrap_or_default();
    lines.push(format!("  try      sinew sub 'demo.>'{server}"));
    lines.push(format!("           sinew pub demo.a hello{server}"));
    lines.push("  stop     Ctrl-C".to_owned());
    lines
}

/// Returns when each of the nodes knows all others.
async fn met(nodes: &[Node]) {
    let waits = |node: &Node| !node.mesh_addresses().is_empty() && node.peers().len() + 1 < nodes.len();
    while nodes.iter().any(waits) {
        sleep(POLL_INTERVAL).await;
    }
}

/// The line printed once clients can connect.
#[derive(Debug, Serialize)]
struct Ready {
    event: &'static str,
    node: String,
    name: String,
    client: Vec<String>,
    mesh: Vec<String>,
    admin: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    protocols: Vec<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    open: bool,
    /// `waiting`, `open` or `enforced`, if the node has joined a realm with an access list.
    #[serde(skip_serializing_if = "Option::is_none")]
    access: Option<&'static str>,
}

impl Ready {
    fn of(node: &Node, open: bool) -> Self {
        let access = Some(node.access_state()).filter(|state| *state != "none");
        Self {
            event: "ready",
            node: node.peer_id().to_string(),
            name: node.name().to_owned(),
            client: node.client_addresses().iter().map(ToString::to_string).collect(),
            mesh: node.mesh_addresses(),
            protocols: node.protocol_addresses().iter().map(ToString::to_string).collect(),
            admin: node.admin_address().map(|address| format!("http://{address}")),
            open: access.map_or(open, |state| state == "open"),
            access,
        }
    }

    /// The short form is for terminals: the name in place of the id, one client address and no mesh addresses.
    fn line(&self, short: bool) -> String {
        let client = if short { self.client.first().cloned().unwrap_or_default() } else { self.client.join(" ") };
        let node = if short { &self.name } else { &self.node };
        let mut words = format!("ready: node {node} serves clients on {client}");
        if !short && !self.mesh.is_empty() {
            words.push_str(&format!(", nodes on {}", self.mesh.join(" ")));
        }
        if !self.protocols.is_empty() {
            words.push_str(&format!(", other protocols on {}", self.protocols.join(" ")));
        }
        if let Some(admin) = &self.admin {
            words.push_str(&format!(", admin on {admin}"));
        }
        if self.access == Some("waiting") {
            words.push_str(", once it has the access list (on the operator's machine: sinew realm)");
        }
        if self.open {
            words.push_str(", open to anyone who names the realm");
        }
        words
    }
}
