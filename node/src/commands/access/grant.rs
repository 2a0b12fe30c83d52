//! `sinew grant`.

use std::path::Path;

use anyhow::{Context, Result};
use serde_json::{Value, json};
use sinew_access::{Client, Credential, Entry, Name};
use sinew_client::PeerId;
use sinew_link::Identity;

use super::invocation::Invocation;
use super::passwd;
use super::role::{PERMISSION_FLAGS, allowed, rules};
use crate::cli::Grant;
use crate::exit::{Code, usage};
use crate::operator::change::Operator;
use crate::operator::key_file::{hosts_or, profile};
use crate::operator::{clock, files};
use crate::output::Output;

pub(super) async fn run(grant: &Grant, invocation: &Invocation) -> Result<Code> {
    let name = || grant.name.as_ref().context("name the client");
    if let Some(invite) = &grant.invite {
        return certify(name()?, invite, grant, invocation.output);
    }
    if grant.duration.is_some() {
        return Err(usage("only certificates expire: --for needs --invite FILE"));
    }
    if grant.role.is_none() && allowed(&grant.rules).next().is_none() {
        return Err(usage(format!("say what the client may do: --role ROLE, {PERMISSION_FLAGS}")));
    }
    let operator = invocation.operator().await?;
    if let Some(role) = &grant.role
        && operator.session.signed().list().get(&format!("roles.{role}")).is_none()
    {
        return Err(usage(format!("there is no role \"{role}\"; to create it: sinew role {role} --publish PATTERN")));
    }
    match &grant.import {
        Some(path) => import(path, grant, operator).await,
        None => add_line(name()?, grant, operator).await,
    }
}

/// The fields of a client's line.
fn client(grant: &Grant, credential: Credential, user: Option<String>) -> Result<Client> {
    let plain = grant.plain && !matches!(credential, Credential::Key(_));
    Ok(Client { credential, user, role: grant.role.clone(), rules: rules(&grant.rules)?, plain })
}

async fn add_line(name: &Name, grant: &Grant, mut operator: Operator) -> Result<Code> {
    let mut edit = operator.edit(format!("grant {name}"))?;
    let existing = match edit.list.get(&format!("clients.{name}")) {
        // With --out the user expects a new key, which the list refuses under a name that is taken.
        Some((_, Entry::Client(_, client))) if grant.out.is_none() => Some(client.clone()),
        _ => None,
    };
    let (secret, generated) = grant.secret.then(|| Credential::generate_secret(rand::random())).unzip();
    let given = generated.or(grant.nkey).or_else(|| grant.peer.map(Credential::Key));
    let known = given.or_else(|| existing.as_ref().map(|client| client.credential));
    let identity = Identity::generate();
    let credential = known.unwrap_or_else(|| Credential::Key(identity.peer_id()));
    let mut line = client(grant, credential, None)?;
    if let Some(existing) = existing {
        (line.user, line.plain) = (existing.user, line.plain || existing.plain);
    }
    edit.list = edit.list.grant(name, &line)?;

    let (fields, text) = if let Some(secret) = secret {
        let token = format!("{name}.{secret}");
        let text = format!("user      {name}\npassword  {secret}\ntoken     {token}");
        (json!({ "name": name.as_str(), "secret": secret, "token": token }), text)
    } else if known.is_none() {
        let hosts = hosts_or(&grant.at, operator.file.client_hosts())?;
        let profile = profile(operator.file.key.realm(), operator.session.signed().head().version(), &hosts)?;
        let identity = if grant.plain { identity } else { identity.with_profile(profile) };
        // Saved before the list changes, so that no line exists whose key is lost.
        save(name, &identity, grant, |old| operator.session.access().is_revoked(old))?
    } else {
        return operator.commit(edit).await?.print(operator.output);
    };
    operator.commit(edit).await?.print_with(operator.output, &fields, &text)
}

fn certify(name: &Name, path: &Path, grant: &Grant, output: Output) -> Result<Code> {
    let text = files::read(path)?;
    let (prefix, invite) = super::invite::parse_file(&text).with_context(|| path.display().to_string())?;
    if !name.as_str().starts_with(&format!("{prefix}-")) {
        return Err(usage(format!(
            "this invite certifies only names that start with {prefix}-, such as {prefix}-{name}"
        )));
    }
    let identity = Identity::generate();
    let mut profile = profile(invite.realm(), invite.version(), &hosts_or(&grant.at, invite.addresses())?)?;
    let certificate = invite.certify(name.clone(), identity.peer_id(), grant.duration.map(clock::after));
    profile.certificate = Some(certificate.to_string());
    let (fields, text) = save(name, &identity.with_profile(profile), grant, |_| false)?;
    output.result(&fields, text)?;
    Ok(Code::Ok)
}

/// Writes the identity file, and returns the command's result. Only the file of a revoked key is overwritten.
fn save(
    name: &Name,
    identity: &Identity,
    grant: &Grant,
    is_revoked: impl Fn(PeerId) -> bool,
) -> Result<(Value, String)> {
    let path = grant.out.clone().unwrap_or_else(|| format!("{name}.id").into());
    let (shown, key) = (path.display(), identity.peer_id().to_string());
    if path == Path::new("-") {
        let text = identity.reveal();
        return Ok((json!({ "name": name.as_str(), "key": key, "identity": text }), text.trim_end().to_owned()));
    }
    match Identity::load(&path).map(|old| old.peer_id()) {
        Ok(old) if is_revoked(old) => files::replace(&path, &identity.reveal())?,
        Ok(old) if grant.invite.is_none() => {
            return Err(usage(format!("{shown} exists: admit its key with --peer {old}, or choose a file with --out")));
        }
        _ if path.exists() => return Err(usage(format!("{shown} exists: choose another file with --out"))),
        _ => files::create(&path, &identity.reveal())?,
    }
    let text = format!("wrote {shown}; keep it secret, and connect with --identity {shown}");
    Ok((json!({ "name": name.as_str(), "key": key, "file": path }), text))
}

async fn import(path: &Path, grant: &Grant, mut operator: Operator) -> Result<Code> {
    let mut edit = operator.edit("grant --import")?;
    let users = passwd::parse(&files::read(path)?, &edit.list);
    let users = users.map_err(|problem| usage(format!("{}: {problem}; nothing was changed", path.display())))?;
    let line = |user: passwd::User| {
        let login = Some(user.login).filter(|login| login != user.name.as_str());
        Ok((user.name, client(grant, user.password, login)?))
    };
    edit.list = edit.list.grant_all(&users.into_iter().map(line).collect::<Result<Vec<_>>>()?)?;
    operator.commit(edit).await?.print(operator.output)
}
