//! The listeners of the realm that NATS clients can fail over to.
//!
//! Each node puts its addresses into its membership record. They are only those that the operator has named: an address
//! guessed from a network interface leads nowhere from outside a container.

use std::sync::Arc;
use std::time::Duration;

use sinew_link::{ListenAddress, Protocol};
use sinew_peers::{Mesh, Tag};
use tokio::sync::watch;

use crate::connection::Remote;
use crate::context::Context;

/// The least time between two readings of the members' records.
const REFRESH_INTERVAL: Duration = Duration::from_millis(100);

/// The most addresses in an `INFO`. Some clients limit that line to 4,096 bytes.
const MAX_URLS: usize = 32;

/// The schemes that carry NATS.
const SCHEMES: [(&str, Tag); 4] =
    [("nats", Tag::Nats), ("nats+tls", Tag::NatsTls), ("http", Tag::Http), ("https", Tag::Https)];

#[derive(Debug)]
pub(crate) struct ConnectUrls {
    mesh: Option<Mesh>,
    pub(crate) own: Vec<ListenAddress>,
    all: watch::Sender<Vec<ListenAddress>>,
}

impl ConnectUrls {
    /// Announces one address per scheme: the first that other hosts can reach, or else the first on loopback.
    pub(crate) fn start(context: &Context, named: &[ListenAddress]) -> Arc<Self> {
        let best = |(scheme, _): (&str, Tag)| {
            let usable = named.iter().filter(|address| address.scheme() == scheme && !address.is_wildcard());
            usable.min_by_key(|address| address.is_local()).cloned()
        };
        let (mesh, own) = (context.gateway.services().mesh, SCHEMES.into_iter().filter_map(best).collect());
        let urls = Arc::new(Self { mesh, own, all: watch::Sender::default() });
        urls.announce(true);
        let (shared, draining) = (Arc::clone(&urls), context.draining.clone());
        context.tasks.spawn(async move {
            draining.run_until_cancelled(shared.keep_current()).await;
            shared.announce(false);
        });
        urls
    }

    pub(crate) fn watch(&self) -> watch::Receiver<Vec<ListenAddress>> {
        self.all.subscribe()
    }

    fn announce(&self, is_serving: bool) {
        let Some(mesh) = &self.mesh else { return };
        for (scheme, tag) in SCHEMES {
            let own = self.own.iter().find(|address| is_serving && address.scheme() == scheme);
            mesh.set_tag(tag, own.map(ListenAddress::authority));
        }
    }

    async fn keep_current(&self) {
        let Some(mesh) = &self.mesh else { return };
        let mut members = mesh.members_changed();
        members.mark_changed();
        while members.changed().await.is_ok() {
            self.refresh(mesh);
            tokio::time::sleep(REFRESH_INTERVAL).await;
        }
    }

    fn refresh(&self, mesh: &Mesh) {
        let mut all: Vec<ListenAddress> = Vec::new();
        for (scheme, tag) in SCHEMES {
            let members = mesh.tagged(tag).into_iter().filter(|member| member.up);
            all.extend(members.filter_map(|member| format!("{scheme}://{}", member.value).parse().ok()));
        }
        // Like nats-server, a single node names no address.
        if !all.is_empty() {
            all.extend_from_slice(&self.own);
        }
        all.sort_by_cached_key(ToString::to_string);
        all.dedup();
        self.all.send_if_modified(|known| std::mem::replace(known, all) != *known);
    }
}

/// The addresses that a client can reach with its current transport.
pub(crate) fn usable_by(remote: &Remote, all: &[ListenAddress]) -> Vec<String> {
    let protocol = if remote.websocket { Protocol::Http } else { Protocol::Nats };
    all.iter()
        .filter(|address| address.protocol() == protocol && address.is_tls() == remote.tls)
        .filter(|address| !address.is_local() || remote.address.ip().is_loopback())
        .take(MAX_URLS)
        .map(ListenAddress::authority)
        .collect()
}
