//! `sinew rotate`.

use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use sinew_access::report::NodeState;
use sinew_access::{Credential, Name};
use sinew_link::Identity;

use super::new_login;
use crate::cli::Rotate;
use crate::exit::{Code, usage};
use crate::human::clean;
use crate::operator::change::Operator;
use crate::operator::ended::Secrets;
use crate::operator::key_file::{hosts_or, profile};
use crate::operator::outcome::ExpectedNode;
use crate::output::Output;

pub(super) async fn run(rotate: &Rotate, mut operator: Operator) -> Result<Code> {
    let name = &rotate.name;
    if rotate.finish {
        return finish(name, operator).await;
    }

    let mut edit = operator.edit(format!("rotate {name}"))?;
    let client = edit.list.client(name)?.clone();
    let given = rotate.nkey.or_else(|| rotate.peer.map(Credential::Key));
    let (mut secret, mut identity) = (None, None);
    let new = match (given, client.credential) {
        (Some(given), _) => given,
        (None, Credential::Key(_)) => Credential::Key(identity.insert(Identity::generate()).peer_id()),
        (None, Credential::Nkey(_)) => return Err(usage(format!("{name} has an nkey: give the new one with --nkey"))),
        (None, _) => {
            let (text, credential) = Credential::generate_secret(rand::random());
            secret = Some(text);
            credential
        }
    };
    edit.list = edit.list.rotate(name, new)?;
    edit.secrets = if given.is_some() { Secrets::Given } else { Secrets::Checked };
    if rotate.out.is_some() && identity.is_none() {
        return Err(usage(format!("{name} gets no identity file: leave out --out")));
    }

    // The commit checks these too, but only after the identity file is written.
    operator.check_clock(None)?;
    operator.check_edit(&edit)?;
    check_all_answer(&operator)?;

    let mut created = secret.map(|secret| new_login::password(name, client.user.as_deref(), &secret));
    if let Some(identity) = identity {
        let hosts = hosts_or(&rotate.at, operator.file.client_hosts())?;
        let profile = profile(operator.file.key.realm(), operator.session.signed().head().version(), &hosts)?;
        let path = rotate.out.clone().map_or_else(|| free_new_path(name, operator.output), Ok)?;
        created = Some(new_login::save(name, &identity.with_profile(profile), &path, false, |_| false)?);
    }

    let outcome = operator.commit(edit).await?;
    operator.output.hint(format!("the old one still works; when no program uses it: sinew rotate {name} --finish"));
    match created {
        Some(login) => {
            let remedy = format!("The old secret still works. To get a new one: sinew acl undo && sinew rotate {name}");
            login.print(&outcome, operator.output, &remedy).await
        }
        None => outcome.print(operator.output),
    }
}

/// `NAME.new.id`, because `NAME.id` may be in use. The file of an earlier rotation is renamed, so that no key is lost,
/// and a script that deploys `NAME.new.id` gets the new one.
fn free_new_path(name: &Name, output: Output) -> Result<PathBuf> {
    let path = PathBuf::from(format!("{name}.new.id"));
    if !path.exists() {
        return Ok(path);
    }

    let mut earlier = (1..=u32::MAX).map(|number| PathBuf::from(format!("{name}.{number}.id")));
    let earlier = earlier.find(|path| !path.exists()).context("no file name is left: choose one with --out")?;
    std::fs::rename(&path, &earlier).with_context(|| format!("cannot rename {}", path.display()))?;
    output.say_always(format_args!("the earlier {} is now {}", path.display(), earlier.display()));
    Ok(path)
}

/// A node that cannot read the new line would refuse both credentials. Only an answer tells that it can.
fn check_all_answer(operator: &Operator) -> Result<()> {
    for node in ExpectedNode::all(&operator.session) {
        if node.report.is_some_and(|report| report.state == NodeState::Silent) {
            bail!("node {} does not answer, so its version is unknown; nothing was changed", clean(&node.name));
        }
    }
    Ok(())
}

async fn finish(name: &Name, mut operator: Operator) -> Result<Code> {
    let mut edit = operator.edit(format!("rotate {name} --finish"))?;
    edit.list = edit.list.finish_rotation(name)?;

    if edit.base.client(name)?.previous().is_some() {
        operator.confirm(&mut edit, &format!("End the old password or key of {name}?")).await?;
    }
    operator.commit(edit).await?.print(operator.output)
}
