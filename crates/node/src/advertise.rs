use std::net::IpAddr;

use sinew_link::Address;

/// The client addresses to advertise to other nodes: the configured ones, or else the listeners, with `0.0.0.0` and
/// `[::]` replaced by the interface addresses that the overlay found.
///
/// Unix sockets are never advertised, and loopback addresses only if there are no others.
pub(crate) fn addresses(configured: &[Address], listeners: &[Address], overlay: &[String]) -> Vec<String> {
    if !configured.is_empty() {
        return configured.iter().map(ToString::to_string).collect();
    }
    let interfaces = interfaces(overlay);
    let mut found: Vec<Address> = Vec::new();
    for address in listeners.iter().flat_map(|listener| reachable(listener, listeners, &interfaces)) {
        if !found.contains(&address) {
            found.push(address);
        }
    }
    if found.iter().any(|address| !address.is_loopback()) {
        found.retain(|address| !address.is_loopback());
    }
    found.iter().map(ToString::to_string).collect()
}

/// The IP addresses at the head of multiaddresses, each once.
fn interfaces(overlay: &[String]) -> Vec<IpAddr> {
    let mut found = Vec::new();
    let is_own = |address: &&String| !address.contains("/p2p-circuit") && !sinew_overlay::is_websocket(address);
    for multiaddress in overlay.iter().filter(is_own) {
        let mut parts = multiaddress.split('/').skip(1);
        if let (Some("ip4" | "ip6"), Some(Ok(ip))) = (parts.next(), parts.next().map(str::parse))
            && !found.contains(&ip)
        {
            found.push(ip);
        }
    }
    found
}

fn reachable(listener: &Address, all: &[Address], interfaces: &[IpAddr]) -> Vec<Address> {
    let (host, with_host): (_, &dyn Fn(String) -> Address) = match listener {
        Address::Quic { host, port } => (host, &|host| Address::Quic { host, port: *port }),
        Address::Tls { host, port } => (host, &|host| Address::Tls { host, port: *port }),
        Address::Unix(_) | Address::Memory(_) => return Vec::new(),
    };
    match host.parse::<IpAddr>() {
        Ok(any) if any.is_unspecified() => {
            // A socket on [::] takes IPv4 too, but a record has no room for two ports at each address.
            let takes_ipv4 = any.is_ipv4() || !all.iter().any(|other| is_ipv4_wildcard_for(listener, other));
            let served = interfaces.iter().filter(|ip| if ip.is_ipv4() { takes_ipv4 } else { any.is_ipv6() });
            served.map(|ip| with_host(ip.to_string())).collect()
        }
        _ => vec![listener.clone()],
    }
}

fn is_ipv4_wildcard_for(listener: &Address, other: &Address) -> bool {
    match (listener, other) {
        (Address::Quic { .. }, Address::Quic { host, .. }) | (Address::Tls { .. }, Address::Tls { host, .. }) => {
            host == "0.0.0.0"
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(addresses: &[&str]) -> Vec<Address> {
        addresses.iter().map(|address| address.parse().expect("is an address")).collect()
    }

    const OVERLAY: [&str; 5] = [
        "/ip4/10.0.0.5/udp/4500/quic-v1/p2p/12D3KooW",
        "/ip4/10.0.0.5/tcp/4500/p2p/12D3KooW",
        "/ip6/fd00::5/tcp/4500",
        "/ip4/192.0.2.1/udp/4500/quic-v1/p2p/12D3KooW/p2p-circuit/p2p/12D3KooX",
        "/dns4/node1/tcp/4500",
    ];

    fn told(configured: &[&str], listeners: &[&str]) -> Vec<String> {
        addresses(&parse(configured), &parse(listeners), &OVERLAY.map(str::to_owned))
    }

    #[test]
    fn wildcard_addresses_expand_to_the_interface_addresses() {
        let listeners = ["quic://0.0.0.0:4400", "tls://[::]:4400", "unix:///run/s.sock", "quic://127.0.0.1:4401"];
        let expected = ["quic://10.0.0.5:4400", "tls://10.0.0.5:4400", "tls://[fd00::5]:4400"];
        assert_eq!(told(&[], &listeners), expected);
    }

    #[test]
    fn a_listener_for_each_family_advertises_each_address_once() {
        assert_eq!(
            told(&[], &["tls://0.0.0.0:4400", "tls://[::]:4400"]),
            ["tls://10.0.0.5:4400", "tls://[fd00::5]:4400"]
        );
        assert_eq!(told(&[], &["tls://0.0.0.0:1", "tls://[::]:2"]), ["tls://10.0.0.5:1", "tls://[fd00::5]:2"]);
    }

    #[test]
    fn loopback_is_advertised_if_there_is_nothing_else() {
        assert_eq!(told(&[], &["quic://127.0.0.1:4400", "unix:///run/s.sock"]), ["quic://127.0.0.1:4400"]);
    }

    #[test]
    fn configured_addresses_replace_the_listeners() {
        assert_eq!(told(&["quic://mesh.example:4400"], &["quic://0.0.0.0:4400"]), ["quic://mesh.example:4400"]);
    }
}
