//! Checks the path to another node, and explains one that is not direct.

use std::time::Duration;

use futures::future::join_all;
use sinew_link::{Dialer, Identity, LinkConfig};
use sinew_node::Address;
use sinew_observe::api::{Mesh, Peer};
use tokio::time::timeout;

use super::probe::probe;
use super::report::Line;
use crate::commands::peers::relay_name;
use crate::human::node_name;

/// Probes a member's client listeners, which carry the messages between nodes. `own` is the state of our own mesh.
pub(super) async fn line_of(row: &Peer, own: &Mesh, limit: Duration) -> Line {
    let id = row.id.node.as_deref().unwrap_or("?");
    let name = if row.id.name.is_some() { format!("{id} ({})", node_name(&row.id)) } else { id.to_owned() };
    let by_node = row.tried.iter().cloned();

    if let Some(reason) = row.blocked() {
        let mend = "check that node's log; if the link is refused, restart the node that was started last";
        let line = Line::failed("peer", format!("cannot link to {name}, which is up: {reason}"), mend);
        return Line { tried: by_node.collect(), ..line };
    }

    let addresses: Vec<Address> = row.client.iter().filter_map(|text| text.parse().ok()).collect();
    match find(id, &addresses, limit).await {
        Ok(address) => Line::passed("peer", format!("{name} answers on {address}")),
        Err(tried) => Line { tried: tried.into_iter().chain(by_node).collect(), ..unanswered(&name, row, own) },
    }
}

/// The first address at which this very node answers, or what came of each.
async fn find<'a>(id: &str, addresses: &'a [Address], limit: Duration) -> Result<&'a Address, Vec<String>> {
    let answers = join_all(addresses.iter().map(|address| probe(address, limit))).await;
    let dialer = Dialer::new(Identity::generate(), LinkConfig::default());
    let mut tried = Vec::new();

    for (address, answer) in addresses.iter().zip(answers) {
        if let Err(error) = answer {
            tried.push(format!("{address}: {error:#}"));
            continue;
        }

        // A private address may lead to another host here than there, so only a handshake tells who has answered.
        tried.push(match timeout(limit, dialer.dial(address)).await {
            Ok(Ok(link)) if link.peer().to_string() == id => return Ok(address),
            Ok(Ok(link)) => format!("{address}: another node answers there: {}", link.peer()),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("{address}: something answers, but completes no handshake"),
        });
    }
    Err(tried)
}

/// Judges a member whose client port does not answer.
fn unanswered(name: &str, row: &Peer, own: &Mesh) -> Line {
    let through = |route: &str| {
        Line::passed("peer", format!("{name} is reached through {route}; its client port does not answer"))
    };

    match row.path.as_deref().unwrap_or("unknown") {
        "relayed" | "none, overlay relayed" => {
            let relay = relay_name(row).map_or_else(|| "a relay".to_owned(), |relay| format!("a relay ({relay})"));
            Line { mend: Some(ip_versions_differ(row, own).unwrap_or_else(|| why_no_hole(own))), ..through(&relay) }
        }
        // For a member that is not behind a NAT, this path points to a firewall or a wrong advertised address.
        "overlay direct" | "none, overlay direct" if is_behind_nat(row) => through("the connection of the membership"),
        "unix" | "quic" | "tls" => through("an open link"),
        "wss" => through("a WebSocket"),
        "none, overlay direct" if row.connected_at().is_some_and(is_websocket) => through("a WebSocket"),
        path => Line::failed(
            "peer",
            format!("{name} (path: {path}) answers on none of its advertised addresses"),
            ip_versions_differ(row, own).as_deref().unwrap_or(
                "if it is running, open its client port (4400, UDP or TCP) to this host, or set mesh.advertise on it. \
                 If it is behind a NAT, open this host's port instead",
            ),
        ),
    }
}

/// The advice if the two nodes have no version of IP in common. No open port helps then.
fn ip_versions_differ(row: &Peer, own: &Mesh) -> Option<String> {
    let ours = only_ip_version(&own.addresses)?;
    let theirs = only_ip_version(&row.mesh).filter(|theirs| *theirs != ours)?;

    Some(format!(
        "this node has only {ours} addresses, and that node has only {theirs} addresses. For a direct path, give one of \
         the two hosts an address of the other kind, and let its node listen there"
    ))
}

