//! `sinew clients`: the clients connected to a node.

use sinew_observe::api::{Client, SlowSubscription};

use super::admin::{self, Admin, Verbatim};
use super::table::Listing;
use crate::cli::{Clients, Common};
use crate::exit::Code;
use crate::human::{age, cell, fill, short};
use crate::output::Output;

pub(super) async fn run(clients: Clients, common: Common, output: Output) -> anyhow::Result<Code> {
    let admin = Admin::find(clients.admin, &common).await?;
    let view: Vec<Verbatim<Client>> = admin::view(&admin, "/api/v1/clients", common.timeout()).await?;
    let keeps_up = |row: &Client| row.slow.is_empty() && row.missed == Some(0);
    let mut rows: Vec<_> = view.iter().filter(|row| !(clients.slow && keeps_up(row))).collect();
    rows.sort_by_key(|row| row.session);
    let listing = Listing {
        head: ["ID", "NAME", "PEER", "ACCESS", "PROTOCOL", "VIA", "FROM", "AGE", "SUBS", "QUEUED", "MISSED", "SLOWEST"],
        nothing: if clients.slow { "every client keeps up" } else { "no client is connected" },
    };
    listing.print(output, rows, |row| *row, |row| cells(row))?;
    Ok(Code::Ok)
}

/// The pattern and fill level, in percent, of the client's fullest slow subscription.
fn fullest(row: &Client) -> Option<(&String, f64)> {
    let level = |one: &SlowSubscription| Some(fill(one.queued?, one.capacity?));
    row.slow.iter().filter_map(|one| one.pattern.as_ref().zip(level(one))).max_by(|a, b| a.1.total_cmp(&b.1))
}

fn cells(row: &Client) -> [String; 12] {
    [
        cell(row.session),
        cell(Some(&row.name)),
        cell(Some(short(&row.peer))),
        cell(row.access_name.as_ref()),
        cell(Some(&row.protocol)),
        cell(Some(&row.transport)),
        cell(Some(&row.remote)),
        cell(row.connected_seconds.map(age)),
        cell(row.subscriptions),
        cell(row.queued),
        cell(row.missed),
        cell(fullest(row).map(|(pattern, percent)| format!("{pattern} ({percent:.0} % full)"))),
    ]
}
