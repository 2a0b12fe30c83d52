//! `sinew acl denied`: the nodes' refusals, and the lines that would allow them.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use serde_json::json;
use sinew_access::report::DeniedRow;
use sinew_access::{Client, Credential, Entry, List, Name, Rules, Verb};
use sinew_client::PeerId;
use sinew_wire::cause::without_advice;

use crate::commands::table::Listing;
use crate::exit::Code;
use crate::human::{clean, short};
use crate::operator::session::Session;
use crate::output::Output;

pub(super) async fn run(mut session: Session, output: Output) -> Result<Code> {
    let reports = session.client().denied().await?;
    let mut rows: Vec<_> = reports.iter().flat_map(|node| node.denied.iter().map(|row| (&node.name, row))).collect();
    rows.sort_by_key(|(_, row)| row.last);
    let lines = suggestions(&session.access().draft()?, rows.iter().map(|(_, row)| *row));
    let has_unknown_logins = rows.iter().any(|(_, row)| row.key.is_none() && !row.enforced);
    let json = |(node, row): &(&String, &DeniedRow)| {
        json!({
            "node": node, "name": row.name, "key": row.key.map(|key| key.to_string()), "address": row.address,
            "protocol": row.protocol, "action": row.action, "subject": row.subject, "reason": row.reason,
            "enforced": row.enforced, "count": row.count, "first": row.first.to_string(), "last": row.last.to_string(),
            "suggestion": row.key.and_then(|key| lines.get(&key)),
        })
    };
    let listing = Listing {
        head: ["LAST", "COUNT", "NODE", "CLIENT", "FROM", "ACTION", "REASON"],
        nothing: "nothing was refused",
    };
    listing.print(output, rows, json, |(node, row)| {
        let client =
            row.name.clone().or_else(|| row.key.map(|key| short(&key.to_string()))).unwrap_or_else(|| "-".to_owned());
        // The suggested lines replace the advice that follows the cause.
        let cause = if row.enforced { row.reason.as_str() } else { without_advice(&row.reason) };
        let reason = format!("{}{}", if row.enforced { "" } else { "(allowed while open) " }, cause);
        let action = format!("{} {}", row.action, row.subject);
        [row.last.to_string(), row.count.to_string(), node.to_string(), client, row.address.clone(), action, reason]
    })?;
    if !output.is_json() && !lines.is_empty() {
        let lines = lines.into_values().collect::<Vec<_>>().join("\n");
        output.result(
            &(),
            format_args!("\n# To allow this, review these lines and put them into `sinew acl edit`:\n{lines}"),
        )?;
    }
    if has_unknown_logins {
        output.say(
            "to admit users with a password: sinew grant --import FILE; without a login: sinew role anonymous; \
             without TLS, both need --plain",
        );
    }
    for node in &reports {
        if node.head.is_none() {
            output.say_always(format_args!("{} sent no report; see why: sinew realm", node.name));
        } else if node.denied_evicted > 0 {
            output.say_always(format_args!("{} has dropped {} older rows", node.name, node.denied_evicted));
        }
    }
    Ok(Code::Ok)
}

/// One line per client. Clients choose their subjects, so these appear only as TOML strings, never in a shell command.
fn suggestions<'a>(list: &List, rows: impl Iterator<Item = &'a DeniedRow>) -> BTreeMap<PeerId, String> {
    let mut by_client: BTreeMap<_, Vec<_>> = BTreeMap::new();
    // No added pattern overrides a deny, and braces would be read as a placeholder.
    let rows = rows.filter(|row| !is_denied(list, row));
    for row in rows.filter(|row| row.action.parse::<Verb>().is_ok() && !row.subject.contains(['{', '}'])) {
        by_client.entry(row.key).or_default().push(row);
    }
    let mut names =
        (1..).map(|number| format!("new{number}")).filter(|name| list.get(&format!("clients.{name}")).is_none());
    let suggest = |(key, rows): (Option<PeerId>, Vec<&DeniedRow>)| {
        let (key, first) = (key?, rows.iter().min_by_key(|row| row.first)?);
        let (name, client) = match list.by_key(key) {
            Some((_, Entry::Client(name, client))) => (name.clone(), client.clone()),
            // Certificates and logins of other protocols get their permissions from a role.
            None if first.name.is_none() && first.protocol == "sinew" => {
                let (credential, rules) = (Credential::Key(key), Rules::default());
                (
                    names.next()?.parse().ok()?,
                    Client { credential, rotation: None, user: None, role: None, rules, plain: false },
                )
            }
            _ => return None,
        };
        let line = extended(&name, client, &rows)?;
        Some((key, format!("{line}  # from {}, first seen {}", clean(&first.address), first.first)))
    };
    by_client.into_iter().filter_map(suggest).collect()
}

/// Whether a deny rule refuses the row's action now. The list may have changed since the refusal.
fn is_denied(list: &List, row: &DeniedRow) -> bool {
    let (Some(name), Ok(verb), Ok(subject)) = (&row.name, row.action.parse(), row.subject.parse()) else {
        return false;
    };
    list.denies(name, verb, &subject)
}

/// The client's line with the refused actions added.
fn extended(name: &Name, mut client: Client, rows: &[&DeniedRow]) -> Option<String> {
    let actions: BTreeSet<_> = rows.iter().map(|row| (&row.action, &row.subject)).collect();
    for (verb, subject) in actions {
        client.rules = client.rules.allow(verb.parse().ok()?, subject).ok()?;
    }
    Some(client.line(name))
}
