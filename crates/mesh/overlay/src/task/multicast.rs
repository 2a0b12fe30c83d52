//! Runs multicast DNS whenever the host allows it.
//!
//! libp2p opens its sockets once, when an interface comes up, and tells nobody if that fails.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use libp2p::core::transport::ListenerId;
use libp2p::mdns;
use libp2p::swarm::behaviour::NewListenAddr;
use libp2p::swarm::{FromSwarm, NetworkBehaviour};
use socket2::{Domain, Socket, Type};

use super::Task;

const PORT: u16 = 5353;

/// Whether this process could share the port of multicast DNS.
///
/// # Errors
/// Usually, another program holds the port and does not share it. The text names the port.
pub fn check_mdns_port() -> io::Result<()> {
    let bind = || {
        let socket = Socket::new(Domain::IPV4, Type::DGRAM, None)?;
        socket.set_reuse_address(true)?;
        #[cfg(unix)]
        socket.set_reuse_port(true)?;
        socket.bind(&SocketAddr::from((Ipv4Addr::UNSPECIFIED, PORT)).into())
    };
    bind().map_err(|error| io::Error::new(error.kind(), format!("cannot bind UDP port {PORT}: {error}")))
}

impl Task {
    /// Starts or stops multicast DNS. Call it when an interface comes up, and periodically while `lacks_mdns` is set.
    pub(super) fn review_mdns(&mut self) {
        if !self.config.mdns {
            return;
        }

        let result = check_mdns_port().and_then(|()| self.start_mdns());
        match (&result, self.lacks_mdns) {
            (Ok(()), true) => tracing::info!("multicast DNS works again"),
            (Err(error), false) => {
                tracing::warn!(%error, "multicast DNS is off, and starts as soon as it can");
                self.swarm.behaviour_mut().mdns = None.into();
                self.nearby.clear();
            }
            _ => {}
        }
        self.lacks_mdns = result.is_err();
    }

    fn start_mdns(&mut self) -> io::Result<()> {
        if self.swarm.behaviour().mdns.is_enabled() {
            return Ok(());
        }

        let mut started = mdns::tokio::Behaviour::new(mdns::Config::default(), self.libp2p_id).map_err(|error| {
            io::Error::new(error.kind(), format!("cannot watch the interfaces, which needs netlink on Linux: {error}"))
        })?;

        let listener_id = ListenerId::next();
        for addr in self.swarm.listeners() {
            started.on_swarm_event(FromSwarm::NewListenAddr(NewListenAddr { listener_id, addr }));
        }
        self.swarm.behaviour_mut().mdns = Some(started).into();
        Ok(())
    }
}
