//! Finds another node for a client whose own one answers, but does not reach the store or its realm.
//!
//! For the store, the client moves only if another node reaches the leader, and its own one says after that that it
//! does not. So it stays through an election, while the store is down everywhere, and on a slow link.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use sinew_link::{Address, Fill};
use sinew_wire::stream::{self, Request, Response};
use sinew_wire::{Control, FrameKind, PeerId, encode_control};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::dial::{Connector, Established, decline, establish};
use crate::discovery::shows_contact;
use crate::search::Servers;
use crate::state::Shared;

/// The delay before the next server is asked in parallel.
const HEAD_START: Duration = Duration::from_millis(500);

/// The pauses between searches that find nothing.
const FIRST_PAUSE: Duration = Duration::from_millis(500);
const LONGEST_PAUSE: Duration = Duration::from_secs(10);

/// After an outage, a server often answers the client before it has met the client's node again.
const REJOIN_TIME: Duration = Duration::from_secs(10);

/// A node that sends more control frames before its answer is passed over.
const MAX_UNHANDLED: usize = 64;

/// Returns a link to a better node than `own`, once there is one. Without `servers` the client stays where it is.
pub(crate) async fn better_node(
    shared: &Shared,
    connector: &Arc<Connector>,
    servers: Option<&Servers>,
    own: PeerId,
) -> Established {
    let Some(servers) = servers.filter(|servers| !servers.alternatives(connector).is_empty()) else {
        return std::future::pending().await;
    };

    let mut failures = 0_u32;
    loop {
        shared.store_in_doubt().await;
        if !shared.lacks_store().await {
            failures = 0;
            continue;
        }

        if let Some(found) = search(connector, &servers.alternatives(connector), own).await {
            if shared.lacks_store().await {
                return found;
            }
            decline(found);
        }

        // The node's other clients are searching too.
        failures = failures.saturating_add(1);
        let pause = sinew_core::backoff(FIRST_PAUSE, failures, LONGEST_PAUSE).mul_f64(rand::random_range(0.5..1.0));
        sleep(pause).await;
    }
}

/// Returns a link to a configured server once the client is at the node on its host, and only that node lacks contact.
pub(crate) async fn configured_server(
    connector: &Arc<Connector>,
    servers: Option<&Servers>,
    own: PeerId,
) -> Established {
    let Some((servers, mut lists)) = servers.and_then(|servers| Some((servers, servers.lists_of_own_host()?))) else {
        return std::future::pending().await;
    };

    let other_node = async || {
        let found = servers.search_configured(connector).found().await.ok()?;
        if found.welcome.node == own {
            decline(found);
            return None;
        }
        Some(found)
    };

    // `servers` keeps the sender of the lists, so neither wait fails.
    loop {
        _ = lists.wait_for(|listed| !shows_contact(listed, own)).await;

        let leave = async {
            let mut has_answered = false;
            loop {
                match other_node().await {
                    Some(found) if has_answered => return found,
                    found => has_answered = found.map(decline).is_some(),
                }
                // The node's other clients are searching too.
                sleep(REJOIN_TIME.mul_f64(rand::random_range(1.0..1.5))).await;
            }
        };
        let rejoined = async { _ = lists.wait_for(|listed| shows_contact(listed, own)).await };

        tokio::select! {
            biased;
            () = rejoined => {}
            found = leave => return found,
        }
    }
}

async fn search(connector: &Arc<Connector>, servers: &[Address], own: PeerId) -> Option<Established> {
    let mut attempts = JoinSet::new();
    for (turn, server) in (0_u32..).zip(servers.iter().cloned()) {
        let connector = Arc::clone(connector);
        attempts.spawn(async move {
            sleep(HEAD_START * turn).await;
            let mut link = establish(&connector, &server).await.ok()?;
            if link.welcome.node != own && timeout(connector.limit, has_store(&mut link)).await == Ok(Some(true)) {
                return Some(link);
            }
            decline(link);
            None
        });
    }

    while let Some(attempt) = attempts.join_next().await {
        if let Ok(Some(found)) = attempt {
            return Some(found);
        }
    }
    None
}

/// `None` if the link fails.
async fn has_store(link: &mut Established) -> Option<bool> {
    let mut out = BytesMut::new();
    stream::encode_frame(0, &Request::probe(), &[], &mut out);
    loop {
        if !out.is_empty() {
            link.writer.send(&mut vec![out.split().freeze()]).await.ok()?;
        }
        if link.reader.fill().await.ok()? != Fill::Frames {
            return None;
        }

        let frame = link.reader.next_frame().ok()??;
        if frame.kind == FrameKind::Stream {
            let (_, response, _) = stream::decode::<Response>(frame.body).ok()?;
            return Some(matches!(response, Response::Streams(..)));
        }
        match Control::decode(frame.body).ok()? {
            Control::Ping { nonce } => encode_control(&Control::Pong { nonce }, &mut out),
            Control::Goodbye(_) => return None,
            control if link.unhandled.len() < MAX_UNHANDLED => link.unhandled.push(control),
            _ => return None,
        }
    }
}
