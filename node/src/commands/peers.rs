//! `sinew peers`: the members that a node knows.

use std::io::{self, IsTerminal};

use serde_json::Value;

use super::admin::{self, Admin};
use super::table::Listing;
use crate::cli::{AdminFlags, Common};
use crate::exit::Code;
use crate::human::node_name;
use crate::output::Output;

pub(crate) async fn run(flags: AdminFlags, common: Common, output: Output) -> anyhow::Result<Code> {
    let admin = Admin::find(flags, &common).await?;
    let view = admin::view(&admin, "/api/v1/peers", common.timeout()).await?;
    let rows = view.as_array().map(Vec::as_slice).unwrap_or_default();
    let listing = Listing {
        head: arranged(["NODE", "STATE", "PATH", "RTT", "REGION", "SUBSCRIPTIONS", "CLIENTS CONNECT TO", "NAME"]),
        nothing: "no other node is known here",
    };
    listing.print(output, rows, |row| *row, |row| arranged(line(row)))?;

    // Scripts read the columns, so in a pipe the relays are named beside the table.
    if !output.is_json() && !io::stdout().is_terminal() {
        for (row, relay) in rows.iter().filter_map(|row| Some((row, relay_name(row)?))) {
            output.say(format_args!("{} is relayed via {relay}", node_name(row)));
        }
    }
    Ok(Code::Ok)
}

/// Moves the name to the front on a terminal. In a pipe it stays last, because scripts count columns.
fn arranged<T>(mut columns: [T; 8]) -> [T; 8] {
    columns.rotate_right(usize::from(io::stdout().is_terminal()));
    columns
}

fn line(row: &Value) -> [String; 8] {
    let text = |name: &str| row[name].as_str().unwrap_or("-").to_owned();
    let rtt = row["rtt_us"].as_u64().map_or_else(|| "-".to_owned(), |us| format!("{:.1} ms", us as f64 / 1000.0));
    let client = row["client"].as_array().map(Vec::as_slice).unwrap_or_default();
    let client = client.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(" ");
    let interest = row["patterns"].as_u64().unwrap_or(0).to_string();
    let state = if row["blocked"].is_string() { "no-link".to_owned() } else { text("state") };
    let path = if io::stdout().is_terminal() { path_with_relay(row) } else { text("path") };
    [text("node"), state, path, rtt, text("region"), interest, client, node_name(row)]
}

fn path_with_relay(row: &Value) -> String {
    let path = row["path"].as_str().unwrap_or("-");
    plain_path(&relay_name(row).map_or_else(|| path.to_owned(), |relay| format!("{path} via {relay}")))
}

/// The node that carries the traffic to the node of this row. Releases before 0.1.7 do not name it.
pub(super) fn relay_name(row: &Value) -> Option<String> {
    row["relay"].is_object().then(|| node_name(&row["relay"]))
}

/// Links open on demand, so a connected node without one is healthy. People take the API's "none" for a fault.
fn plain_path(path: &str) -> String {
    path.strip_prefix("none, overlay ").map_or_else(|| path.to_owned(), |way| format!("idle ({way})"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_relayed_path_names_its_relay() {
        let shown = |path: &str| path_with_relay(&json!({ "path": path, "relay": { "node": "id", "name": "hub" } }));
        assert_eq!(["relayed", "none, overlay relayed"].map(shown), ["relayed via hub", "idle (relayed via hub)"]);
        assert_eq!(path_with_relay(&json!({ "path": "relayed" })), "relayed");
    }

    #[test]
    fn only_a_connected_node_without_a_link_is_idle() {
        let paths = ["none, overlay direct", "none, overlay relayed", "none", "overlay direct"];
        assert_eq!(paths.map(plain_path), ["idle (direct)", "idle (relayed)", "none", "overlay direct"]);
    }
}
