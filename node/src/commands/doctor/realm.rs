//! Checks discovery and NAT status, as the node reports them.

use sinew_node::{Mesh, Settings};
use sinew_observe::api::{self, Bootstrap, Facts};
use sinew_wire::TooOld;

use super::report::Line;
use crate::human::node_names;

/// Whether other nodes can dial this one; `None` without a mesh.
pub(super) fn nat(mesh: &api::Mesh) -> Option<Line> {
    Some(match (mesh.nat.as_deref()?, mesh.relays.as_ref().map(Vec::len)) {
        ("public", _) if mesh.only_private_addresses => {
            Line::passed("nat", "local: others in its own network can dial this node, which has no public address")
        }
        ("public", _) => Line::passed("nat", "public: others can dial this node"),
        // Any member can carry a detour, without a reservation. The lines of the peers judge each path.
        ("private", None | Some(0)) if mesh.peers > Some(0) => {
            Line::passed("nat", "private: others reach this node through the nodes that it has connected to")
        }
        ("private", Some(0)) if mesh.peers == Some(0) => Line::failed(
            "nat",
            "private: others can't dial this node, and no relay keeps an address for it",
            "forward the port of the line `ports`, and name it with mesh.external; or give it a bootstrap node with \
             mesh.relay_server = true, and leave mesh.use_relays at \"when-private\"",
        ),
        ("private", Some(relays @ 1..)) => {
            Line::passed("nat", format!("private: others reach this node through {relays} relays"))
        }
        ("private", _) => Line::unknown("nat", "private: the node does not say how others reach it"),
        _ => Line::unknown("nat", "no other node has tried to dial this one yet"),
    })
}

/// Names the nodes that are refused for their release; `None` if there is none.
pub(super) fn releases(mesh: &api::Mesh) -> Option<Line> {
    let names = node_names(mesh.too_old())?;
    Some(Line::failed(
        "releases",
        format!("these nodes are running, but are refused: {names}"),
        format!("each is {TooOld}"),
    ))
}

/// Which discovery methods are configured, and whether they found nodes.
pub(super) fn discovery(config: &Settings, mesh: Option<&api::Mesh>) -> Vec<Line> {
    let listeners = config.mesh.listeners();
    if listeners.is_empty() {
        return vec![Line::passed("discovery", "the node stays alone: mesh.listen is empty")];
    }
    // A node that has joined a realm listens on more than the configuration says.
    let actual = mesh.into_iter().flat_map(|mesh| &mesh.addresses);
    let beyond_loopback = listeners.iter().chain(actual).any(|text| !Mesh::is_loopback(text));
    let mdns = config.mesh.mdns && beyond_loopback;
    let bootstrap = mesh.map(|mesh| mesh.bootstrap.as_slice()).unwrap_or_default();
    // The node may have been given addresses by flags, which the configuration here lacks.
    let named = config.mesh.bootstrap.len().max(bootstrap.len());
    let methods = match (named, mdns) {
        (0, false) => "neither bootstrap addresses nor multicast DNS".to_owned(),
        (0, true) => "multicast DNS".to_owned(),
        (_, false) => format!("{named} bootstrap addresses"),
        (_, true) => format!("{named} bootstrap addresses, and multicast DNS"),
    };
    let Some(mesh) = mesh else {
        return vec![Line::unknown(
            "discovery",
            format!("configured: {methods}; the result is unknown without the admin server"),
        )];
    };
    let Some(peers) = mesh.peers else {
        return vec![Line::unknown("discovery", format!("configured: {methods}; the node does not count its peers"))];
    };
    let lost = (mesh.lost > Some(0)).then_some("this node is cut off, or all others have failed");
    let why = mesh
        .not_joined
        .as_deref()
        .or(lost)
        .unwrap_or("fine for the first of a realm. If others are running, open this node's ports to them");
    let obstacle = (mdns && peers == 0).then(sinew_node::check_mdns_port).and_then(Result::err);
    let found = match (peers, named, obstacle) {
        (_, 0, Some(error)) => Line::failed(
            "discovery",
            format!("multicast DNS cannot start: {error}"),
            "end the program that holds the port, which `ss -ulpn` names, or give the node a bootstrap address",
        ),
        (0, 0, _) => Line::unknown("discovery", format!("no other node yet, by {methods}: {why}")),
        (0, ..) => Line::failed(
            "discovery",
            format!("no other node is found by {methods}"),
            "one address that leads to a node that is up is enough: mesh.bootstrap, the same realm, \
             and the port that `sinew doctor` names there. A secured realm also needs an invite",
        ),
        (1, ..) => Line::passed("discovery", format!("1 other node is connected; configured: {methods}")),
        _ => Line::passed("discovery", format!("{peers} other nodes are connected; configured: {methods}")),
    };
    std::iter::once(found).chain(bootstrap.iter().map(|row| bootstrap_line(row, peers))).collect()
}

/// `None` unless the node is cut off from the realm that has invited it.
pub(super) fn invite(facts: &Facts) -> Option<Line> {
    let problem = facts.not_joined()?;
    let mend = "start that node, and open port 4400 to this host, and any other port that `sinew doctor` names there. \
         Where only HTTPS gets out, join with an invite that has a wss:// address. \
         For wss://, check HTTPS_PROXY in this node's environment, the certificate and the reverse proxy";
    Some(Line::failed("invite", problem, mend))
}

