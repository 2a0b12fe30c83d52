//! Lets a client whose servers come from an identity file use the node on its own host.
//!
//! Any user of the host can listen on that port. So the node has to prove the realm like a discovered server, and its
//! errors and refusals decide nothing: the program gets those of its configured servers.

use std::pin::pin;
use std::time::Duration;

use bytes::BytesMut;
use futures::FutureExt;
use futures::future::FusedFuture;
use sinew_link::{Address, DEFAULT_PORT, Fill};
use sinew_wire::{Control, NodeAddresses, encode_control};
use tokio::time::timeout;

use crate::dial::{Connector, Established, decline, establish_if_present};
use crate::discovery::shows_contact;
use crate::error::messages::ConnectError;

/// How long the configured servers wait for a node that is there, but stopped or still joining. A closed port answers
/// at once.
const HEAD_START: Duration = Duration::from_millis(500);

/// A node that sends more control frames before its list is passed over.
const MAX_UNHANDLED: usize = 64;

enum Answer {
    /// No node of the realm has admitted the client.
    Nobody,
    OutOfContact,
    InContact(Box<Established>),
}

/// The addresses of the node on this host, fastest first.
///
/// The socket in its data directory is not among them, because it allows everything, whatever the access list says.
pub fn this_host() -> Vec<Address> {
    let (host, port) = ("127.0.0.1".to_owned(), DEFAULT_PORT);
    vec![Address::Tls { host: host.clone(), port }, Address::Quic { host, port }]
}

/// Connects to the node on this host if it is in contact with its realm. Otherwise that node comes after `configured`.
pub(crate) async fn prefer(
    connector: &Connector,
    configured: impl Future<Output = Result<Established, ConnectError>>,
) -> Result<Established, ConnectError> {
    let mut asking = pin!(ask(connector).fuse());
    let mut answer = timeout(HEAD_START, &mut asking).await.ok();

    let mut configured = pin!(configured);
    let error = loop {
        if let Some(Answer::InContact(link)) = answer {
            return Ok(*link);
        }

        tokio::select! {
            late = &mut asking, if !asking.is_terminated() => answer = Some(late),
            found = &mut configured => match found {
                // A revocation holds even if the node on this host has not heard of it.
                Err(error) if !error.is_final() => break error,
                found => return found,
            },
        }
    };

    let answer = match answer {
        Some(answer) => answer,
        None => asking.await,
    };
    match answer {
        Answer::Nobody => Err(error),
        Answer::OutOfContact => connect(connector).await.ok_or(error),
        Answer::InContact(link) => Ok(*link),
    }
}

/// The link to a node without contact is not kept, because the node would close it while the servers time out.
async fn ask(connector: &Connector) -> Answer {
    let Some(mut link) = connect(connector).await else { return Answer::Nobody };

    let listed = timeout(connector.limit, list_of(&mut link)).await.ok().flatten();
    if listed.is_some_and(|listed| shows_contact(&listed, link.welcome.node)) {
        return Answer::InContact(Box::new(link));
    }

    decline(link);
    Answer::OutOfContact
}

async fn connect(connector: &Connector) -> Option<Established> {
    for address in this_host() {
        match establish_if_present(connector, &address).await {
            Ok(link) => return Some(link),
            // The node may listen only with the other transport.
            Err(ConnectError::Dial(_)) => {}
            Err(error) => {
                tracing::debug!(%error, "the node on this host is passed over");
                break;
            }
        }
    }
    None
}

/// Asks for the other nodes. `None` if the link fails.
async fn list_of(link: &mut Established) -> Option<Vec<NodeAddresses>> {
    let mut out = BytesMut::new();
    encode_control(&Control::WatchNodes, &mut out);
    link.writer.send(&mut vec![out.freeze()]).await.ok()?;

    while link.unhandled.len() < MAX_UNHANDLED && link.reader.fill().await.ok()? == Fill::Frames {
        let frame = link.reader.next_frame().ok()??;
        let control = Control::decode(frame.body).ok()?;

        // The session needs the list too, because the node sends the next one only after a change.
        link.unhandled.push(control.clone());
        match control {
            Control::Nodes(listed) => return Some(listed),
            Control::Goodbye(_) => break,
            _ => {}
        }
    }
    None
}
