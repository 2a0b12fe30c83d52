//! Holds a new connection back from the swarm while its two nodes introduce themselves.
//!
//! The dialer opens the introduction as the connection's first stream. A listener that does not admit the dialer yet
//! answers it here, as the last step of the transport's handshake. So identify, the DHT and the relay never see a
//! stranger. Any other listener has passed the connection to its swarm already, and answers from there.
//!
//! This module decides nothing. Afterwards the gate asks the filter, as it does for every connection.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::num::NonZeroUsize;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt;
use futures::future::select;
use hashbrown::HashMap;
use libp2p::core::muxing::{StreamMuxer, StreamMuxerBox, StreamMuxerEvent, StreamMuxerExt, SubstreamBox};
use libp2p::core::transport::{Boxed, Transport};
use libp2p::core::{ConnectedPoint, Endpoint};
use libp2p::{Multiaddr, PeerId as Libp2pId, StreamProtocol};
use lru::LruCache;
use multistream_select::{Version, dialer_select_proto, listener_select_proto};
use parking_lot::Mutex;
use sinew_wire::PeerId;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::timeout;
use tokio_util::compat::FuturesAsyncReadCompatExt;

use crate::filter::{Introduction, PeerFilter};
use crate::shared::Shared;
use crate::{address, peer_id};

/// Unlike our other protocols, this one does not name the realm, because strangers see it.
pub(crate) const PROTOCOL: StreamProtocol = StreamProtocol::new("/sinew/introduction/1");

/// Incoming connections that are held at once. The gate refuses and counts further ones.
const MAX_HELD: usize = 32;

/// How long a stranger has to open the stream. The transport's timeout bounds the whole introduction.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);

/// Other streams that a peer may open meanwhile. Yamux buffers up to 256 KiB for each.
const MAX_EARLY_STREAMS: usize = 16;

/// A peer that is evicted gets one more introduction.
const MAX_INTRODUCED: NonZeroUsize = NonZeroUsize::new(4096).unwrap();

type Connection = (Libp2pId, StreamMuxerBox);

pub(crate) struct Introductions {
    filter: Option<Arc<dyn PeerFilter>>,
    shared: Arc<Shared>,
    held: Semaphore,
    /// The peers to which this node has introduced itself.
    introduced: Mutex<LruCache<PeerId, ()>>,
    /// One permit for each peer that is being dialled.
    turns: Mutex<HashMap<PeerId, Weak<Semaphore>>>,
}

impl Introductions {
    pub(crate) fn new(filter: Option<Arc<dyn PeerFilter>>, shared: Arc<Shared>) -> Arc<Self> {
        // A cache with a capacity would allocate all of it at once.
        let mut introduced = LruCache::unbounded();
        introduced.resize(MAX_INTRODUCED);

        Arc::new(Self {
            filter,
            shared,
            held: Semaphore::new(MAX_HELD),
            introduced: Mutex::new(introduced),
            turns: Mutex::default(),
        })
    }

    /// Adds the introduction to the handshake of a transport.
    pub(crate) fn after(self: &Arc<Self>, transport: Boxed<Connection>) -> Boxed<Connection> {
        let this = Arc::clone(self);
        transport.and_then(move |connection, point| this.hold(connection, point).boxed()).boxed()
    }

