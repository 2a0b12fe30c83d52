//! Resolves DNS names in multiaddresses on every dial.
//!
//! libp2p's resolver caches answers for their TTL, but a restarted container changes its address long before that.

use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::FutureExt;
use futures::future::BoxFuture;
use libp2p::Multiaddr;
use libp2p::core::transport::{DialOpts, ListenerId, Transport, TransportError, TransportEvent};
use libp2p::multiaddr::Protocol;
use parking_lot::Mutex;
use sinew_link::{ATTEMPT_DELAY, race};

use crate::address;

/// Maximum number of addresses used per name.
pub(crate) const MAX_PER_NAME: usize = 16;

/// Returns one address for each IP address of the name. An address without a name is returned unchanged.
pub(crate) async fn resolve(address: Multiaddr) -> io::Result<Vec<Multiaddr>> {
    let (name, v4, v6) = match address.iter().next() {
        Some(Protocol::Dns(name)) => (name.into_owned(), true, true),
        Some(Protocol::Dns4(name)) => (name.into_owned(), true, false),
        Some(Protocol::Dns6(name)) => (name.into_owned(), false, true),
        _ => return Ok(vec![address]),
    };
    let found = sinew_link::resolve(&name, 0).await;
    let found = found.map_err(|error| io::Error::new(error.kind(), format!("name {name}: {error}")))?;
    let mut resolved = Vec::new();
    for ip in found.into_iter().map(|socket| socket.ip()) {
        let part = match ip {
            IpAddr::V4(ip) if v4 => Protocol::Ip4(ip),
            IpAddr::V6(ip) if v6 => Protocol::Ip6(ip),
            _ => continue,
        };
        let Some(one) = address.replace(0, |_| Some(part)) else { continue };
        if resolved.len() < MAX_PER_NAME && !resolved.contains(&one) {
            resolved.push(one);
        }
    }
    if resolved.is_empty() {
        return Err(io::Error::new(io::ErrorKind::NotFound, format!("name {name}: no address of this kind")));
    }
    Ok(resolved)
}

/// Adds name resolution to a transport.
pub(crate) struct DnsTransport<T> {
    inner: Arc<Mutex<T>>,
}

impl<T> DnsTransport<T> {
    pub(crate) fn new(inner: T) -> Self {
        Self { inner: Arc::new(Mutex::new(inner)) }
    }
}

impl<T> Transport for DnsTransport<T>
where
    T: Transport<Error = io::Error> + Send + Unpin + 'static,
    T::Dial: Send + 'static,
{
    type Output = T::Output;
    type Error = io::Error;
    type ListenerUpgrade = T::ListenerUpgrade;
    type Dial = BoxFuture<'static, Result<T::Output, io::Error>>;

    fn listen_on(&mut self, id: ListenerId, address: Multiaddr) -> Result<(), TransportError<io::Error>> {
        self.inner.lock().listen_on(id, address)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.inner.lock().remove_listener(id)
    }

    fn dial(&mut self, address: Multiaddr, options: DialOpts) -> Result<Self::Dial, TransportError<io::Error>> {
        if !address::has_name(&address) {
            return Ok(self.inner.lock().dial(address, options)?.boxed());
        }
        let inner = Arc::clone(&self.inner);
        Ok(async move {
            let mut dials = Vec::new();
            for address in resolve(address).await? {
                let inner = Arc::clone(&inner);
                dials.push(async move {
                    let dial = inner.lock().dial(address, options);
                    match dial {
                        Ok(dial) => dial.await.map_err(Some),
                        Err(TransportError::Other(error)) => Err(Some(error)),
                        Err(TransportError::MultiaddrNotSupported(_)) => Err(None),
                    }
                });
            }

            race(dials, ATTEMPT_DELAY).await.map_err(|errors| {
                errors.into_iter().flatten().next_back().unwrap_or_else(|| io::Error::from(io::ErrorKind::NotFound))
            })
        }
        .boxed())
    }

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<TransportEvent<Self::ListenerUpgrade, Self::Error>> {
        Pin::new(&mut *self.inner.lock()).poll(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn localhost_and_plain_addresses() {
        let plain: Multiaddr = "/ip4/10.0.0.1/tcp/1".parse().unwrap();
        assert_eq!(resolve(plain.clone()).await.unwrap(), [plain]);
        let found = resolve("/dns4/localhost/udp/4500/quic-v1".parse().unwrap()).await.unwrap();
        assert!(found.contains(&"/ip4/127.0.0.1/udp/4500/quic-v1".parse().unwrap()), "{found:?}");
        assert!(found.iter().all(|address| matches!(address.iter().next(), Some(Protocol::Ip4(_)))));
    }

    #[tokio::test]
    async fn an_invalid_name_fails() {
        assert!(resolve("/dns4/a name with spaces/tcp/1".parse().unwrap()).await.is_err());
    }
}
