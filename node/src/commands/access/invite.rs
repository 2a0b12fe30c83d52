//! `sinew invite`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::json;
use sinew_access::{Invite, InviteFile, InviteScope, JoinFile, List, Name, Realm, SecretKey, SignedList, Timestamp};

use super::invocation::Invocation;
use crate::cli::NewInvite;
use crate::exit::{Code, code_of, failure, usage, words};
use crate::operator::change::Operator;
use crate::operator::key_file::hosts_or;
use crate::operator::{clock, files, offline};

pub(super) const ONE_DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// What to do about an invite that was made, but could not be handed over.
pub(super) const INVITE_AGAIN: &str = "To get a new invite, run: sinew invite";

/// The name of the file that `--dir` writes.
pub(crate) const JOIN_FILE: &str = "join";

/// An invite whose text is not known yet, because that names the version of the list that adds it.
pub(crate) struct PendingInvite {
    name: Name,
    secret: SecretKey,
    scope: InviteScope,
    until: Option<Timestamp>,
}

impl PendingInvite {
    pub(crate) fn new(name: Option<Name>, scope: InviteScope, valid: Option<Duration>) -> Result<Self> {
        // Random, so that the invites of two operators don't conflict.
        let name = name.map_or_else(|| format!("nodes-{:06x}", rand::random::<u32>() >> 8).parse(), Ok)?;
        let (seed, until) = (rand::random(), valid.map(clock::after));
        let secret = until.map_or_else(|| SecretKey::from_seed(seed), |until| Invite::expiring_key(seed, until));
        Ok(Self { name, secret, scope, until })
    }

    pub(crate) fn add_to(&self, list: &List) -> Result<List> {
        Ok(list.add_invite(&self.name, self.secret.public(), &self.scope, self.until)?)
    }

    pub(crate) fn finish(&self, realm: &Realm, signed: &SignedList, hosts: Vec<String>) -> Result<Invite> {
        Ok(Invite::new(self.secret.clone(), realm.clone(), signed.head().version(), hosts)?)
    }
}

/// Where a join file goes without `--dir`.
pub(super) fn named_join_file(name: &str) -> PathBuf {
    format!("{name}.{JOIN_FILE}").into()
}

/// How a node and a program get a join file.
pub(super) fn uses_of(path: &Path) -> String {
    format!("  sinew up --invite {}\n  sinew.embedded(mesh=True, invite={path:?})", path.display())
}

pub(crate) fn write_join_file(path: &Path, invite: Invite, signed: &SignedList) -> Result<()> {
    let list = Some((signed.head().to_string(), signed.list().to_string()));
    files::replace(path, &JoinFile { invite, list }.reveal())
}

