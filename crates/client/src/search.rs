//! Chooses among a client's servers.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use sinew_link::{Address, AddressError, look_up};
use sinew_wire::{Cause, NodeAddresses};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::dial::{Connector, Established, establish};
use crate::discovery::{Discovered, is_direct};
use crate::error::messages::ConnectError;
use crate::own_host::{self, this_host};

/// The delay before the next server is dialled in parallel. It is longer than a healthy handshake, so that the order of
/// servers is respected, and shorter than the connect timeout.
const HEAD_START: Duration = Duration::from_millis(500);

/// How long a link to a node's slower address is held back, while its best address may still answer.
const SECOND_CHANCE: Duration = Duration::from_secs(1);

/// Parses a URL, or `host:port` for QUIC and then TLS. A single word is refused, because it is more often a mistake than
/// a host.
pub fn parse_server(text: &str) -> Result<Vec<Address>, AddressError> {
    match text.trim().parse() {
        Err(AddressError::NoScheme(bare)) if bare.contains(':') => {
            let addresses = ["quic", "tls"].iter().map(|scheme| format!("{scheme}://{bare}").parse());
            addresses.collect::<Result<_, AddressError>>().map_err(|_| AddressError::NoScheme(bare))
        }
        parsed => Ok(vec![parsed?]),
    }
}

/// Whether these are the two addresses that one `host:port` stands for.
pub fn is_one_port(servers: &[Address]) -> bool {
    matches!(servers, [Address::Quic { host, port }, Address::Tls { host: other, port: same }] if host == other && port == same)
}

/// Parses addresses that are separated by commas.
pub(crate) fn parse_servers(text: &str) -> Result<Vec<Address>, AddressError> {
    let servers = text.split(',').map(str::trim).filter(|one| !one.is_empty()).map(parse_server);
    Ok(servers.collect::<Result<Vec<_>, _>>()?.concat())
}

/// The servers of a client.
#[derive(Debug)]
pub(crate) struct Servers {
    /// In the order in which they are to be tried.
    list: VecDeque<Address>,
    /// All are addresses of one node, so their order never changes.
    is_one_node: bool,
    /// What the client's sessions have learned. `None` if the client must stay with the servers in `list`.
    discovered: Option<Arc<Mutex<Discovered>>>,
    /// The discovered address of the current or last connection. While there is one, all of `list` has failed.
    moved_to: Option<Address>,
    own_host: OwnHost,
}

/// What a client has to do with a node on its host that is not among its configured servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OwnHost {
    Ignored,
    Preferred,
    /// It is preferred, and is the node of the current or last connection.
    Used,
}

impl Servers {
    pub(crate) fn new(list: Vec<Address>) -> Result<Self, ConnectError> {
        if list.is_empty() {
            return Err(ConnectError::NoServer);
        }
        Ok(Self { list: list.into(), is_one_node: false, discovered: None, moved_to: None, own_host: OwnHost::Ignored })
    }

    /// The addresses of one node, best first.
    pub(crate) fn of_one_node(list: Vec<Address>) -> Result<Self, ConnectError> {
        Ok(Self { is_one_node: true, ..Self::new(list)? })
    }

    /// The servers of an identity file. If the client may use discovered servers, it prefers the node on its host.
    pub(crate) fn of_identity(list: Vec<Address>, discovers_servers: bool) -> Result<Self, ConnectError> {
        let is_configured = this_host().iter().any(|address| list.contains(address));
        let own_host = if discovers_servers && !is_configured { OwnHost::Preferred } else { OwnHost::Ignored };
        Ok(Self { own_host, ..Self::new(list)? })
    }

    /// The addresses for which the client first tries the local socket: those on loopback at which it may use either
    /// transport. A program that has named one transport gets that one.
    pub(crate) fn with_local_socket(&self) -> Vec<Address> {
        let has_both = |server: &Address| {
            let (Address::Quic { host, port } | Address::Tls { host, port }) = server else { return false };
            self.list.contains(&Address::Quic { host: host.clone(), port: *port })
                && self.list.contains(&Address::Tls { host: host.clone(), port: *port })
        };

        let configured = self.list.iter().filter(|server| server.is_loopback() && has_both(server)).cloned();
        configured.chain(this_host().into_iter().filter(|_| self.own_host != OwnHost::Ignored)).collect()
    }

    /// The number of nodes other than that of the current or last connection. The node on this host may not exist.
    pub(crate) fn others(&self) -> usize {
        if self.is_one_node { 0 } else { self.list.len() - usize::from(self.is_at_first()) }
    }

