//! Lets the requests for circuits through a relay wait for their turn.
//!
//! libp2p's relay client fails each request beyond ten at once, and a node that joins a realm may need many more.

use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use futures::FutureExt;
use futures::future::BoxFuture;
use hashbrown::HashMap;
use libp2p::core::transport::{DialOpts, ListenerId, Transport, TransportError, TransportEvent};
use libp2p::{Multiaddr, PeerId};
use tokio::sync::Semaphore;

use crate::address;

/// Requests at once to one relay.
const PER_RELAY: usize = 6;

/// A relay transport whose dials wait. The limit on pending dials bounds their number.
pub(crate) struct Circuits<T> {
    inner: T,
    turns: HashMap<Option<PeerId>, Weak<Semaphore>>,
}

impl<T> Circuits<T> {
    pub(crate) fn new(inner: T) -> Self {
        Self { inner, turns: HashMap::new() }
    }
}

impl<T> Transport for Circuits<T>
where
    T: Transport + Unpin,
    T::Dial: Send + 'static,
    T::Output: Send + 'static,
    T::Error: Send + 'static,
{
    type Output = T::Output;
    type Error = T::Error;
    type ListenerUpgrade = T::ListenerUpgrade;
    type Dial = BoxFuture<'static, Result<T::Output, T::Error>>;

    fn listen_on(&mut self, id: ListenerId, address: Multiaddr) -> Result<(), TransportError<T::Error>> {
        self.inner.listen_on(id, address)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.inner.remove_listener(id)
    }

    fn dial(&mut self, address: Multiaddr, options: DialOpts) -> Result<Self::Dial, TransportError<T::Error>> {
        let relay = address::relay_of(&address);
        let dial = self.inner.dial(address, options)?;

        self.turns.retain(|_, turns| turns.strong_count() > 0);
        let turns = self.turns.get(&relay).and_then(Weak::upgrade);
        let turns = turns.unwrap_or_else(|| Arc::new(Semaphore::new(PER_RELAY)));
        self.turns.insert(relay, Arc::downgrade(&turns));

        Ok(async move {
            let turn = turns.acquire_owned().await;

            // The relay client goes on with the request of a cancelled dial, so the turn must outlive that dial.
            let request = tokio::spawn(dial.inspect(|_| drop(turn)));
            match request.await {
                Ok(dialled) => dialled,
                // The runtime is shutting down.
                Err(_) => std::future::pending().await,
            }
        }
        .boxed())
    }

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<TransportEvent<T::ListenerUpgrade, T::Error>> {
        Pin::new(&mut self.inner).poll(cx)
    }
}
