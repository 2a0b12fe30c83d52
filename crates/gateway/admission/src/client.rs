//! The requesting side of the access channel.

use std::time::Duration;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use sinew_access::report::{AccessError, NodeReport};
use sinew_access::request::{Detail, Request};
use sinew_access::{List, MAX_MESSAGE_BYTES, SignedList, Spread};
use sinew_connection::{Channel, End, Greeting};
use sinew_link::Link;
use sinew_wire::PeerId;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::message::{CHANNEL, TRANSFER_TIMEOUT, encode, failed};

const GREETING_TIMEOUT: Duration = Duration::from_secs(3);

/// Reads and changes the access list through one node.
///
/// Connect with the realm key or the recovery key, or over the node's Unix socket. The node closes the link after 30 s
/// without a request, or after 5 s if it does not know the key. No method is cancel safe.
#[derive(Debug)]
pub struct AccessClient(pub Channel);

impl AccessClient {
    /// Opens the access channel on a new link.
    pub async fn open(link: Link, realm: &str) -> Result<Self, AccessError> {
        match Channel::open(Greeting::new(link, GREETING_TIMEOUT), realm, CHANNEL, CancellationToken::new()).await {
            Ok(channel) => Ok(Self(channel)),
            Err(End::Goodbye(refusal)) => Err(failed(refusal)),
            Err(end) => Err(failed(end)),
        }
    }

    /// The node at the other end.
    pub const fn node(&self) -> PeerId {
        self.0.peer
    }

    /// Fetches the list and the revocations that `spread` lacks.
    pub async fn sync(&mut self, spread: &mut Spread) -> Result<(), AccessError> {
        let update: String = self.ask(&Request::Sync(spread.request())).await?;
        spread.receive(self.node(), &update).map(drop).map_err(failed)
    }

    /// Hands in a list. Returns, once the node has applied it, whether it is the node's current list.
    pub async fn offer(&mut self, signed: &SignedList) -> Result<bool, AccessError> {
        let wanted = self.ask(&Request::Offer(signed.head().to_string())).await?;
        Ok(wanted && self.exchange(signed.list().to_string().into()).await?)
    }

    /// The status of all nodes, starting with this one.
    pub async fn status(&mut self) -> Result<Vec<NodeReport>, AccessError> {
        self.report(Detail::None).await
    }

    /// The status and the refusals of all nodes.
    pub async fn denied(&mut self) -> Result<Vec<NodeReport>, AccessError> {
        self.report(Detail::Denied).await
    }

    /// The status of all nodes, and the connections that `list` would close.
    pub async fn dry_run(&mut self, list: &List) -> Result<Vec<NodeReport>, AccessError> {
        self.report(Detail::DryRun(list.to_string())).await
    }

    /// The status of all nodes, and the `access.sig` of each list that they have stored.
    pub async fn history(&mut self) -> Result<Vec<NodeReport>, AccessError> {
        self.report(Detail::History).await
    }

    /// The unverified text of the list with this `access.sig`, from any node that has stored it.
    pub async fn stored(&mut self, head: &str) -> Result<Option<String>, AccessError> {
        self.ask(&Request::Stored { head: head.to_owned(), all: true }).await
    }

    /// This node's audit log.
    pub async fn log(&mut self) -> Result<String, AccessError> {
        self.ask(&Request::Log).await
    }

    async fn report(&mut self, detail: Detail) -> Result<Vec<NodeReport>, AccessError> {
        self.ask(&Request::Report { detail, all: true }).await
    }

    /// Sends any request, and reads its answer.
    pub async fn ask<T: DeserializeOwned>(&mut self, request: &Request) -> Result<T, AccessError> {
        self.exchange(encode(request)).await
    }

    async fn exchange<T: DeserializeOwned>(&mut self, message: Bytes) -> Result<T, AccessError> {
        let exchange = async {
            self.0.sender.send(message).await?;
            self.0.receiver.recv(MAX_MESSAGE_BYTES).await
        };
        let answer = timeout(TRANSFER_TIMEOUT, exchange).await.unwrap_or(Err(End::Silent(TRANSFER_TIMEOUT)));
        serde_json::from_slice(&answer.map_err(failed)?).map_err(failed)?
    }
}