    async fn hold(self: Arc<Self>, (id, mut muxer): Connection, point: ConnectedPoint) -> io::Result<Connection> {
        let filter = self.filter.as_ref().filter(|filter| filter.introduces());
        let peer = peer_id::from_libp2p(&id).filter(|peer| *peer != self.shared.peer);
        let Some((filter, peer)) = filter.zip(peer) else { return Ok((id, muxer)) };

        // In hole punching both ends dial, and one of them takes the role of the listener.
        let is_dialer = matches!(point, ConnectedPoint::Dialer { role_override: Endpoint::Dialer, .. });
        if filter.admits(peer) && (!is_dialer || self.is_known_to(peer)) {
            return Ok((id, muxer));
        }
        let Ok(_slot) = self.held.try_acquire_many(u32::from(!is_dialer)) else { return Ok((id, muxer)) };

        // A slow dial is repeated in parallel, and a thin link must not carry the list once for each attempt.
        let _turn = if is_dialer { self.turns_for(peer).acquire_owned().await.ok() } else { None };

        let first = poll_fn(|cx| if is_dialer { muxer.poll_outbound_unpin(cx) } else { muxer.poll_inbound_unpin(cx) });
        let Ok(first) = timeout(OPEN_TIMEOUT, first).await else { return Ok((id, muxer)) };
        let first = first.map_err(hung_up)?;

        let introduction = async {
            let negotiated = if is_dialer {
                dialer_select_proto(first, [PROTOCOL], Version::V1Lazy).await
            } else {
                listener_select_proto(first, [PROTOCOL]).await
            };
            // The stream was meant for another protocol, which would wait for its answer in vain.
            let (_, stream) = negotiated.inspect_err(|_| filter.count_refusal())?;

            let (held, ended) = oneshot::channel();
            let host = direct_host(point.get_remote_address());
            filter.introduce(Introduction { peer, host, stream: Box::new(stream.compat()), held: Some(held) });
            io::Result::Ok(ended.await.ok())
        };

        let mut muxer = WithEarlyStreams { inner: muxer, early: VecDeque::new() };
        let link = tokio::select! {
            biased;
            result = introduction => result?,
            error = muxer.collect() => return Err(error),
        };

        if let Some(ended) = link {
            tokio::spawn(async move { _ = select(ended, muxer.collect().boxed()).await });
            return Err(io::Error::other("the connection serves the operator"));
        }

        if filter.admits(peer) {
            self.introduced.lock().put(peer, ());
        }
        Ok((id, if muxer.early.is_empty() { muxer.inner } else { StreamMuxerBox::new(muxer) }))
    }

    fn turns_for(&self, peer: PeerId) -> Arc<Semaphore> {
        let mut turns = self.turns.lock();
        turns.retain(|_, turn| turn.strong_count() > 0);

        let turn = turns.get(&peer).and_then(Weak::upgrade).unwrap_or_else(|| Arc::new(Semaphore::new(1)));
        turns.insert(peer, Arc::downgrade(&turn));
        turn
    }

    /// A peer that is no live member may have restarted, and forgotten this node.
    fn is_known_to(&self, peer: PeerId) -> bool {
        let is_live = self.shared.remote(&peer).is_live();
        is_live && self.introduced.lock().get(&peer).is_some()
    }
}

pub(crate) fn direct_host(remote: &Multiaddr) -> Option<std::net::IpAddr> {
    address::ip(remote).filter(|_| !address::is_relayed(remote))
}

fn hung_up(error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("it hung up before it admitted this node: {error}"))
}

/// A connection, with the streams that the peer has opened during the introduction.
struct WithEarlyStreams {
    inner: StreamMuxerBox,
    early: VecDeque<SubstreamBox>,
}

impl WithEarlyStreams {
    /// Runs until the connection fails. Yamux moves no data unless it is polled like this. Cancel safe.
    async fn collect(&mut self) -> io::Error {
        while self.early.len() <= MAX_EARLY_STREAMS {
            match poll_fn(|cx| self.inner.poll_inbound_unpin(cx)).await {
                Ok(stream) => self.early.push_back(stream),
                Err(error) => return hung_up(error),
            }
        }
        io::Error::other(format!("it opened more than {MAX_EARLY_STREAMS} streams before it was admitted"))
    }
}

impl StreamMuxer for WithEarlyStreams {
    type Substream = SubstreamBox;
    type Error = io::Error;

    fn poll_inbound(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<SubstreamBox>> {
        match self.early.pop_front() {
            Some(stream) => Poll::Ready(Ok(stream)),
            None => self.inner.poll_inbound_unpin(cx),
        }
    }

    fn poll_outbound(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<SubstreamBox>> {
        self.inner.poll_outbound_unpin(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.inner.poll_close_unpin(cx)
    }

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<StreamMuxerEvent>> {
        StreamMuxerExt::poll_unpin(&mut self.inner, cx)
    }
}