    /// Whether the current or last connection is to the first server of the list.
    fn is_at_first(&self) -> bool {
        self.moved_to.is_none() && self.own_host != OwnHost::Used
    }

    /// The lists that the client gets, if it is connected to the node on its host in place of a configured server.
    pub(crate) fn lists_of_own_host(&self) -> Option<watch::Receiver<Vec<NodeAddresses>>> {
        let discovered = self.discovered.as_ref().filter(|_| self.own_host == OwnHost::Used)?;
        Some(discovered.lock().latest.subscribe())
    }

    /// Lets the client move to the nodes that it is told about. A client of the node on this host stays there.
    pub(crate) fn allow_discovery(&mut self) {
        self.discovered = (!self.is_one_node).then(Arc::default);
    }

    /// Rotates the list so that `server` is first. Returns where the session puts the addresses that it learns, if the
    /// client can use any.
    pub(crate) fn connected(&mut self, server: &Address) -> Option<Arc<Mutex<Discovered>>> {
        let at = self.list.iter().position(|known| known == server);
        self.rotate(at.unwrap_or(0));
        if self.own_host != OwnHost::Ignored {
            self.own_host = if this_host().contains(server) { OwnHost::Used } else { OwnHost::Preferred };
        }
        self.moved_to = (at.is_none() && self.own_host != OwnHost::Used).then(|| server.clone());

        let discovered = self.discovered.as_ref()?;
        if !is_direct(server) {
            *discovered.lock() = Discovered::default();
            return None;
        }
        Some(Arc::clone(discovered))
    }

    /// The discovered addresses that are not configured. That of the current or last connection comes last.
    fn discovered(&self, connector: &Connector) -> Vec<Address> {
        let Some(discovered) = &self.discovered else { return Vec::new() };
        let pinned = &connector.trust.nodes;

        let mut addresses = discovered.lock().addresses(|node| pinned.is_empty() || pinned.contains(node));
        addresses.retain(|address| !self.list.contains(address) && self.moved_to.as_ref() != Some(address));
        addresses.extend(self.moved_to.clone());
        addresses
    }

    /// For how long only the configured servers are dialled. If they failed last time, they are probably gone for good.
    pub(crate) fn head_start(&self) -> Duration {
        if self.moved_to.is_some() { HEAD_START } else { HEAD_START * self.list.len() as u32 }
    }

    /// Turns the refusal of an expelled node into a denial if the program has only the node of its own process or host.
    /// Then it is this program or its device that was revoked, and waiting would never end.
    pub(crate) fn judge(&self, error: ConnectError) -> ConnectError {
        let is_own = |server: &Address| matches!(server, Address::Memory(_) | Address::Unix(_));
        let has_only_own = self.is_one_node || (self.list.len() == 1 && self.list.iter().all(is_own));

        match error {
            ConnectError::Refused { server, refusal }
                if has_only_own && refusal.cause() == Some(Cause::NodeExpelled) =>
            {
                let reason = "this program's node was expelled from the realm; it needs a new invite: sinew invite";
                ConnectError::Refused { server, refusal: sinew_wire::Refusal::Denied(reason.to_owned()) }
            }
            error => error,
        }
    }

    /// Dials the discovered addresses.
    pub(crate) fn search_discovered(&self, connector: &Arc<Connector>) -> Search {
        Search::new(connector, self.discovered(connector).into(), false)
    }

    /// Moves the first server to the end, unless the client was at the node on its host. Its TLS address goes with it,
    /// so that a restart of the node does not move the client from QUIC to TLS.
    pub(crate) fn lost(&mut self) {
        let places = if self.list.make_contiguous().get(..2).is_some_and(is_one_port) { 2 } else { 1 };
        self.rotate(if self.own_host == OwnHost::Used { 0 } else { places });
    }

    fn rotate(&mut self, places: usize) {
        if !self.is_one_node {
            self.list.rotate_left(places);
        }
    }

    /// Dials the configured servers, and the node on this host if the client may use it.
    pub(crate) fn search(&self, connector: &Arc<Connector>) -> Search {
        let search = self.search_configured(connector);
        if self.own_host == OwnHost::Ignored { search } else { search.with_own_host() }
    }

    /// Dials all configured servers, the direct ones before those behind a WebSocket.
    pub(crate) fn search_configured(&self, connector: &Arc<Connector>) -> Search {
        let (mut list, web): (VecDeque<_>, _) = self.list.iter().cloned().partition(|server| server.web().is_none());
        list.extend(web);
        self.search_in(connector, list)
    }

