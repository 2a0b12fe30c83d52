//! `sinew grant`.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde_json::json;
use sinew_access::{Client, Credential, Entry, ImportedUser, InviteFile, List, Name, PasswordFile, Rules};
use sinew_link::Identity;

use super::invocation::Invocation;
use super::new_login::NewLogin;
use super::role::{PERMISSION_FLAGS, allowed, rules};
use super::{consumers, new_login, rights};
use crate::cli::Grant;
use crate::exit::{Code, failure, usage};
use crate::operator::change::Operator;
use crate::operator::ended::Secrets;
use crate::operator::key_file::{hosts_or, profile};
use crate::operator::{clock, files};
use crate::output::Output;

pub(super) async fn run(grant: &Grant, invocation: &Invocation) -> Result<Code> {
    let name = || grant.name.as_ref().context("name the client");
    if let Some(invite) = &grant.invite {
        return certify(name()?, invite, grant, invocation.output).await;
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
    // The commit checks the clock too, but only after the identity file is written.
    operator.check_clock(None)?;
    operator.confirm_patterns(&rules(&grant.rules)?.warnings())?;
    match &grant.import {
        Some(path) => import(path, grant, operator).await,
        None => add_line(name()?, grant, operator).await,
    }
}

/// The fields of a client's line.
fn client(grant: &Grant, rules: Rules, credential: Credential, before: &List, name: &Name) -> Result<Client> {
    let flags = &grant.rules;
    let rules = if grant.role.is_some() { rights::over_role(rules, flags)? } else { rules };
    let rules = consumers::of_client(rules, flags, before, name, grant.role.as_ref())?;
    let rules = before.with_terms_of(&format!("clients.{name}"), rules);

    let plain = grant.plain && !matches!(credential, Credential::Key(_));
    Ok(Client { credential, rotation: None, user: None, role: grant.role.clone(), rules, plain })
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
    let mut line = client(grant, rules(&grant.rules)?, credential, &edit.base, name)?;
    if let Some(existing) = &existing {
        line.user.clone_from(&existing.user);
        line.plain |= existing.plain;
    }
    edit.list = edit.list.grant(name, &line)?;
    edit.secrets = if given.is_some() && generated.is_none() { Secrets::Given } else { Secrets::Checked };

    let id = format!("clients.{name}");
    rights::check_no_read(&edit.list, &id, &grant.rules)?;
    let rights = rights::describe(&edit.list, &id);

    if existing.is_some() && grant.secret {
        operator.confirm(&mut edit, &format!("Replace the password of {name}?")).await?;
    } else if let Some(invite) = edit.list.invite_for(name).filter(|_| existing.is_none() && grant.peer.is_none()) {
        let question = format!(
            "This shuts out any certificate {name} from the invite {invite}, unless you give its key with --peer. Continue?"
        );
        operator.confirm(&mut edit, &question).await?;
    }

    let created = if let Some(secret) = secret {
        Some(new_login::password(name, line.user.as_deref(), &secret))
    } else if known.is_none() {
        let hosts = hosts_or(&grant.at, operator.file.client_hosts())?;
        let profile = profile(operator.file.key.realm(), operator.session.signed().head().version(), &hosts)?;
        let identity = identity.with_profile(profile);
        // Saved before the list changes, so that no line exists whose key is lost.
        let is_revoked = |old| operator.session.access().is_revoked(old);
        Some(new_login::save(name, &identity, &identity_path(name, grant), true, is_revoked)?)
    } else {
        None
    };

    let outcome = operator.commit(edit).await?;
    operator.output.say(rights);
    match created {
        Some(login) => {
            let remedy = match grant.secret {
                true => "To get a new password, run the command again".to_owned(),
                false => format!("To get a new key, run `sinew revoke {name}`, and then the command again"),
            };
            login.print(&outcome, operator.output, &remedy).await
        }
        None => outcome.print(operator.output),
    }
}

async fn certify(name: &Name, path: &Path, grant: &Grant, output: Output) -> Result<Code> {
    let file = files::read(path)?.parse::<InviteFile>().with_context(|| path.display().to_string())?;
    let InviteFile { name: prefix, until: invite_until, invite } = file;
    if let Some(until) = invite_until.filter(|until| *until <= clock::now()) {
        return Err(usage(format!("this invite expired at {until}; create a new one: sinew invite NAME --role ROLE")));
    }
    if !name.as_str().starts_with(&format!("{prefix}-")) {
        return Err(usage(format!(
            "this invite certifies only names that start with {prefix}-, such as {prefix}-{name}"
        )));
    }
    let identity = Identity::generate();
    let mut profile = profile(invite.realm(), invite.version(), &hosts_or(&grant.at, invite.addresses())?)?;
    let certificate = invite.certify(name.clone(), identity.peer_id(), grant.duration.map(clock::after));
    profile.certificate = Some(certificate.to_string());
    let NewLogin { mut fields, text, has_secret } =
        new_login::save(name, &identity.with_profile(profile), &identity_path(name, grant), false, |_| false)?;
    if let Some(until) = certificate.until.into_iter().chain(invite_until).min() {
        fields["until"] = json!(until.to_string());
        let cause = if Some(until) == invite_until { ", when its invite expires" } else { "" };
        output.say(format_args!("the certificate is valid until {until}{cause}"));
    }
    match has_secret {
        true => output.secret(&fields, &text, "Nothing was changed: run the command again").await?,
        false => output.result(&fields, text)?,
    }
    Ok(Code::Ok)
}

fn identity_path(name: &Name, grant: &Grant) -> PathBuf {
    grant.out.clone().unwrap_or_else(|| format!("{name}.id").into())
}

async fn import(path: &Path, grant: &Grant, mut operator: Operator) -> Result<Code> {
    let mut edit = operator.edit("grant --import")?;
    let file = files::read(path)?.parse::<PasswordFile>();
    let file = file.map_err(|error| usage(format!("{}: {error}; nothing was changed", path.display())))?;
    let role = grant.role.as_ref().and_then(|role| edit.base.get(&format!("roles.{role}")));
    let role_uses_name = matches!(role, Some((_, Entry::Role(_, rules, _))) if rules.uses_name());
    let (mut lines, mut left_out) = (Vec::new(), Vec::new());
    for ImportedUser { name, login, password, skipped, is_revoked } in file.users(&edit.list) {
        if let Some(reason) = skipped {
            operator.output.say_always(format_args!("skipping user {login:?}: {reason}"));
            left_out.extend((!is_revoked).then_some(login));
        } else {
            let (mut rules, mut user) = (rules(&grant.rules)?, None);
            if login != name.as_str() {
                if role_uses_name && edit.base.get(&format!("clients.{name}")).is_none() {
                    operator.output.say(format_args!(
                        "for user {login:?}, {{name}} in the role stands for {name}; {{user}} stands for the login"
                    ));
                }
                (rules, user) = (rules.also_for_login(&login), Some(login));
            }
            let line = Client { user, ..client(grant, rules, password, &edit.base, &name)? };
            lines.push((name, line));
        }
    }
    edit.list = edit.list.grant_all(&lines)?;
    if let Some((name, _)) = lines.first() {
        rights::check_no_read(&edit.list, &format!("clients.{name}"), &grant.rules)?;
    }

    operator.check_secrets(&mut edit).await?;
    if edit.base.diff(&edit.list).iter().any(|change| change.before.is_some()) {
        operator.confirm(&mut edit, "This replaces passwords or permissions of existing users. Continue?").await?;
    }
    operator.commit(edit).await?.print_and(operator.output, &json!({ "skipped": left_out }))?;

    if !left_out.is_empty() {
        return Err(failure(Code::TimedOut, format!("the import is incomplete; skipped users: {}", left_out.len())));
    }
    Ok(Code::Ok)
}
