use std::net::SocketAddr;

use sinew_link::Address;

use super::{Invalid, Settings, name};

impl Settings {
    /// The configuration of node `index` among several on this host. Every port except 0 is increased by `index`. The
    /// node gets its own subdirectory of the data directory (`node-0`, `node-1`), and a numbered name (`host-1`,
    /// `host-2`).
    ///
    /// Fails if a port would exceed 65535, or if a Unix socket or identity file is configured: nodes can't share those.
    pub fn nth(&self, index: u16) -> Result<Self, Invalid> {
        let mut config = self.clone();
        if self.identity.is_some() {
            return Err(Invalid { key: "identity", problem: "can't be shared by several nodes".to_owned() });
        }
        config.name = Some(name::sanitize(&self.node_name(), &format!("-{}", u32::from(index) + 1)));
        config.join_file = self.join_path();
        config.data_dir = self.data_dir.as_ref().map(|dir| dir.join(format!("node-{index}")));
        config.admin = match self.admin {
            Some(admin) => Some(SocketAddr::new(admin.ip(), shift("admin", admin.port(), index)?)),
            None => None,
        };
        config.listen = match &self.listen {
            Some(listen) => Some(listen.iter().map(|address| nth_address(address, index)).collect::<Result<_, _>>()?),
            None => {
                let defaults = Self { listen: None, data_dir: None, ..self.clone() }.listeners();
                let shifted = defaults.iter().map(|address| nth_address(address, index));
                let mut listen = shifted.collect::<Result<Vec<_>, _>>()?;
                listen.extend(config.default_socket());
                Some(listen)
            }
        };
        let mesh = self.mesh.listeners();
        let shifted = mesh.iter().map(|multiaddress| nth_multiaddress(multiaddress, index));
        config.mesh.listen = Some(shifted.collect::<Result<_, _>>()?);
        for address in config.protocol_listeners.iter_mut().chain(&mut config.protocol_advertise) {
            *address = address.with_port(shift("protocols.listen", address.port(), index)?);
        }
        config.http_local_port = self.http_local_port.map(|port| shift("http.local_port", port, index)).transpose()?;
        Ok(config)
    }
}

fn nth_address(address: &Address, index: u16) -> Result<Address, Invalid> {
    let port_of = |port| shift("listen", port, index);
    Ok(match address {
        Address::Quic { host, port } => Address::Quic { host: host.clone(), port: port_of(*port)? },
        Address::Tls { host, port } => Address::Tls { host: host.clone(), port: port_of(*port)? },
        Address::Unix(_) | Address::Memory(_) => {
            return Err(Invalid { key: "listen", problem: format!("{address} can't be shared by several nodes") });
        }
    })
}

/// The port follows the part `udp` or `tcp`.
fn nth_multiaddress(multiaddress: &str, index: u16) -> Result<String, Invalid> {
    let mut parts: Vec<String> = multiaddress.split('/').map(str::to_owned).collect();
    for i in 1..parts.len() {
        if matches!(parts[i - 1].as_str(), "udp" | "tcp")
            && let Ok(port) = parts[i].parse()
        {
            parts[i] = shift("mesh.listen", port, index)?.to_string();
        }
    }
    Ok(parts.join("/"))
}

fn shift(key: &'static str, port: u16, index: u16) -> Result<u16, Invalid> {
    if port == 0 {
        return Ok(0);
    }
    let problem = || Invalid { key, problem: format!("port {port} leaves no room for {} nodes", u32::from(index) + 1) };
    port.checked_add(index).ok_or_else(problem)
}

#[cfg(test)]
mod tests {
    use sinew_link::DEFAULT_PORT;

    use super::*;

    #[test]
    fn the_third_node_has_its_own_ports_and_directory() {
        let first = Settings { data_dir: Some("/var/lib/sinew".into()), ..Settings::default() };
        let third = first.nth(2).expect("there is room");
        let listen = third.listeners().iter().map(ToString::to_string).collect::<Vec<_>>();
        assert_eq!(
            listen,
            [
                format!("quic://127.0.0.1:{}", DEFAULT_PORT + 2),
                format!("tls://127.0.0.1:{}", DEFAULT_PORT + 2),
                "unix:///var/lib/sinew/node-2/sinew.sock".to_owned()
            ]
        );
        assert_eq!(third.mesh.listeners(), ["/ip4/127.0.0.1/udp/4502/quic-v1", "/ip4/127.0.0.1/tcp/4502"]);
        assert_eq!(third.admin, Some(SocketAddr::from(([127, 0, 0, 1], 4602))));
        third.validate().expect("is valid");
    }

    #[test]
    fn port_zero_stays_zero_and_unshareable_settings_are_refused() {
        let mut config =
            Settings { listen: Some(vec!["quic://127.0.0.1:0".parse().expect("an address")]), ..Settings::default() };
        config.mesh.listen = Some(vec!["/ip4/127.0.0.1/tcp/0".to_owned()]);
        let second = config.nth(1).expect("there is room");
        assert_eq!(second.listen, config.listen);
        assert_eq!(second.mesh.listen, config.mesh.listen);
        let key = |config: &Settings| config.nth(1).expect_err("is refused").key;
        config.admin = Some(SocketAddr::from(([127, 0, 0, 1], 65535)));
        assert_eq!(key(&config), "admin");
        config.admin = None;
        config.listen = Some(vec![Address::Unix("/run/s.sock".into())]);
        assert_eq!(key(&config), "listen");
        config.identity = Some("/etc/key".into());
        assert_eq!(key(&config), "identity");
    }
}
