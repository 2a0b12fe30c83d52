//! `sinew clients`: the clients connected to a node.

use serde_json::Value;

use super::admin::{self, Admin};
use super::table::Listing;
use crate::cli::{Clients, Common};
use crate::exit::Code;
use crate::human::{age, fill, short};
use crate::output::Output;

pub(super) async fn run(clients: Clients, common: Common, output: Output) -> anyhow::Result<Code> {
    let admin = Admin::find(clients.admin, &common).await?;
    let view = admin::view(&admin, "/api/v1/clients", common.timeout()).await?;
    let is_slow = |row: &Value| fullest(row).is_some() || number(row, "missed") > 0;
    let mut rows: Vec<_> = view.as_array().into_iter().flatten().filter(|row| !clients.slow || is_slow(row)).collect();
    rows.sort_by_key(|row| number(row, "session"));
    let listing = Listing {
        head: ["ID", "NAME", "PEER", "ACCESS", "PROTOCOL", "VIA", "FROM", "AGE", "SUBS", "QUEUED", "MISSED", "SLOWEST"],
        nothing: if clients.slow { "every client keeps up" } else { "no client is connected" },
    };
    listing.print(output, rows, |row| *row, |row| cells(row))?;
    Ok(Code::Ok)
}

fn number(row: &Value, key: &str) -> u64 {
    row[key].as_u64().unwrap_or(0)
}

/// The pattern and fill level, in percent, of the client's fullest slow subscription.
fn fullest(row: &Value) -> Option<(&str, f64)> {
    let slow = row["slow"].as_array()?.iter();
    let levels =
        slow.map(|one| (one["pattern"].as_str().unwrap_or("?"), fill(number(one, "queued"), number(one, "capacity"))));
    levels.max_by(|a, b| a.1.total_cmp(&b.1))
}

fn cells(row: &Value) -> [String; 12] {
    let text = |key: &str| row[key].as_str().filter(|text| !text.is_empty()).unwrap_or("-").to_owned();
    let count = |key| number(row, key).to_string();
    [
        count("session"),
        text("name"),
        short(&text("peer")),
        text("access_name"),
        text("protocol"),
        text("transport"),
        text("remote"),
        age(number(row, "connected_seconds")),
        count("subscriptions"),
        count("queued"),
        count("missed"),
        fullest(row).map_or_else(|| "-".to_owned(), |(pattern, percent)| format!("{pattern} ({percent:.0} % full)")),
    ]
}