/// A failing bootstrap address is harmless while nodes are connected: it may be a second address of one of them.
fn bootstrap_line(row: &Bootstrap, peers: usize) -> Line {
    let address = row.address.as_deref().unwrap_or("?");
    match (&row.node, row.failures) {
        (Some(node), _) if row.answered == Some(false) => {
            Line::passed("bootstrap", format!("{address} was not tried, because {node} is connected already"))
        }
        (Some(node), _) => Line::passed("bootstrap", format!("{address} leads to {node}")),
        _ if row.ourselves => Line::passed("bootstrap", format!("{address} is this node itself, and left alone")),
        (_, failures @ 1..) => {
            let problem = row.problem.as_deref().filter(|text| !text.is_empty()).unwrap_or("no reason is known");
            let detail = format!("{address}: {failures} attempts failed: {problem}");
            if peers > 0 {
                return Line::unknown("bootstrap", format!("{detail}; not needed now"));
            }
            let mend = "see whether that node is up and serves the same realm, whether its name leads there, \
                        and whether this is the port that `sinew doctor` names there, and is open (UDP or TCP). \
                        A node of a secured realm hangs up on nodes that have no invite";
            Line::failed("bootstrap", detail, mend)
        }
        _ => Line::unknown("bootstrap", format!("{address} is being tried")),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::report::Verdict::{Failed, Passed, Unknown};
    use super::*;
    use crate::commands::admin::answer;

    fn config(listen: &[&str], bootstrap: &[&str]) -> Settings {
        let mut config = Settings::default();
        config.mesh.listen = Some(listen.iter().map(|&text| text.to_owned()).collect());
        config.mesh.bootstrap = bootstrap.iter().map(|&text| text.to_owned()).collect();
        config
    }

    #[test]
    fn only_a_private_node_without_a_relay_fails() {
        let verdict = |nat: &str, relays: &[&str]| nat_of(&answer(json!({ "nat": nat, "relays": relays, "peers": 0 })));
        assert_eq!(verdict("public", &[]), Passed);
        assert_eq!(verdict("private", &[]), Failed);
        assert_eq!(verdict("private", &["a"]), Passed);
        assert_eq!(verdict("unknown", &[]), Unknown);
        assert_eq!(nat_of(&answer(json!({ "nat": "private", "peers": 1 }))), Passed);
        assert_eq!(nat_of(&answer(json!({ "nat": "private" }))), Unknown);
        assert!(nat(&api::Mesh::default()).is_none());
    }

    #[test]
    fn a_node_that_only_its_neighbours_have_dialled_is_not_called_public() {
        let line = nat(&answer(json!({ "nat": "public", "only_private_addresses": true }))).unwrap();
        assert!(line.verdict == Passed && line.detail.starts_with("local: "));
    }

    fn nat_of(mesh: &api::Mesh) -> super::super::report::Verdict {
        nat(mesh).expect("it has a mesh").verdict
    }

    #[test]
    fn a_node_with_bootstrap_addresses_and_no_peers_fails() {
        let loopback = ["/ip4/127.0.0.1/tcp/4500"];
        let found = |config: &Settings, mesh: &api::Mesh| discovery(config, Some(mesh)).remove(0);
        let alone = answer(json!({ "peers": 0 }));
        assert_eq!(found(&config(&loopback, &["/dns4/a/tcp/1"]), &alone).verdict, Failed);
        assert_eq!(found(&config(&loopback, &[]), &alone).verdict, Unknown);
        assert_eq!(found(&config(&loopback, &["/dns4/a/tcp/1"]), &answer(json!({ "peers": 2 }))).verdict, Passed);
        assert_eq!(found(&config(&loopback, &["/dns4/a/tcp/1"]), &answer(json!({}))).verdict, Unknown);
        assert_eq!(found(&config(&[], &[]), &api::Mesh::default()).verdict, Passed);
        assert_eq!(discovery(&config(&loopback, &[]), None).remove(0).verdict, Unknown);
    }

    #[test]
    fn multicast_dns_counts_only_beyond_loopback() {
        let found =
            |listen: &str| discovery(&config(&[listen], &[]), Some(&answer(json!({ "peers": 1 })))).remove(0).detail;
        assert!(found("/ip4/0.0.0.0/tcp/4500").ends_with("multicast DNS"));
        assert!(found("/ip4/127.0.0.1/tcp/4500").contains("neither"));
    }

    #[test]
    fn each_bootstrap_address_is_judged() {
        let verdict = |row: Bootstrap| bootstrap_line(&row, 0).verdict;
        assert_eq!(verdict(answer(json!({ "address": "a", "node": "12D", "failures": 0 }))), Passed);
        assert_eq!(verdict(answer(json!({ "address": "a", "ourselves": true, "failures": 3 }))), Passed);
        assert_eq!(verdict(answer(json!({ "address": "a", "ourselves": false, "failures": 0 }))), Unknown);
        let untried = bootstrap_line(&answer(json!({ "address": "a", "node": "12D", "answered": false })), 1);
        assert!(untried.detail.contains("not tried"), "{}", untried.detail);
        let row = answer(json!({ "address": "a", "failures": 2, "problem": "refused" }));
        assert_eq!(bootstrap_line(&row, 1).verdict, Unknown, "another one leads to a node");
        let failed = bootstrap_line(&row, 0);
        assert_eq!((failed.verdict, failed.detail.as_str()), (Failed, "a: 2 attempts failed: refused"));
    }
}
