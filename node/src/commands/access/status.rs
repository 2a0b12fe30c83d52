//! `sinew realm`: the nodes, their versions of the list, and lost changes.

use anyhow::Result;
use serde_json::{Value, json};
use sinew_access::report::{NodeReport, NodeState};
use sinew_access::{Entry, Head, RealmPin};

use crate::commands::table::Listing;
use crate::exit::Code;
use crate::operator::clock;
use crate::operator::history::History;
use crate::operator::outcome::{Diff, ExpectedNode};
use crate::operator::session::Session;
use crate::output::Output;

pub(super) async fn run(mut session: Session, output: Output) -> Result<Code> {
    let lost = History::fetch(&mut session).await?.lost(&mut session).await?;
    let draft = session.access().draft()?;
    let lost = Diff::new(&lost.iter().flat_map(|lost| lost.missing(&draft)).collect::<Vec<_>>());
    let (head, nodes) = (session.signed().head(), ExpectedNode::with_stopped(&session));
    let is_open = session.access().is_open(clock::now());
    let mode = match draft.get("open").filter(|_| is_open) {
        Some((_, Entry::Open(Some(until)))) => format!("open until {until}"),
        Some(_) => "open until `sinew realm close`".to_owned(),
        None => "enforced".to_owned(),
    };
    let rows: Vec<_> = nodes.iter().map(|node| row(node, head)).collect();
    let (realm, version) = (draft.realm(), draft.version());
    let result = json!({ "realm": realm, "version": version, "open": is_open, "nodes": rows, "lost": lost });
    output.result(&result, format_args!("realm {realm}: access list version {version}, {mode}"))?;
    if output.is_json() {
        return Ok(Code::Ok);
    }
    let listing = Listing { head: ["NODE", "VERSION", "STATE", "KEY"], nothing: "the list admits no node" };
    listing.print(
        output,
        &nodes,
        |_| (),
        |node| {
            let version = node.head.as_ref().map_or_else(|| "-".to_owned(), |head| head.version().list.to_string());
            [node.name.clone(), version, state(node, head).to_owned(), node.key.to_string()]
        },
    )?;
    for node in &nodes {
        let absent = || vec![format!("start it, or if it is gone for good: sinew forget {}", node.key)];
        node.report
            .map_or_else(absent, warnings)
            .iter()
            .for_each(|text| output.say(format_args!("{}: {text}", node.name)));
    }
    // An expelled node is not in the table, but still answers on its own socket.
    for report in session.nodes().iter().filter(|report| nodes.iter().all(|node| node.key != report.key)) {
        report.problem.iter().for_each(|text| output.say_always(format_args!("{}: {text}", report.name)));
    }
    if !lost.text.is_empty() {
        output.result(
            &(),
            format_args!(
                "\nThese changes lost against another operator's:\n{}Restore them: sinew acl merge",
                lost.text
            ),
        )?;
    }
    Ok(Code::Ok)
}

pub(super) fn pin(session: &Session, output: Output) -> Result<Code> {
    let pin = RealmPin::of(session.signed().head()).to_string();
    output.result(&json!({ "pin": pin }), &pin)?;
    Ok(Code::Ok)
}

fn row(node: &ExpectedNode<'_>, current: &Head) -> Value {
    json!({
        "name": node.name,
        "key": node.key.to_string(),
        "version": node.head.as_ref().map(|head| head.version().list),
        "state": state(node, current),
        "warnings": node.report.map(warnings).unwrap_or_default(),
    })
}

fn state(node: &ExpectedNode<'_>, current: &Head) -> &'static str {
    match node.report.map(|report| (report.state, report.joined)) {
        Some((NodeState::Answered, false)) => "not joined",
        Some((NodeState::Answered, true)) if node.has(current) => "current",
        Some((NodeState::Answered, true)) => "behind",
        Some((NodeState::Silent, _)) => "silent",
        _ => "down",
    }
}

/// Why this node keeps the realm from being closed, and what to do about it.
pub(super) fn obstacle(node: &NodeReport) -> Option<&'static str> {
    match node.state {
        NodeState::Silent => Some("it does not answer; run on its host: sinew doctor"),
        NodeState::Answered if !node.joined => Some("it has not joined; run on its host: sinew realm join INVITE"),
        _ => None,
    }
}

/// Everything about this node that needs the operator's attention.
pub(super) fn warnings(node: &NodeReport) -> Vec<String> {
    let skew = (node.state == NodeState::Answered && clock::differs(node.clock, None)).then(|| {
        format!(
            "its clock says {}, and this machine's {}; correct the wrong one: {}",
            node.clock,
            clock::now(),
            clock::SET_CLOCK
        )
    });
    let started_open =
        node.started_open.then_some("it was started with --open; remove that option before its next start");
    [obstacle(node).or(started_open).map(str::to_owned), node.problem.clone(), skew].into_iter().flatten().collect()
}
