//! `sinew uplinks`: a node's link to its hub, and the leaves of its realm.

use serde_json::Value;

use super::admin::{self, Admin};
use super::table::Listing;
use crate::cli::{AdminFlags, Common};
use crate::exit::Code;
use crate::human;
use crate::output::Output;

pub(crate) async fn run(flags: AdminFlags, common: Common, output: Output) -> anyhow::Result<Code> {
    let admin = Admin::find(flags, &common).await?;
    let view = admin::view(&admin, "/api/v1/uplinks?all", common.timeout()).await?;
    let links = view.as_array().map(Vec::as_slice).unwrap_or_default();
    let head = [
        "TO", "NAME", "STATE", "FOR", "RTT", "BACKLOG", "SENT", "RECEIVED", "MISSED", "ADDRESS", "SEEN", "NODE",
        "PROBLEM",
    ];
    Listing { head, nothing: "this node has no uplink and no leaves" }.print(
        output,
        links,
        |link| *link,
        |link| line(link),
    )?;
    let copies =
        links.iter().flat_map(|link| link["copies"].as_array().into_iter().flatten().map(move |copy| (link, copy)));
    if !output.is_json() && copies.clone().next().is_some() {
        let listing = Listing { head: ["STREAM", "COPIED", "NAME", "BACKLOG", "MISSED", "PROBLEM"], nothing: "" };
        listing.print(
            output,
            copies,
            |(_, copy)| *copy,
            |(link, copy)| {
                [
                    &copy["stream"],
                    &copy["direction"],
                    &link["name"],
                    &copy["backlog"],
                    &copy["missed"],
                    &copy["problem"],
                ]
                .map(cell)
            },
        )?;
    }
    Ok(Code::Ok)
}

fn cell(value: &Value) -> String {
    match value {
        Value::String(text) if !text.is_empty() => human::clean(text),
        Value::Number(number) => number.to_string(),
        _ => "-".to_owned(),
    }
}

fn line(link: &Value) -> [String; 13] {
    let [to, name, state, backlog, sent, received, missed, remote, problem] =
        ["to", "name", "state", "backlog", "sent", "received", "missed", "remote", "problem"]
            .map(|field| cell(&link[field]));
    let (age, rtt) = (human::age(link["state_seconds"].as_u64().unwrap_or(0)), human::micros(link["rtt_us"].as_u64()));
    let seen = match link["last_seen_seconds"].as_u64() {
        None | Some(0) if state == "up" => "now".to_owned(),
        Some(seconds) => human::age(seconds),
        None => "-".to_owned(),
    };
    [to, name, state, age, rtt, backlog, sent, received, missed, remote, seen, cell(&link["node"]), problem]
}