fn why_no_hole(own: &Mesh) -> String {
    let why = if own.symmetric_nat {
        "this node's NAT takes a new port for each destination, so no hole can be punched"
    } else {
        "no hole could be punched: a firewall drops UDP, or a NAT takes a new port for each destination"
    };
    format!("{why}. For a direct path, open or forward the port that `sinew doctor` names on either node")
}

/// The version of IP that all the direct addresses in a list have. A name may stand for both versions.
fn only_ip_version(addresses: &[String]) -> Option<&'static str> {
    let direct = addresses.iter().filter(|address| !address.contains("/p2p-circuit"));
    let mut versions = direct.map(|address| match address.split('/').nth(1) {
        Some("ip4" | "dns4") => Some("IPv4"),
        Some("ip6" | "dns6") => Some("IPv6"),
        _ => None,
    });

    let first = versions.next()?;
    first.filter(|_| versions.all(|version| version == first))
}

/// Whether the member has an address at a relay, or is connected from a host that it does not advertise.
fn is_behind_nat(row: &Peer) -> bool {
    let is_advertised = |at: &str| row.mesh.iter().any(|own| own.split('/').nth(2) == at.split('/').nth(2));

    row.mesh.iter().any(|address| address.contains("/p2p-circuit"))
        || row.connected_at().is_some_and(|at| !is_advertised(at))
}

fn is_websocket(multiaddress: &str) -> bool {
    multiaddress.split('/').any(|part| matches!(part, "wss" | "x-parity-wss"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::report::Verdict;
    use super::*;
    use crate::commands::admin::answer;

    #[test]
    fn hosts_without_a_common_version_of_ip_are_not_told_to_forward_a_port() {
        let own = answer(json!({ "addresses": ["/ip4/10.0.0.1/tcp/4500"] }));
        let line = |mesh: &[&str]| {
            let row = answer(json!({ "path": "relayed", "mesh": mesh, "relay": { "node": "id", "name": "hub" } }));
            unanswered("hall", &row, &own)
        };

        let apart = line(&["/ip6/2001:db8::1/tcp/4500", "/ip4/203.0.113.1/tcp/4500/p2p/x/p2p-circuit"]);
        assert!(apart.detail.starts_with("hall is reached through a relay (hub)"));
        assert!(apart.mend.unwrap().starts_with("this node has only IPv4 addresses, and that node has only IPv6"));

        let lost = unanswered("hall", &answer(json!({ "path": "none", "mesh": ["/ip6/2001:db8::1/tcp/4500"] })), &own);
        assert!(lost.mend.unwrap().starts_with("this node has only IPv4"));

        let both = line(&["/ip6/2001:db8::1/tcp/4500", "/ip4/10.0.0.2/tcp/4500"]);
        assert!(both.mend.unwrap().contains("forward the port"));
    }

    #[tokio::test]
    async fn a_member_behind_nat_passes_while_its_path_works() {
        let line = async |state: &str, path: &str, blocked: Option<&str>| {
            let row = answer(json!({ "node": "id", "name": "hall", "state": state, "path": path, "blocked": blocked }));
            line_of(&row, &Mesh::default(), Duration::ZERO).await
        };
        for path in ["relayed", "none, overlay relayed", "quic"] {
            assert_eq!(line("up", path, None).await.verdict, Verdict::Passed, "{path}");
            assert_eq!(line("up", path, Some("refused")).await.verdict, Verdict::Failed, "{path}");
        }
        assert!(line("up", "relayed", None).await.detail.starts_with("id (hall) is reached through a relay"));
        let punched = answer(json!({ "path": "overlay direct", "mesh": ["/dns4/relay/tcp/4500/p2p/x/p2p-circuit"] }));
        assert_eq!(line_of(&punched, &Mesh::default(), Duration::ZERO).await.verdict, Verdict::Passed);
        for state in ["up", "down"] {
            assert_eq!(line(state, "none", None).await.verdict, Verdict::Failed);
        }
    }
}
