//! The way of a client that moves between nodes, as a phone does between networks behind a load balancer.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use parking_lot::Mutex;
use rand::seq::IndexedRandom;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::kernel::clock::now;
use crate::kernel::{self, host_name};
use crate::log::note;
use crate::network::HostId;

/// The port of the clients of `sinew up`.
const PORT: u16 = 4400;

/// No node keeps a silent connection for longer.
const SILENCE: Duration = Duration::from_secs(120);

/// How a connection ends.
#[derive(Debug, Clone, Copy)]
pub(super) enum Loss {
    /// Neither side is told.
    Silent,
    /// Only the client is told.
    Unnoticed,
    Closed,
}

/// Passes each connection on to a random server.
#[derive(Debug, Clone)]
pub(super) struct Way {
    pub(super) address: SocketAddr,
    losses: watch::Sender<Loss>,
    /// When a connection was last made or lost, and whether it was made.
    last_change: Arc<Mutex<(Duration, bool)>>,
}

impl Way {
    pub(super) async fn open(servers: Vec<HostId>) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let losses = watch::Sender::new(Loss::Closed);
        let way = Self { address: listener.local_addr()?, losses, last_change: Arc::default() };

        let accepting = way.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let server = *servers.choose(&mut rand::rng()).expect("there are servers");
                tokio::spawn(accepting.clone().carry(client, server));
            }
        });
        Ok(way)
    }

    async fn carry(self, mut client: TcpStream, server: HostId) -> Result<()> {
        let address = kernel::with(|kernel| kernel.network.ports[server].address);
        let mut node = TcpStream::connect((address, PORT)).await?;
        client.set_nodelay(true)?;
        node.set_nodelay(true)?;

        note(format_args!("a visitor connects to {}", host_name(server)));
        *self.last_change.lock() = (now(), true);

        let mut losses = self.losses.subscribe();
        tokio::select! {
            _ = copy_bidirectional(&mut client, &mut node) => return Ok(()),
            _ = losses.changed() => {}
        }

        let loss = *losses.borrow();
        match loss {
            Loss::Silent => {}
            Loss::Unnoticed => drop(client),
            Loss::Closed => return Ok(()),
        }
        sleep(SILENCE).await;
        Ok(())
    }

    /// Ends the open connections.
    pub(super) fn lose(&self, loss: Loss) {
        note(format_args!("a visitor loses its connection: {loss:?}"));
        *self.last_change.lock() = (now(), false);
        self.losses.send_replace(loss);
    }

    /// When the latest connection was made, unless it has been lost here.
    pub(super) fn works_since(&self) -> Option<Duration> {
        let (time, is_made) = *self.last_change.lock();
        is_made.then_some(time)
    }
}
