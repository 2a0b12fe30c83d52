//! Reaches the hosts of the invite and the known nodes that are not members, at their client listeners.
//!
//! An invite names client listeners. A node shows its certificate there, receives the list and the other node's overlay
//! addresses, and then connects.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use futures::stream::{self, StreamExt};
use hashbrown::HashSet;
use sinew_access::report::AccessError;
use sinew_link::{Address, AddressError, Dialer, Link};
use sinew_overlay::Overlay;
use sinew_wire::PeerId;
use tokio::time::{sleep, timeout};
use tracing::debug;

use crate::invitation::{Invitation, InviteHosts, Joining, printable};
use crate::mesh_port::MeshPort;
use crate::targets::{DIAL_TIMEOUT, PER_ROUND, Target, Targets};

/// A starting node admits clients once this many nodes have answered.
pub const ENOUGH_ANSWERS: usize = 3;

/// About this many members contact an absent node in each round.
const LOOKING: usize = 4;

/// The pause between rounds for a node without a list or without members, and for any other.
const SHORT_PAUSE: Duration = Duration::from_millis(500);
const LONG_PAUSE: Duration = Duration::from_secs(5);

/// The addresses for `HOST`, `HOST:PORT` or a URL, as an invite has them. Without a scheme these are QUIC and TLS.
pub fn invite_addresses(text: &str) -> Result<Vec<Address>, AddressError> {
    if text.contains("://") {
        return Ok(vec![text.parse()?]);
    }
    let without_interface = text.split_once('%').map_or(text, |(ip, _)| ip);
    let host =
        if without_interface.parse::<std::net::Ipv6Addr>().is_ok() { format!("[{text}]") } else { text.to_owned() };
    ["quic", "tls"].iter().map(|scheme| format!("{scheme}://{host}").parse()).collect()
}

/// What came of contacting a target.
enum Outcome {
    /// Why each address has failed.
    Silent(String),
    Ourselves,
    Answered {
        node: PeerId,
        address: Address,
        joined: Result<(), AccessError>,
    },
}

/// The access list of the joining node, and its side of the access channel.
pub trait Applicant: Send + Sync {
    /// An open access channel.
    type Channel: Send;

    /// The hosts of the current invite.
    fn hosts(&self) -> Vec<String>;

    /// Whether the node has an access list.
    fn has_list(&self) -> bool;

    /// Whether that list admits another node.
    fn is_listed(&self, node: PeerId) -> bool;

    /// The live members that enforce a list.
    fn members(&self) -> Vec<PeerId>;

    /// Whether there are such members.
    fn has_members(&self) -> bool;

    /// Those of the known nodes that are needed, and that the overlay may fail to find.
    fn absent(&self, is_needed: impl Fn(&PeerId) -> bool) -> Vec<Target>;

    /// Opens the access channel on a new link.
    fn open(&self, link: Link) -> impl Future<Output = Result<Self::Channel, AccessError>> + Send;

    /// Exchanges certificates and lists with the node that has answered `at` an address, and lets the overlay connect.
    fn join(self: &Arc<Self>, channel: Self::Channel, at: &str)
    -> impl Future<Output = Result<(), AccessError>> + Send;
}

/// The task that contacts the other nodes.
#[derive(Debug)]
pub struct Contacts<A> {
    /// The node that wants to join.
    pub applicant: Arc<A>,
    /// Gets the results.
    pub invitation: Arc<Invitation>,
    /// Dials with the node's identity.
    pub dialer: Dialer,
    /// `None` on a node without a mesh.
    pub overlay: Option<Overlay>,
    /// Hosts to contact in addition to those in the invite.
    pub further_hosts: Vec<String>,
    /// Whether the overlay looks for other nodes by itself.
    pub overlay_searches: bool,
}

impl<A: Applicant> Contacts<A> {
    /// Contacts the targets in rounds. Never returns.
    pub async fn run(self) {
        let mut targets = Targets::default();
        let hosts = self.applicant.hosts();
        *self.invitation.hosts.lock() =
            InviteHosts { count: hosts.len(), silent: hosts.clone(), ..InviteHosts::default() };
        self.invitation.joining.lock().hosts = hosts;
        self.invitation.signal();

        loop {
            let refused = self.round(&mut targets).await;
            sleep(if self.is_waiting() && !refused { SHORT_PAUSE } else { LONG_PAUSE }).await;
        }
    }

