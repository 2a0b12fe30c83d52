//! The settings of a node that meets the other programs on its host.

use sinew_link::Address;

use super::joined::has_ipv6;
use super::{Mesh, Settings};

impl Settings {
    /// With `mesh.meet`, an embedded node opens the ports that other nodes need. They are on loopback, unless the node
    /// is open or has an invite. An invite implies `mesh.meet`.
    pub(crate) fn with_meeting_defaults(mut self) -> Self {
        // An embedded node that joins through the default port of its own host has always shared that port.
        let default_port = Mesh::default().listeners();
        let only_joins_own_host =
            !self.mesh.bootstrap.is_empty() && self.mesh.bootstrap.iter().all(|address| default_port.contains(address));
        if only_joins_own_host && self.mesh.listen.is_none() && self.is_in_memory() {
            self.meet = true;
            self.mesh.bootstrap.clear();
            self.mesh.listen = Some(default_port);
            return self;
        }

        if self.mesh.listen.is_some() {
            return self;
        }

        // An invite shows that a realm exists. With a public listener, the node has the defaults of a daemon for that.
        let is_embedded = self.is_embedded();
        self.meet |= is_embedded && self.has_invite() && self.listeners().iter().all(Address::is_loopback);
        if !self.meet {
            return self;
        }

        // A daemon that has joined a realm keeps its own defaults, which share its ports for clients.
        if !is_embedded && self.with_joined_defaults().mesh.listen.is_some() {
            return self;
        }

        let hosts: &[_] = match self.may_be_public() {
            true if has_ipv6() => &[("ip4", "0.0.0.0"), ("ip6", "::")],
            true => &[("ip4", "0.0.0.0")],
            false => &[("ip4", "127.0.0.1")],
        };
        let needs_links = self.is_in_memory();

        for &(family, host) in hosts {
            let head = format!("{family}/{host}");
            let listeners = default_port.iter().map(|address| address.replace("ip4/127.0.0.1", &head));
            self.mesh.listen.get_or_insert_default().extend(listeners);

            // Messages between nodes go through their client listeners.
            if needs_links {
                let links =
                    [Address::Quic { host: host.to_owned(), port: 0 }, Address::Tls { host: host.to_owned(), port: 0 }];
                self.listen.get_or_insert_default().extend(links);
            }
        }
        self
    }
}
