//! `sinew revoke`.

use std::collections::BTreeSet;

use anyhow::Result;
use serde_json::json;
use sinew_access::report::NodeReport;
use sinew_access::{Entry, InviteScope, List, Revoked};
use sinew_client::PeerId;

use super::invite::{INVITE_AGAIN, ONE_DAY, PendingInvite};
use super::paused;
use crate::exit::{Code, usage};
use crate::human::clean;
use crate::operator::change::{Edit, Operator};
use crate::operator::outcome::{ExpectedNode, Outcome};
use crate::operator::{clock, prompt};

pub(super) async fn run(target: &str, keep: &[String], mut operator: Operator) -> Result<Code> {
    let mut edit = operator.edit(format!("revoke {target}"))?;
    let (before, mut certificates) = (edit.list.clone(), operator.session.certificates());
    for node in operator.session.nodes().iter().flat_map(|report| &report.stopped) {
        let is_new = certificates.iter().all(|known| known.key != node.key);
        certificates.extend(node.certificate.clone().filter(|certificate| is_new && certificate.key == node.key));
    }

    edit.list = match operator.session.access().revoke(&before, target, &certificates, clock::now()) {
        // A script repeats the command until all nodes have confirmed it.
        Err(_) if was_revoked(&before, target, &operator) => {
            return commit(&mut operator, edit).await?.print(operator.output);
        }
        revoked => revoked?,
    };
    let with_line = before.entries().filter_map(|(_, entry)| entry.key().filter(|_| matches!(entry, Entry::Node(..))));
    let mut nodes = with_line.chain(certificates.iter().map(|certificate| certificate.key));
    let expels = nodes.any(|key| is_revoked(&edit.list, key) && !is_revoked(&before, key));
    keep_nodes(&mut edit, keep, expels, &operator)?;
    name_remaining_nodes(&edit, target, &operator)?;
    if !expels {
        revoke_keys_of_certificate(&mut edit, target, &mut operator).await?;
        let mut keys = before.entries().filter_map(|(_, entry)| entry.key());
        let question = if keys.any(|key| before.is_device_invite(key) && is_revoked(&edit.list, key)) {
            format!("Revoke the invite of {target} permanently, and expel all programs of that device?")
        } else {
            let paused =
                "the schedules that this login has set will be paused; `sinew queue schedules` lists the owners";
            operator.output.hint(paused);
            format!("Revoke {target} permanently?")
        };
        operator.confirm(&mut edit, &question).await?;
        return commit(&mut operator, edit).await?.print(operator.output);
    }

    let pending = PendingInvite::new(None, InviteScope::Nodes, Some(ONE_DAY))?;
    edit.list = pending.add_to(&edit.list)?;
    operator.output.say_always(
        "if `sinew store` lists this node, it keeps a copy of all streams, and its replica counts as down until it is \
         replaced: sinew store replace OLD NEW",
    );
    operator.confirm(&mut edit, &format!("Revoke node {target} and all shared invites for nodes permanently?")).await?;
    let outcome = commit(&mut operator, edit).await?;
    if before.entries().any(|(_, entry)| matches!(entry, Entry::Invite(_, _, InviteScope::Nodes, None))) {
        operator.output.say_always("the join file admits no more nodes; write a new one: sinew invite --dir DIR");
    }
    operator.output.hint("remove the node's address from the realm's key file, or new clients will still dial it");
    let invite =
        pending.finish(operator.file.key.realm(), operator.session.signed(), operator.file.nodes.clone())?.reveal();
    let text =
        format!("Earlier invites have ended. To add a host within a day:\n  sinew realm join {invite} && sinew up");
    outcome.print_secret(operator.output, &json!({ "invite": invite }), &text, INVITE_AGAIN).await
}