pub(super) async fn run(new: NewInvite, invocation: &Invocation) -> Result<Code> {
    if let (Some(dir), Some(backup)) = (&new.dir, &new.backup) {
        return for_restore(&new, &dir.join(JOIN_FILE), backup, invocation);
    }

    let output = invocation.output;
    let for_clients = new.role.is_some();
    let mut operator = match invocation.operator().await {
        Ok(operator) => operator,
        Err(error) if for_clients => return Err(error),
        Err(error) => return Err(suggest_backup(error)),
    };
    let valid = new.duration.or_else(|| (!for_clients && !new.device && new.dir.is_none()).then_some(ONE_DAY));
    operator.check_clock(valid)?;
    let pending = PendingInvite::new(new.name, new.role.map_or(InviteScope::Nodes, InviteScope::Role), valid)?;
    let name = &pending.name;
    let hosts = hosts_or(&new.at, if for_clients { operator.file.client_hosts() } else { &operator.file.nodes })?;
    let mut edit = operator.edit(format!("invite {name}"))?;
    edit.list = pending.add_to(&edit.list)?;
    if new.device {
        edit.list = edit.list.mark_device_invite(pending.secret.public())?;
    }

    let path = match new.dir {
        Some(dir) => Some(dir.join(JOIN_FILE)),
        None if new.device => Some(named_join_file(name.as_str())),
        None => for_clients.then(|| PathBuf::from(format!("{name}.invite"))),
    };
    if let Some(path) = &path {
        if (for_clients || new.device) && path.exists() {
            return Err(usage(format!("{} exists: move it away first", path.display())));
        }
        files::ensure_writable(path)?;
    }

    let outcome = operator.commit(edit).await?;
    let invite = pending.finish(operator.file.key.realm(), operator.session.signed(), hosts)?;
    let mut fields = json!({ "name": name.as_str(), "until": pending.until.map(|until| until.to_string()) });
    let Some(path) = path else {
        fields["invite"] = json!(invite.reveal());
        let code = outcome.print_secret(output, &fields, &invite.reveal(), INVITE_AGAIN).await;
        output.hint("on the new host: sinew realm join INVITE && sinew up");
        output.hint("then here, before the invite expires: sinew realm confirm");
        return code;
    };
    let lost = || {
        format!("the invite {name} is in the list, but its secret is lost. Run `sinew revoke {name}`, and invite again")
    };
    let next = if for_clients {
        files::create(&path, &InviteFile { name: name.clone(), until: pending.until, invite }.reveal())
            .with_context(lost)?;
        format!("sinew grant {name}-1 --invite {}", path.display())
    } else {
        write_join_file(&path, invite, operator.session.signed()).with_context(lost)?;
        format!("SINEW_JOIN_FILE={} sinew up", path.display())
    };
    fields["file"] = json!(path);
    let text = match new.device {
        true => format!("wrote {}; move it to the device, and pass it on:\n{}", path.display(), uses_of(&path)),
        false => format!("wrote {}; use it like this: {next}", path.display()),
    };
    outcome.print_with(output, &fields, &text)
}

/// `sinew invite --backup`. The new list reaches the nodes in the join file.
fn for_restore(new: &NewInvite, path: &Path, backup: &Path, invocation: &Invocation) -> Result<Code> {
    let file = invocation.realm_key()?;
    let hosts = hosts_or(&new.at, &file.nodes)?;
    let pending = PendingInvite::new(new.name.clone(), InviteScope::Nodes, new.duration)?;
    files::ensure_writable(path)?;

    let action = format!("invite {}", pending.name);
    let signed = offline::sign(&file, backup, &action, invocation.output, |list| pending.add_to(list))?;
    let has_moved = !file.nodes.is_empty() && !file.nodes.iter().any(|host| hosts.contains(host));
    write_join_file(path, pending.finish(file.key.realm(), &signed, hosts)?, &signed)?;

    // The key's file is not rewritten, because it may be a read-only secret.
    if has_moved {
        invocation.output.say_always(format_args!(
            "warning: {} still names {}. `sinew grant` and `sinew invite` copy their addresses from that file, so put \
             the new hosts into its `node` and `server` lines",
            file.path.display(),
            file.nodes.join(", ")
        ));
    }

    let result = json!({
        "name": pending.name.as_str(), "until": pending.until.map(|until| until.to_string()), "file": path,
        "version": signed.head().version().list,
    });
    let path = path.display();
    invocation.output.say(format_args!("the new invite is named {}", pending.name));
    invocation.output.result(&result, format_args!("wrote {path}; on each new host: sinew realm join {path}"))?;
    Ok(Code::Ok)
}

fn suggest_backup(error: anyhow::Error) -> anyhow::Error {
    let advice = "If all nodes are lost and you are restoring a backup: sinew invite --dir DIR --backup PATH";
    match code_of(&error) {
        code @ (Code::CannotConnect | Code::Denied) => failure(code, format!("{}\n{advice}", words(&error))),
        _ => error,
    }
}

/// `sinew realm confirm`. Every change of the list adds the nodes that have joined, so an empty one is enough.
pub(super) async fn confirm(mut operator: Operator) -> Result<Code> {
    operator.commit(operator.edit("confirm the nodes that have joined")?).await?.print(operator.output)
}