    /// `list` starts with configured servers, which all share one head start if they failed last time.
    fn search_in(&self, connector: &Arc<Connector>, list: VecDeque<Address>) -> Search {
        let together = if self.moved_to.is_some() { self.list.len() } else { 0 };
        Search { together, ..Search::new(connector, list, self.is_one_node) }
    }

    /// The addresses that may lead to another node. The present one is last, since it may be that of a balancer.
    pub(crate) fn alternatives(&self, connector: &Connector) -> Vec<Address> {
        if !self.is_at_first() {
            return self.list.iter().cloned().chain(self.discovered(connector)).collect();
        }

        let present = self.list.front().filter(|server| matches!(server, Address::Quic { .. } | Address::Tls { .. }));
        let configured = self.list.iter().skip(1).chain(present).filter(|_| !self.is_one_node);
        configured.cloned().chain(self.discovered(connector)).collect()
    }

    /// Dials all servers but the present one. With `and_first`, dials that one too. The discovered addresses follow.
    pub(crate) fn search_others(&self, connector: &Arc<Connector>, and_first: bool) -> Search {
        if self.is_one_node {
            return self.search(connector);
        }

        let mut list = self.list.clone();
        if self.is_at_first() {
            let first = list.pop_front();
            list.extend(first.filter(|_| and_first));
        }
        list.extend(self.discovered(connector));

        let search = self.search_in(connector, list);
        let is_own_host_due = self.own_host == OwnHost::Preferred || (self.own_host == OwnHost::Used && and_first);
        if is_own_host_due { search.with_own_host() } else { search }
    }
}

/// Dials each server once, with staggered starts, until one sends a welcome.
#[derive(Debug)]
pub(crate) struct Search {
    connector: Arc<Connector>,
    waiting: VecDeque<Address>,
    /// How many of the next servers are dialled at the same time.
    together: usize,
    /// The best address, if all are those of one node.
    best: Option<Address>,
    /// A link to another address of that node.
    second_best: Option<Established>,
    dials: JoinSet<Result<Established, ConnectError>>,
    /// When to dial the next server, or to settle for `second_best`.
    next: Instant,
    failed: Option<ConnectError>,
}

impl Search {
    fn new(connector: &Arc<Connector>, servers: VecDeque<Address>, is_one_node: bool) -> Self {
        Self {
            connector: Arc::clone(connector),
            best: servers.front().filter(|_| is_one_node).cloned(),
            second_best: None,
            waiting: servers,
            together: 0,
            dials: JoinSet::new(),
            next: Instant::now(),
            failed: None,
        }
    }

    /// See [`own_host::prefer`].
    fn with_own_host(mut self) -> Self {
        let connector = Arc::clone(&self.connector);
        let mut outer = Self::new(&connector, VecDeque::new(), false);
        outer.dials.spawn(async move { own_host::prefer(&connector, self.found()).await });
        outer
    }

    /// Returns the first established link, or the error with the highest [`error_rank`]. Cancel safe. Dropping the
    /// search aborts the remaining dials.
    pub(crate) async fn found(&mut self) -> Result<Established, ConnectError> {
        if self.second_best.is_none() {
            let established = self.first().await?;
            let Some(best) = self.best.clone().filter(|best| *best != established.server) else {
                return Ok(established);
            };
            // A node that was just starting has refused its best address, or answers all at the same moment.
            if self.dials.is_empty() {
                self.dial(best);
            }
            (self.second_best, self.next) = (Some(established), Instant::now() + SECOND_CHANCE);
        }
        match timeout_at(self.next, self.dials.join_next()).await {
            Ok(Some(Ok(Ok(best)))) => Ok(best),
            _ => self.second_best.take().ok_or(ConnectError::NoServer),
        }
    }

    fn dial(&mut self, server: Address) {
        let connector = Arc::clone(&self.connector);
        self.dials.spawn(async move {
            look_up(&server).await?;
            establish(&connector, &server).await
        });
    }