/// A retained value knows its publisher only by the key, and the list has no keys of certificates. The nodes know the
/// key of a device that is connected.
async fn revoke_keys_of_certificate(edit: &mut Edit, target: &str, operator: &mut Operator) -> Result<()> {
    let id = format!("revoked.{target}");
    let is_by_name = matches!(edit.list.get(&id), Some((_, Entry::Revoked(Revoked::Name(_)))));
    if !is_by_name || edit.base.get(&id).is_some() || edit.base.get(&format!("clients.{target}")).is_some() {
        return Ok(());
    }

    // The revocation must not fail for lack of an answer.
    let closing = operator.preview(edit).await.map(|preview| preview.clients).unwrap_or_default();
    let keys: BTreeSet<_> = closing.iter().filter(|(name, _)| name == target).map(|(_, key)| *key).collect();
    if keys.is_empty() {
        operator.output.say_always(format_args!(
            "no node has a connection of {target}, so its key is unknown, and any retained values of it stay. \
             To remove them: sinew revoke KEY"
        ));
    }

    for key in keys.iter().filter(|key| edit.base.by_key(**key).is_none()) {
        edit.list = edit.list.revoke(&key.to_string(), clock::now())?;
    }
    Ok(())
}

/// Signs and distributes the revocation, and then reports what it has done to the schedules.
async fn commit(operator: &mut Operator, edit: Edit) -> Result<Outcome> {
    let before = edit.base.clone();
    let mut outcome = operator.commit(edit).await?;

    outcome.schedules = Some(paused::report(operator, &before).await);
    Ok(outcome)
}

/// Whether a line with this name was revoked, and nothing else has the name now.
fn was_revoked(list: &List, name: &str, operator: &Operator) -> bool {
    let ids = ["", "clients.", "nodes.", "invites."].map(|section| format!("{section}{name}"));
    let is_node = |node: &NodeReport| ids.contains(&format!("nodes.{}", node.name)) && !is_revoked(list, node.key);
    ids.iter().any(|id| list.was_revoked(id))
        && ids.iter().all(|id| list.get(id).is_none())
        && !operator.session.nodes().iter().any(is_node)
}

fn is_revoked(list: &List, key: PeerId) -> bool {
    list.get(&format!("revoked.{key}")).is_some()
}

/// Warns of the nodes that stay although they seem to be on a revoked host. Each embedding program is a node of its own.
fn name_remaining_nodes(edit: &Edit, target: &str, operator: &Operator) -> Result<()> {
    let leaving = operator.shut_out(edit)?;
    let is_beside = |node: &NodeReport, other: &NodeReport| {
        node.name == other.name || (!node.hosts.is_empty() && node.hosts == other.hosts)
    };

    for node in ExpectedNode::all(&operator.session) {
        let Some(report) = node.report.filter(|_| leaving.iter().all(|other| other.key != node.key)) else { continue };
        if report.name == target || leaving.iter().any(|other| is_beside(report, other)) {
            operator.output.say_always(clean(&format!(
                "node {} has the same name or host, and stays in the realm; to expel it too: sinew revoke {}",
                node.name, node.key
            )));
        }
    }
    Ok(())
}

/// Gives a line to the nodes that stay although their invite ends. A thief may have added some of the others.
fn keep_nodes(edit: &mut Edit, keep: &[String], by_default: bool, operator: &Operator) -> Result<()> {
    let is_named = |node: &NodeReport, name: &str| node.name == name.trim() || node.key.to_string() == name.trim();
    for name in keep.iter().filter(|name| *name != "none") {
        // Nodes choose their own names, so an intruder can copy one.
        let count = operator.session.nodes().iter().filter(|node| is_named(node, name)).count();
        if count != 1 {
            return Err(usage(format!("--keep: {count} nodes are named {name:?}; use a key from `sinew realm`")));
        }
    }
    for node in operator.shut_out(edit)? {
        let Some(certificate) = node.certificate.as_ref().filter(|_| !is_revoked(&edit.list, node.key)) else {
            continue;
        };
        let stays = match keep {
            _ if edit.base.is_device_invite(certificate.issuer) => false,
            [] if operator.yes => by_default,
            [] => prompt::ask(&format!("The invite of node {} ({}) ends. Keep this node?", node.name, node.key))?,
            names => names.iter().any(|name| name != "none" && is_named(node, name)),
        };
        if stays {
            edit.list = edit.list.add_node(&edit.list.free_node_name(&certificate.name)?, node.key)?;
        }
    }
    Ok(())
}
