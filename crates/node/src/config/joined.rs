//! The settings of a node that has joined a realm with an access list.

use std::net::{IpAddr, Ipv6Addr, UdpSocket};
use std::path::PathBuf;

use sinew_access::JoinFile;
use sinew_link::Address;

use super::Settings;
use super::invite::Given;

/// The join file's name in the data directory.
pub(crate) const JOIN_NAME: &str = "join";

impl Settings {
    /// The join file, if one is configured or the data directory has one.
    pub(crate) fn join_path(&self) -> Option<PathBuf> {
        let stored = || Some(self.data_dir.as_ref()?.join(JOIN_NAME)).filter(|path| path.symlink_metadata().is_ok());
        self.named_join_file().or_else(stored)
    }

    /// The join file that `invite` or `join_file` names.
    #[doc(hidden)]
    pub fn named_join_file(&self) -> Option<PathBuf> {
        let Some(invite) = &self.invite else { return self.join_file.clone() };
        if let Ok(Given::Path(path)) = Given::parse(invite.reveal()) { Some(path) } else { None }
    }

    /// The join file whose text is in `invite`.
    pub(crate) fn join_text(&self) -> Option<JoinFile> {
        if let Ok(Given::Text(file)) = Given::parse(self.invite.as_ref()?.reveal()) { Some(*file) } else { None }
    }

    /// Whether the node has an invite, in a setting or in its data directory.
    #[doc(hidden)]
    pub fn has_invite(&self) -> bool {
        self.invite.is_some() || self.join_path().is_some()
    }

    /// Whether the node may have listeners that other hosts can reach.
    pub(crate) fn may_be_public(&self) -> bool {
        self.open || self.has_invite()
    }

    /// A node that has joined listens on all interfaces by default, with IPv4 and IPv6. Its ports for clients then
    /// serve the mesh too, so that a firewall has to open only these.
    pub(crate) fn with_joined_defaults(&self) -> Self {
        if self.has_invite() { self.on_all_interfaces(has_ipv6()) } else { self.clone() }
    }

    fn on_all_interfaces(&self, ipv6: bool) -> Self {
        let mut settings = self.clone();
        let families = &[("ip4", "0.0.0.0"), ("ip6", "::")][..if ipv6 { 2 } else { 1 }];
        if self.listen.is_none() {
            let (defaults, listen) = (self.listeners(), settings.listen.insert(Vec::new()));
            for (_, any) in families {
                for mut address in defaults.clone() {
                    if let Address::Quic { host, .. } | Address::Tls { host, .. } = &mut address {
                        *host = (*any).to_owned();
                    }
                    if !listen.contains(&address) {
                        listen.push(address);
                    }
                }
            }
        }
        if self.mesh.listen.is_none() && !settings.listeners().iter().all(Address::is_loopback) {
            let of_family = |(family, any): &(&str, &str)| {
                let host = format!("{family}/{any}");
                self.mesh.listeners().into_iter().map(move |address| address.replace("ip4/127.0.0.1", &host))
            };
            let mut listen: Vec<_> = families.iter().flat_map(of_family).collect();
            let clients = settings.listeners();
            for address in clients.iter().flat_map(|listener| as_multiaddresses(listener, &clients)) {
                if !listen.contains(&address) {
                    listen.push(address);
                }
            }
            settings.mesh.listen = Some(listen);
        }
        settings
    }
}

/// Nothing for a listener that other hosts cannot reach, or whose address is not known before it is bound.
fn as_multiaddresses(listener: &Address, all: &[Address]) -> Vec<String> {
    let (host, port, tail) = match listener {
        Address::Quic { host, port: port @ 1.. } => (host, port, "udp/PORT/quic-v1"),
        Address::Tls { host, port: port @ 1.. } => (host, port, "tcp/PORT"),
        _ => return Vec::new(),
    };
    let hosts = match host.parse() {
        _ if listener.is_loopback() => Vec::new(),
        Ok(IpAddr::V6(Ipv6Addr::UNSPECIFIED)) if !listener.shares_port_with_ipv4(all) => {
            vec!["ip4/0.0.0.0".to_owned(), "ip6/::".to_owned()]
        }
        Ok(IpAddr::V6(ip)) => vec![format!("ip6/{ip}")],
        Ok(IpAddr::V4(ip)) => vec![format!("ip4/{ip}")],
        Err(_) => Vec::new(),
    };
    hosts.iter().map(|host| format!("/{host}/{}", tail.replace("PORT", &port.to_string()))).collect()
}

/// Whether the host has IPv6. Where it is only switched off, `[::]` can still be bound, but not `[::1]`.
pub(super) fn has_ipv6() -> bool {
    UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listeners(ipv6: bool) -> Vec<String> {
        let settings = Settings::default().on_all_interfaces(ipv6);
        settings.listeners().iter().map(Address::to_string).chain(settings.mesh_listeners()).collect()
    }

    #[test]
    fn every_default_listener_has_both_families_if_the_host_has() {
        let (quic, tls) = ("quic://0.0.0.0:4400", "tls://0.0.0.0:4400");
        let (udp, tcp) = ("/ip4/0.0.0.0/udp/4500/quic-v1", "/ip4/0.0.0.0/tcp/4500");
        let (shared_udp, shared_tcp) = ("/ip4/0.0.0.0/udp/4400/quic-v1", "/ip4/0.0.0.0/tcp/4400");
        assert_eq!(listeners(false), [quic, tls, udp, tcp, shared_udp, shared_tcp]);
        let both = [
            quic,
            tls,
            "quic://[::]:4400",
            "tls://[::]:4400",
            udp,
            tcp,
            "/ip6/::/udp/4500/quic-v1",
            "/ip6/::/tcp/4500",
            shared_udp,
            shared_tcp,
            "/ip6/::/udp/4400/quic-v1",
            "/ip6/::/tcp/4400",
        ];
        assert_eq!(listeners(true), both);
    }

    #[test]
    fn only_public_listeners_with_a_fixed_address_serve_the_mesh_and_only_by_default() {
        let listen = ["quic://127.0.0.1:1", "tls://0.0.0.0:0", "tls://host.example:2", "quic://10.0.0.5:3"];
        let mut settings =
            Settings { listen: Some(listen.map(|text| text.parse().unwrap()).into()), ..Settings::default() };
        assert_eq!(settings.on_all_interfaces(false).mesh_listeners()[2..], ["/ip4/10.0.0.5/udp/3/quic-v1"]);

        for explicit in [vec![], vec!["/ip4/0.0.0.0/tcp/4500".to_owned()]] {
            settings.mesh.listen = Some(explicit.clone());
            assert_eq!(settings.on_all_interfaces(false).mesh_listeners(), explicit);
        }
    }
}