    async fn first(&mut self) -> Result<Established, ConnectError> {
        loop {
            if (self.dials.is_empty() || self.next <= Instant::now())
                && let Some(server) = self.waiting.pop_front()
            {
                self.dial(server);
                self.together = self.together.saturating_sub(1);
                self.next = Instant::now() + if self.together > 0 { Duration::ZERO } else { HEAD_START };
            }
            tokio::select! {
                biased;
                dialled = self.dials.join_next() => match dialled {
                    Some(Ok(Ok(established))) => return Ok(established),
                    // A proven node reports a revocation, which holds on every other node too.
                    Some(Ok(Err(error))) if self.connector.trust.realm.is_some() && error.is_final() => return Err(error),
                    Some(Ok(Err(error @ ConnectError::Refused { .. }))) if self.best.is_some() => return Err(error),
                    Some(Ok(Err(error))) => self.note(error),
                    // A panic counts as a failed dial.
                    Some(Err(_)) => {}
                    None => return Err(self.failed.take().unwrap_or(ConnectError::NoServer)),
                },
                () = sleep_until(self.next), if !self.waiting.is_empty() => {}
            }
        }
    }

    fn note(&mut self, error: ConnectError) {
        tracing::debug!(%error, "not connected");
        if self.failed.as_ref().is_none_or(|known| error_rank(&error) >= error_rank(known)) {
            self.failed = Some(error);
        }
    }
}

/// Ranks errors by how informative they are. Permanent ones rank lowest, so that the client keeps trying while any
/// server may recover.
const fn error_rank(error: &ConnectError) -> u8 {
    match error {
        ConnectError::Refused { .. } if !error.is_final() => 3,
        ConnectError::Refused { .. } => 0,
        ConnectError::Protocol { .. } | ConnectError::UntrustedNode { .. } | ConnectError::OldNode { .. } => 2,
        _ => 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn order(servers: &Servers) -> Vec<String> {
        servers.list.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_host_with_a_port_means_quic_and_then_tls() {
        let urls = parse_servers("quic://node1:4400,tls://node1:4400,quic://[::1]:7,tls://[::1]:7,tls://node2:1")
            .expect("is valid");
        assert_eq!(parse_servers("node1:4400, [::1]:7, tls://node2:1"), Ok(urls));

        for text in ["node1", "tls:node1", "unix:/run/sinew.sock"] {
            assert_eq!(parse_server(text), Err(AddressError::NoScheme(text.to_owned())));
        }
    }

    #[test]
    fn the_local_socket_replaces_no_transport_that_was_named_and_no_other_host() {
        let list = |text| parse_servers(text).expect("is valid");
        let named = Servers::new(list("a:1,tls://127.0.0.1:4400,quic://[::1]:1,localhost:2,unix:///a")).expect("some");
        assert_eq!(named.with_local_socket(), list("localhost:2"));

        assert_eq!(Servers::of_one_node(this_host()).expect("some").with_local_socket(), this_host());
        assert_eq!(Servers::of_identity(list("a:1"), true).expect("some").with_local_socket(), this_host());
        assert!(Servers::of_identity(list("a:1"), false).expect("some").with_local_socket().is_empty());
    }

    #[test]
    fn the_lost_server_is_tried_last() {
        let list = ["unix:///a", "unix:///b", "unix:///c"].map(|server| server.parse::<Address>().expect("is one"));
        let mut servers = Servers::new(list.to_vec()).expect("some");
        servers.connected(&list[1]);
        assert_eq!(order(&servers), ["unix:///b", "unix:///c", "unix:///a"]);
        servers.lost();
        assert_eq!(order(&servers), ["unix:///c", "unix:///a", "unix:///b"]);
        assert_eq!(servers.others(), 2);
    }

    #[test]
    fn quic_stays_ahead_of_tls_after_a_loss() {
        let mut servers = Servers::new(parse_servers("a:1,b:1").expect("is valid")).expect("some");
        servers.lost();
        assert_eq!(order(&servers), ["quic://b:1", "tls://b:1", "quic://a:1", "tls://a:1"]);
    }

    #[test]
    fn only_a_direct_connection_learns_addresses() {
        let list = parse_servers("quic://a:1,tls://a:1,wss://a/mesh,unix:///a").expect("is valid");
        let mut servers = Servers::new(list.clone()).expect("some");
        assert!(servers.connected(&list[0]).is_none());

        servers.allow_discovery();
        let learns: Vec<_> = list.iter().map(|server| servers.connected(server).is_some()).collect();
        assert_eq!(learns, [true, true, false, false]);
    }

    #[test]
    fn the_best_address_of_one_node_stays_first() {
        let list = parse_servers("unix:///a,unix:///b").expect("is valid");
        let mut servers = Servers::of_one_node(list.clone()).expect("some");
        servers.connected(&list[1]);
        servers.lost();
        servers.lost();
        assert_eq!(order(&servers), ["unix:///a", "unix:///b"]);
        assert_eq!(servers.others(), 0);
    }
}
