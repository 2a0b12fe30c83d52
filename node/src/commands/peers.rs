//! `sinew peers`: the members that a node knows.

use std::io::{self, IsTerminal};

use sinew_observe::api::Peer;

use super::admin::{self, Admin, Verbatim};
use super::table::Listing;
use crate::cli::{AdminFlags, Common};
use crate::exit::Code;
use crate::human::{cell, node_name};
use crate::output::Output;

pub(crate) async fn run(flags: AdminFlags, common: Common, output: Output) -> anyhow::Result<Code> {
    let admin = Admin::find(flags, &common).await?;
    let rows: Vec<Verbatim<Peer>> = admin::view(&admin, "/api/v1/peers", common.timeout()).await?;
    let listing = Listing {
        head: arranged(["NODE", "STATE", "PATH", "RTT", "REGION", "SUBSCRIPTIONS", "CLIENTS CONNECT TO", "NAME"]),
        nothing: "no other node is known here",
    };
    listing.print(output, &rows, |row| *row, |row| arranged(line(row)))?;

    // Scripts read the columns, so in a pipe the relays are named beside the table.
    if !output.is_json() && !io::stdout().is_terminal() {
        for (row, relay) in rows.iter().filter_map(|row| Some((row, relay_name(row)?))) {
            output.say(format_args!("{} is relayed via {relay}", node_name(&row.id)));
        }
    }
    Ok(Code::Ok)
}

/// Moves the name to the front on a terminal. In a pipe it stays last, because scripts count columns.
fn arranged<T>(mut columns: [T; 8]) -> [T; 8] {
    columns.rotate_right(usize::from(io::stdout().is_terminal()));
    columns
}

fn line(row: &Peer) -> [String; 8] {
    let text = |text: &Option<String>| text.as_deref().unwrap_or("-").to_owned();
    let rtt = row.traffic.as_ref().and_then(|traffic| traffic.rtt_us).map(|us| format!("{:.1} ms", us as f64 / 1000.0));
    let interest = cell(row.traffic.as_ref().and_then(|traffic| traffic.patterns));
    let state = if row.blocked().is_some() { "no-link".to_owned() } else { text(&row.state) };
    let path = if io::stdout().is_terminal() { path_with_relay(row) } else { text(&row.path) };
    [text(&row.id.node), state, path, cell(rtt), text(&row.region), interest, row.client.join(" "), node_name(&row.id)]
}

fn path_with_relay(row: &Peer) -> String {
    let path = row.path.as_deref().unwrap_or("-");
    plain_path(&relay_name(row).map_or_else(|| path.to_owned(), |relay| format!("{path} via {relay}")))
}

/// The node that carries the traffic to the node of this row.
pub(super) fn relay_name(row: &Peer) -> Option<String> {
    row.traffic.as_ref()?.relay.as_ref().map(node_name)
}

/// Links open on demand, so a connected node without one is healthy. People take the API's "none" for a fault.
fn plain_path(path: &str) -> String {
    path.strip_prefix("none, overlay ").map_or_else(|| path.to_owned(), |way| format!("idle ({way})"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::commands::admin::answer;

    #[test]
    fn a_relayed_path_names_its_relay() {
        let shown =
            |path: &str| path_with_relay(&answer(json!({ "path": path, "relay": { "node": "id", "name": "hub" } })));
        assert_eq!(["relayed", "none, overlay relayed"].map(shown), ["relayed via hub", "idle (relayed via hub)"]);
        assert_eq!(path_with_relay(&answer(json!({ "path": "relayed" }))), "relayed");
    }

    #[test]
    fn only_a_connected_node_without_a_link_is_idle() {
        let paths = ["none, overlay direct", "none, overlay relayed", "none", "overlay direct"];
        assert_eq!(paths.map(plain_path), ["idle (direct)", "idle (relayed)", "none", "overlay direct"]);
    }
}
