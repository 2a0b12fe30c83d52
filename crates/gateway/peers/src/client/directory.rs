//! Tells the clients that ask where the other nodes of the realm listen.
//!
//! A node that is not in contact with its realm also names itself, without addresses, for the nodes that it lacks.

use std::sync::OnceLock;
use std::time::Duration;

use sinew_connection::Outgoing;
use sinew_membership::NodeInfo;
use sinew_wire::{Control, MAX_CONTROL, NodeAddresses, PeerId};
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::mesh::Mesh;
use crate::realm::anchors::cannot_be_dialled;

/// The least time between two lists. In a large realm some member changes all the time.
const PAUSE: Duration = Duration::from_millis(250);

/// The rest of a control frame is enough for the keys and the lengths.
const MAX_TEXT_BYTES: usize = MAX_CONTROL * 3 / 4;

/// The list that all clients of a node get. Its task starts when the first client asks.
#[derive(Debug, Default)]
pub(crate) struct Directory(OnceLock<watch::Receiver<Vec<NodeAddresses>>>);

impl Directory {
    /// The list stays current until `stop` is cancelled.
    pub(crate) fn watch(
        &self,
        mesh: &Mesh,
        own: PeerId,
        stop: &CancellationToken,
    ) -> watch::Receiver<Vec<NodeAddresses>> {
        let start = || {
            let mut changes = mesh.members_changed();
            let mut knowledge = mesh.watch_knowledge();
            let mut is_in_contact = knowledge.borrow().is_in_contact();
            let (list, watched) = watch::channel(choose(mesh, own, is_in_contact));
            let mesh = mesh.clone();

            tokio::spawn(stop.clone().run_until_cancelled_owned(async move {
                loop {
                    let is_running = tokio::select! {
                        changed = changes.changed() => changed.is_ok(),
                        known = knowledge.wait_for(|known| known.is_in_contact() != is_in_contact) => known.is_ok(),
                    };
                    if !is_running {
                        break;
                    }

                    is_in_contact = knowledge.borrow().is_in_contact();
                    let new = choose(&mesh, own, is_in_contact);
                    if new != *list.borrow() {
                        list.send_replace(new);
                    }
                    sleep(PAUSE).await;
                }
            }));
            watched
        };
        self.0.get_or_init(start).clone()
    }
}

pub(crate) fn send(list: &mut watch::Receiver<Vec<NodeAddresses>>, outgoing: &Outgoing) {
    let nodes = list.borrow_and_update().clone();
    outgoing.control(&Control::Nodes(nodes));
}

/// A client that reads slowly gets only the latest list.
pub(crate) async fn send_changes(mut list: watch::Receiver<Vec<NodeAddresses>>, outgoing: &Outgoing) {
    while list.changed().await.is_ok() {
        while !outgoing.has_room() {
            sleep(PAUSE).await;
        }
        send(&mut list, outgoing);
    }
}

/// In a large realm, each node lists those whose keys are nearest to its own. That spreads the clients, and rarely changes.
fn choose(mesh: &Mesh, own: PeerId, is_in_contact: bool) -> Vec<NodeAddresses> {
    let distance =
        |node: PeerId| -> [u8; 32] { std::array::from_fn(|at| node.public_key()[at] ^ own.public_key()[at]) };
    let mut records = mesh.records();
    records.sort_by_cached_key(|record| (cannot_be_dialled(&record.info), distance(record.info.peer)));

    let mut bytes = 0;
    let fits = |node: &NodeAddresses| {
        bytes += node.addresses.iter().map(String::len).sum::<usize>();
        bytes <= MAX_TEXT_BYTES
    };
    let itself = (!is_in_contact).then_some(NodeAddresses { node: own, addresses: Vec::new() });
    let all = itself.into_iter().chain(records.iter().filter_map(|record| addresses_of(&record.info)));
    all.take(NodeAddresses::MAX_NODES).take_while(fits).collect()
}

/// `None` for a node that takes no clients from the network.
fn addresses_of(info: &NodeInfo) -> Option<NodeAddresses> {
    let (mut quic, mut tls): (Vec<_>, Vec<_>) = (sinew_overlay::client_addresses(&info.data).iter())
        .filter(|address| address.web().is_none())
        .map(ToString::to_string)
        .filter(|address| address.len() <= NodeAddresses::MAX_ADDRESS_BYTES)
        .partition(|address| address.starts_with("quic:"));

    // A host with many interfaces must still be reachable from a network that blocks UDP.
    quic.truncate(NodeAddresses::MAX_ADDRESSES - tls.len().min(NodeAddresses::MAX_ADDRESSES / 2));
    tls.truncate(NodeAddresses::MAX_ADDRESSES - quic.len());

    let addresses = [quic, tls].concat();
    (!addresses.is_empty()).then_some(NodeAddresses { node: info.peer, addresses })
}
