//! Chooses among a client's servers.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use sinew_link::{Address, AddressError};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::dial::{Connector, Established, establish};
use crate::error::messages::ConnectError;

/// The delay before the next server is dialled in parallel. It is longer than a healthy handshake, so that the order of
/// servers is respected, and shorter than the connect timeout.
const HEAD_START: Duration = Duration::from_millis(500);

/// Parses addresses that are separated by commas.
pub(crate) fn parse_servers(text: &str) -> Result<Vec<Address>, AddressError> {
    text.split(',').map(str::trim).filter(|one| !one.is_empty()).map(str::parse).collect()
}

/// The servers of a client.
#[derive(Debug)]
pub(crate) struct Servers {
    /// In the order in which they are to be tried.
    list: VecDeque<Address>,
    /// All are addresses of one node, so their order never changes.
    is_one_node: bool,
}

impl Servers {
    pub(crate) fn new(list: Vec<Address>) -> Result<Self, ConnectError> {
        if list.is_empty() {
            return Err(ConnectError::NoServer);
        }
        Ok(Self { list: list.into(), is_one_node: false })
    }

    /// The addresses of one node, best first.
    pub(crate) fn of_one_node(list: Vec<Address>) -> Result<Self, ConnectError> {
        Ok(Self { is_one_node: true, ..Self::new(list)? })
    }

    /// The number of nodes other than the first.
    pub(crate) fn others(&self) -> usize {
        if self.is_one_node { 0 } else { self.list.len() - 1 }
    }

    /// Rotates the list so that `server` is first.
    pub(crate) fn connected(&mut self, server: &Address) {
        let at = self.list.iter().position(|known| known == server);
        self.rotate(at.unwrap_or(0));
    }

    /// Moves the first server to the end.
    pub(crate) fn lost(&mut self) {
        self.rotate(1);
    }

    fn rotate(&mut self, places: usize) {
        if !self.is_one_node {
            self.list.rotate_left(places);
        }
    }

    /// Dials all servers.
    pub(crate) fn search(&self, connector: &Arc<Connector>) -> Search {
        Search::new(connector, self.list.clone(), self.is_one_node)
    }

    /// Dials all servers but the first. With `and_first`, dials that one last.
    pub(crate) fn search_others(&self, connector: &Arc<Connector>, and_first: bool) -> Search {
        if self.is_one_node {
            return self.search(connector);
        }
        let first = self.list.front().filter(|_| and_first);
        Search::new(connector, self.list.iter().skip(1).chain(first).cloned().collect(), false)
    }
}

/// Dials each server once, with staggered starts, until one sends a welcome.
#[derive(Debug)]
pub(crate) struct Search {
    connector: Arc<Connector>,
    waiting: VecDeque<Address>,
    is_one_node: bool,
    dials: JoinSet<Result<Established, ConnectError>>,
    /// When to dial the next server.
    next: Instant,
    failed: Option<ConnectError>,
}

impl Search {
    fn new(connector: &Arc<Connector>, servers: VecDeque<Address>, is_one_node: bool) -> Self {
        Self {
            connector: Arc::clone(connector),
            waiting: servers,
            is_one_node,
            dials: JoinSet::new(),
            next: Instant::now(),
            failed: None,
        }
    }

    /// Returns the first established link, or the error with the highest [`error_rank`]. Cancel safe. Dropping the
    /// search aborts the remaining dials.
    pub(crate) async fn found(&mut self) -> Result<Established, ConnectError> {
        loop {
            if (self.dials.is_empty() || self.next <= Instant::now())
                && let Some(server) = self.waiting.pop_front()
            {
                let connector = Arc::clone(&self.connector);
                self.dials.spawn(async move { establish(&connector, &server).await });
                self.next = Instant::now() + HEAD_START;
            }
            tokio::select! {
                biased;
                dialled = self.dials.join_next() => match dialled {
                    Some(Ok(Ok(established))) => return Ok(established),
                    // A proven node reports a revocation, which holds on every other node too.
                    Some(Ok(Err(error))) if self.connector.trusted.is_some() && error.is_final() => return Err(error),
                    Some(Ok(Err(error @ ConnectError::Refused { .. }))) if self.is_one_node => return Err(error),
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
        ConnectError::Protocol { .. } | ConnectError::UntrustedNode { .. } => 2,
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