    fn is_waiting(&self) -> bool {
        !self.applicant.has_list() || (self.overlay.is_some() && !self.applicant.has_members())
    }

    /// Contacts the targets that are due. Returns whether one of them has refused this node.
    async fn round(&self, targets: &mut Targets) -> bool {
        let joining = &self.invitation.joining;
        let contacts = stream::iter(self.due(targets).await).map(|target| self.contact(target));
        let mut contacts = contacts.buffer_unordered(PER_ROUND);
        let mut answers = 0;
        let mut refused = false;

        while let Some((target, outcome)) = contacts.next().await {
            let is_refusal = matches!(outcome, Outcome::Answered { joined: Err(AccessError::Denied(_)), .. });
            let (node, problem) = match outcome {
                Outcome::Silent(problem) => (None, Some(problem)),
                Outcome::Ourselves => (Some(self.dialer.peer_id()), None),
                Outcome::Answered { node, address, joined: Ok(()) } => {
                    answers += 1;
                    let mut joining = joining.lock();
                    joining.answering = Some(address.to_string());
                    joining.tried = self.overlay.iter().flat_map(|overlay| overlay.tried(node)).collect();
                    (Some(node), None)
                }
                Outcome::Answered { node, address, joined: Err(error) } => {
                    if is_refusal {
                        self.invitation.note_refusal(&address.to_string(), &error.to_string());
                    }
                    (Some(node), Some(format!("{address}: {error}")))
                }
            };

            let problem = problem.as_deref().map(printable);
            targets.record(&target, node, problem.clone());
            if let Some(problem) = problem {
                debug!(target: crate::LOG_TARGET, problem, "no contact with another node");

                // The host that fails last need not be the one that this node could reach.
                let all = if target.key.is_some() { problem } else { targets.problems().join("; ") };
                *self.invitation.failure.lock() = Some(all);
            }
            refused |= is_refusal;
            self.note_hosts(targets);

            if answers >= ENOUGH_ANSWERS {
                self.invitation.started.cancel();
            }
        }

        // Without a list the node would refuse even its own program, while the overlay may be about to get one.
        if self.applicant.has_list() || !self.overlay_searches || refused {
            self.invitation.started.cancel();
        }

        if self.applicant.has_members() {
            *joining.lock() = Joining::default();
        } else if answers == 0 {
            // A host of the invite may be all there is of its realm.
            let is_host = self.invitation.hosts.lock().includes_own;
            let mut joining = joining.lock();
            joining.answering = None;
            joining.tried = if is_host { Vec::new() } else { targets.problems() };
        }
        self.invitation.signal();
        refused
    }

    fn note_hosts(&self, targets: &Targets) {
        let includes_own = targets.has_found(self.dialer.peer_id()) || self.is_mapped_to_invite();
        if includes_own {
            self.invitation.joining.lock().hosts.clear();
        }

        let mut hosts = self.invitation.hosts.lock();
        hosts.includes_own = includes_own;
        hosts.silent = targets.silent();
        hosts.answered = targets.answered();
        self.invitation.signal();
    }

    /// Whether others reach this node at a host of the invite. Many NATs don't let it reach itself there.
    fn is_mapped_to_invite(&self) -> bool {
        let own: Vec<_> = self.overlay.iter().flat_map(Overlay::listen_addresses).collect();
        let is_own =
            |host: &String| own.iter().any(|at| !at.contains("/p2p-circuit") && at.split('/').nth(2) == Some(host));
        self.applicant.hosts().iter().any(is_own)
    }

