//! Names the ports that a firewall has to open for a node.

use sinew_node::Address;

use super::report::Line;

/// `clients` are the node's listeners, and `mesh` the direct addresses of its overlay, with its host's own ones last.
/// `only_dials` says that the node has found its realm although nobody can dial it.
pub(super) fn line(clients: &[Address], mesh: &[Address], is_embedded: bool, only_dials: bool) -> Option<Line> {
    let (own_host, _) = socket(mesh.last()?)?;
    if mesh.iter().all(Address::is_loopback) {
        return Some(Line::passed("ports", "none has to be open, because only this host can reach the mesh"));
    }

    let of_clients = numbers(clients.iter().filter(|address| !address.is_loopback()));
    let of_mesh = numbers(mesh.iter().filter(|address| socket(address).is_some_and(|(host, _)| host == own_host)));
    let needed = if of_clients.iter().any(|port| of_mesh.contains(port)) {
        of_clients
    } else if is_embedded {
        of_mesh
    } else {
        [of_clients, of_mesh].concat()
    };

    let names: Vec<_> = needed.iter().map(u16::to_string).collect();
    let noun = if names.len() == 1 { "port" } else { "ports" };
    let ports = format!("{noun} {}", names.join(" and "));
    if only_dials {
        let detail = format!("this node works with no open port. To let other nodes dial it, open or forward {ports}");
        return Some(Line::passed("ports", detail));
    }
    Some(Line::passed("ports", format!("other nodes must reach {ports} of this host")))
}

fn socket(address: &Address) -> Option<(&str, u16)> {
    let (Address::Quic { host, port } | Address::Tls { host, port }) = address else { return None };
    Some((host, *port))
}

fn numbers<'a>(addresses: impl Iterator<Item = &'a Address>) -> Vec<u16> {
    let mut ports: Vec<_> = addresses.filter_map(socket).map(|(_, port)| port).collect();
    ports.sort_unstable();
    ports.dedup();
    ports
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(clients: &str, mesh: &str, is_embedded: bool) -> String {
        let parse = |all: &str| all.split(' ').map(|at| format!("quic://{at}").parse().unwrap()).collect::<Vec<_>>();
        line(&parse(clients), &parse(mesh), is_embedded, false).unwrap().detail
    }

    #[test]
    fn a_shared_port_is_the_only_one_that_a_node_needs() {
        assert!(said("0.0.0.0:4400", "10.0.0.2:4400 10.0.0.2:4500", false).contains("reach port 4400 of"));
        assert!(said("0.0.0.0:4400", "203.0.113.1:31000 10.0.0.2:4500", false).contains("ports 4400 and 4500 of"));
        assert!(said("0.0.0.0:39001", "10.0.0.2:4500", true).contains("reach port 4500 of"));
        assert!(said("127.0.0.1:4400", "127.0.0.1:4500", false).starts_with("none"));
    }

    #[test]
    fn a_node_behind_a_nat_needs_no_open_port() {
        let own = ["quic://192.168.1.2:4400".parse().unwrap()];
        let detail = line(&own, &own, false, true).unwrap().detail;
        assert!(detail.contains("no open port") && detail.ends_with("forward port 4400"), "{detail}");
    }
}
