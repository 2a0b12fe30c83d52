//! `sinew uplinks`: a node's link to its hub, and the leaves of its realm.

use sinew_leaves::{CopyRow, LinkRow};

use super::admin::{self, Admin, Verbatim};
use super::table::Listing;
use crate::cli::{AdminFlags, Common};
use crate::exit::Code;
use crate::human::{age, cell, micros};
use crate::output::Output;

type Link = LinkRow<Option<u64>>;

pub(crate) async fn run(flags: AdminFlags, common: Common, output: Output) -> anyhow::Result<Code> {
    let admin = Admin::find(flags, &common).await?;
    let links: Vec<Verbatim<Link>> = admin::view(&admin, "/api/v1/uplinks?all", common.timeout()).await?;
    let head = [
        "TO", "NAME", "STATE", "FOR", "RTT", "BACKLOG", "SENT", "RECEIVED", "MISSED", "ADDRESS", "SEEN", "NODE",
        "PROBLEM",
    ];
    let listing = Listing { head, nothing: "this node has no uplink and no leaves" };
    listing.print(output, &links, |link| *link, |link| line(link))?;

    let copies = links.iter().flat_map(|link| link.copies.iter().map(move |copy| (link, copy)));
    if !output.is_json() && copies.clone().next().is_some() {
        let listing = Listing { head: ["STREAM", "COPIED", "NAME", "BACKLOG", "MISSED", "PROBLEM"], nothing: "" };
        listing.print(output, copies, |(_, copy)| *copy, |(link, copy)| copy_line(link, copy))?;
    }
    Ok(Code::Ok)
}

fn copy_line(link: &Link, copy: &CopyRow<Option<u64>>) -> [String; 6] {
    let [stream, direction, name] = [&copy.stream, &copy.direction, &link.name].map(Some).map(cell);
    [stream, direction, name, cell(copy.backlog), cell(copy.missed), cell(copy.problem.as_ref())]
}

fn line(link: &Link) -> [String; 13] {
    let [to, name, state, remote, node] =
        [&link.to, &link.name, &link.state, &link.remote, &link.node].map(Some).map(cell);
    let [backlog, sent, received, missed] = [link.backlog, link.sent, link.received, link.missed].map(cell);
    let (since, rtt) = (cell(link.state_seconds.map(age)), micros(link.rtt_us));
    let seen = match link.last_seen_seconds {
        None | Some(0) if state == "up" => "now".to_owned(),
        seconds => cell(seconds.map(age)),
    };
    [to, name, state, since, rtt, backlog, sent, received, missed, remote, seen, node, cell(link.problem.as_ref())]
}
