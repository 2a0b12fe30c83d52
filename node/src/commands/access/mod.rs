//! The commands of access control.

mod consumers;
mod create;
mod denied;
mod edit;
mod enforce;
mod grant;
mod inspect;
pub(super) mod invite;
mod invocation;
mod join;
mod new_login;
mod paused;
mod recover;
mod revoke;
mod rights;
mod role;
mod rotate;
mod status;

use anyhow::Result;

use self::invocation::Invocation;
use crate::cli::{AccessCommand, AclCommand, Common, RealmCommand};
use crate::exit::Code;
use crate::output::Output;

pub(super) async fn run(command: AccessCommand, common: Common, output: Output) -> Result<Code> {
    let with = |flags| Invocation { flags, common, output };
    match command {
        AccessCommand::Realm { command, operator } => {
            realm(command.unwrap_or(RealmCommand::Status), &with(operator)).await
        }
        AccessCommand::Acl { command, operator } => acl(command.unwrap_or(AclCommand::Show), &with(operator)).await,
        AccessCommand::Invite { invite, operator } => invite::run(invite, &with(operator)).await,
        AccessCommand::Grant { grant, operator } => grant::run(&grant, &with(operator)).await,
        AccessCommand::Role { name, rules, plain, operator } => role::run(&name, &rules, plain, &with(operator)).await,
        AccessCommand::Rotate { rotate, operator } => rotate::run(&rotate, with(operator).operator().await?).await,
        AccessCommand::Revoke { target, keep, operator } => {
            revoke::run(&target, &keep, with(operator).operator().await?).await
        }
    }
}

async fn realm(command: RealmCommand, invocation: &Invocation) -> Result<Code> {
    match command {
        RealmCommand::Status => status::run(invocation.reader().await?, invocation.output).await,
        RealmCommand::Pin => status::pin(&invocation.reader().await?, invocation.output),
        RealmCommand::New(new) => create::run(&new, invocation).await,
        RealmCommand::Join { invite, host } => join::join(&invite, &host, invocation),
        RealmCommand::Confirm => invite::confirm(invocation.vouching_operator().await?).await,
        RealmCommand::Leave(host) => join::leave(&host, invocation),
        RealmCommand::Open { duration } => enforce::open(duration, invocation.operator().await?).await,
        RealmCommand::Close { without_restart } => enforce::close(without_restart, invocation.operator().await?).await,
        RealmCommand::Recover(recover) => recover::run(&recover, invocation).await,
    }
}

async fn acl(command: AclCommand, invocation: &Invocation) -> Result<Code> {
    let output = invocation.output;
    match command {
        AclCommand::Show => inspect::show(&invocation.reader().await?, output),
        AclCommand::Check(asked) => inspect::check(&asked, &invocation.reader().await?, output),
        AclCommand::Log => inspect::log(invocation.reader().await?, output).await,
        AclCommand::Denied => denied::run(invocation.reader().await?, output).await,
        AclCommand::Edit { revive } => edit::in_editor(revive, invocation.operator().await?).await,
        AclCommand::Apply { file, dry_run, overwrite, revive } => {
            edit::apply(&file, dry_run, overwrite, revive, invocation).await
        }
        AclCommand::Undo { to, revive } => edit::undo(to, revive, invocation.operator().await?).await,
        AclCommand::Merge { prefer, revive } => edit::merge(prefer, revive, invocation.operator().await?).await,
    }
}