    /// The hosts of the invite and the known nodes whose turn it is, without those that are members.
    async fn due(&self, targets: &mut Targets) -> Vec<Target> {
        let named = self.applicant.hosts();
        let hosts = join_all(named.iter().chain(&self.further_hosts).map(|host| resolve(host))).await;
        let hosts = hosts.into_iter().flatten().map(|addresses| Target { addresses, key: None });

        let members: HashSet<_> = self.applicant.members().into_iter().collect();
        let has_list = self.applicant.has_list();
        let is_needed = |key: &PeerId| *key != self.dialer.peer_id() && !(has_list && members.contains(key));
        let absent = self.applicant.absent(is_needed);

        let now = Instant::now();
        targets.set(hosts.chain(absent), now);
        targets.round(is_needed, self.is_waiting(), now)
    }

    async fn contact(&self, target: Target) -> (Target, Outcome) {
        let mesh_port = self.overlay.as_ref().map(|overlay| MeshPort::of(overlay, &target));
        let dialled = match &mesh_port {
            Some(port) => self.dial_within_budgets(port, &target).await,
            None => target.dial(&self.dialer).await,
        };

        let outcome = match dialled {
            Ok((address, link)) => {
                let node = link.peer();
                // A WebSocket serves both planes at one address, and its other end may be a proxy.
                let url = address.to_string();
                let at = if url.starts_with("wss://") { url } else { link.remote().to_owned() };

                // On a slow link the rest takes seconds, in which this node must not pass for one that is alone.
                let _running = (node != self.dialer.peer_id()).then(|| self.invitation.begin_introduction());

                match self.applicant.open(link).await {
                    Ok(_) if node == self.dialer.peer_id() => Outcome::Ourselves,
                    Ok(client) => Outcome::Answered { node, address, joined: self.applicant.join(client, &at).await },
                    Err(error) => Outcome::Silent(format!("{address}: {error}")),
                }
            }
            Err(problem) => match mesh_port.and_then(|port| self.node_at(&port)).zip(target.addresses.first().cloned())
            {
                Some((node, address)) => Outcome::Answered { node, address, joined: Ok(()) },
                None => Outcome::Silent(problem),
            },
        };
        (target, outcome)
    }

    /// Dials a target within the node's budgets of handshakes and retries.
    async fn dial_within_budgets(&self, port: &MeshPort<'_>, target: &Target) -> Result<(Address, Link), String> {
        let (overlay, known) = (port.overlay, target.key);

        // Each member misses the same node, which must not get a handshake from all of them when it returns.
        let is_optional = || known.is_some() && self.invitation.started.is_cancelled();
        let looking = if known.is_some_and(|node| overlay.is_path_thin(node)) { 1 } else { LOOKING };
        if is_optional() && rand::random_range(0..=self.applicant.members().len()) >= looking {
            return Err("other members are looking for it".to_owned());
        }

        let dialling = async {
            // A node that is connected is about to name the members. On a slow link, a dial would only delay that.
            let is_connected = is_optional() && !overlay.peers().is_empty();
            let is_connecting = known.is_some() && overlay.handshake_budget().has_just_had_slow_answer();
            if (is_connected || is_connecting) && !self.applicant.has_members() {
                return Err("another node has answered first".to_owned());
            }

            port.dial_beside(target.dial(&self.dialer), || self.node_at(port).is_some()).await
        };
        overlay.within_budgets(known, &port.addresses, dialling).await
    }

    /// The admitted node that is connected at a mesh port.
    fn node_at(&self, port: &MeshPort<'_>) -> Option<PeerId> {
        port.node().filter(|node| self.applicant.is_listed(*node))
    }
}

/// One target per IP address, because the name of a headless service stands for several nodes.
async fn resolve(text: &str) -> Vec<Vec<Address>> {
    let addresses = invite_addresses(text).unwrap_or_default();
    let Some(Address::Quic { host, port } | Address::Tls { host, port }) =
        addresses.first().filter(|first| first.web().is_none())
    else {
        return vec![addresses];
    };
    let Ok(Ok(resolved)) = timeout(DIAL_TIMEOUT, sinew_link::resolve(host, *port)).await else {
        return vec![addresses];
    };
    let scheme = text.find("://").map_or("", |at| &text[..at + 3]);
    resolved.into_iter().filter_map(|socket| invite_addresses(&format!("{scheme}{socket}")).ok()).collect()
}
