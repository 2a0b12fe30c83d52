//! Finds members for the operator's commands, in the ways in which nodes find each other.
//!
//! An embedded node takes clients on random ports, so the search meets it on the overlay.

use std::net::IpAddr;
use std::sync::Arc;

use hashbrown::HashSet;
use sinew_access::introduction::Hello;
use sinew_access::{Certificate, Realm};
use sinew_link::{Address, Identity, Link};
use sinew_overlay::{DEFAULT_PORT, Introduction, Overlay, OverlayConfig, OverlayError, PeerFilter, Reserve};
use sinew_wire::PeerId;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::dialogue;

/// The search ends after this many members.
const MAX_FOUND: usize = 64;

/// A node that says that it belongs to the realm. The caller checks that against the list.
#[derive(Debug)]
pub struct FoundMember {
    /// A link for the access channel, which outlives the search.
    pub link: Link,
    /// Its unverified certificate.
    pub certificate: Certificate,
    /// Its client listener at the IP address where it was found, or else the usual mesh port there.
    pub address: Address,
}

/// Looks for members until it is dropped. It joins nothing, and opens no listener.
#[derive(Debug)]
pub struct MemberSearch {
    found: mpsc::Receiver<FoundMember>,
    seen: HashSet<PeerId>,
    _overlay: Overlay,
}

impl MemberSearch {
    /// Searches at these multiaddresses, and with `mdns` also in the local network. `identity` is the realm key or the
    /// recovery key.
    pub async fn start(realm: &Realm, identity: &Identity, at: Vec<String>, mdns: bool) -> Result<Self, OverlayError> {
        let (sender, found) = mpsc::channel(MAX_FOUND);
        let asker = Asker { realm: realm.clone(), own: identity.peer_id(), found: sender };
        let config = OverlayConfig {
            bootstrap: at,
            mdns,
            reserve: Reserve::Never,
            filter: Some(Arc::new(asker)),
            ..OverlayConfig::default()
        };

        Ok(Self { found, seen: HashSet::new(), _overlay: Overlay::start(identity, config).await?.overlay })
    }

    /// Waits for a member that has not been returned yet. Cancel safe.
    pub async fn next(&mut self) -> Option<FoundMember> {
        while self.seen.len() < MAX_FOUND {
            let member = self.found.recv().await?;
            if self.seen.insert(member.link.peer()) {
                return Some(member);
            }
        }
        None
    }
}

#[derive(Debug, Clone)]
struct Asker {
    realm: Realm,
    own: PeerId,
    found: mpsc::Sender<FoundMember>,
}

impl Asker {
    async fn ask(self, mut with: Introduction) -> Option<()> {
        let hello = dialogue::open(&mut with, &self.realm, self.own, &Hello::Operator).await.ok()?;
        let Hello::Node { certificate, .. } = hello else { return None };
        let urls: Vec<String> = dialogue::receive(&mut with.stream, None).await.ok()?;

        let host = with.host?;
        let address = urls.iter().find_map(|url| at_host(url, host));
        let address = address.unwrap_or_else(|| Address::Quic { host: host.to_string(), port: DEFAULT_PORT });
        self.found.try_send(FoundMember { link: with.into_link(), certificate: *certificate, address }).ok()
    }
}

impl PeerFilter for Asker {
    fn admits(&self, _: PeerId) -> bool {
        false
    }

    fn introduces(&self) -> bool {
        true
    }

    fn introduce(&self, with: Introduction) {
        // Bounded by the overlay's pending dials.
        tokio::spawn(timeout(dialogue::TIMEOUT, self.clone().ask(with)));
    }
}

/// The address of a listener at `found`, if it listens there. A node cannot send the operator to another host.
fn at_host(url: &str, found: IpAddr) -> Option<Address> {
    let mut address = url.parse().ok()?;
    let (Address::Quic { host, .. } | Address::Tls { host, .. }) = &mut address else { return None };

    let bound = std::mem::replace(host, found.to_string()).parse::<IpAddr>().ok()?;
    (bound == found || (bound.is_unspecified() && (bound.is_ipv6() || found.is_ipv4()))).then_some(address)
}
