//! `sinew realm recover`: replaces the realm key.

use anyhow::{Context, Result, ensure};
use futures::future::join_all;
use serde_json::json;
use sinew_access::{List, RecoveryCode};
use sinew_link::Identity;

use super::invocation::Invocation;
use crate::cli::Recover;
use crate::exit::{Code, code_of, failure};
use crate::human::clean;
use crate::operator::archive::Archive;
use crate::operator::change::wait_for_nodes;
use crate::operator::history::{self, History};
use crate::operator::key_file::{KeyFile, addresses};
use crate::operator::outcome::{Diff, Outcome};
use crate::operator::session::{Connector, Session};
use crate::operator::{clock, ended, files, prompt};
use crate::output::Output;

/// How many versions the operator reviews.
const SHOWN_VERSIONS: usize = 10;

pub(super) async fn run(recover: &Recover, invocation: &Invocation) -> Result<Code> {
    let output = invocation.output;
    let code: RecoveryCode =
        recover.code_file.as_deref().map_or_else(|| prompt::secret("recovery code"), files::read)?.parse()?;
    // The key's real number is known only after asking the nodes.
    let mut file = invocation.new_key_file(code.realm_key(&recover.name, 1, rand::random())?, &recover.at)?;
    let is_foreign = KeyFile::load(&file.path).is_ok_and(|old| old.key.realm() != file.key.realm());
    ensure!(
        !is_foreign,
        "{} is for another realm than this code: choose a new file with --realm-key",
        file.path.display()
    );
    let mut session = newest(&code, &file, invocation).await?;

    if session.is_doubtful() {
        output.say_always(
            "warning: the node has restarted without a saved access list, so its list may lack revocations",
        );
    }

    let history = History::fetch(&mut session).await?;
    review(&history, &mut session, output).await?;
    let list = match recover.to {
        Some(version) => history.version(&mut session, version).await?,
        None => session.access().draft()?,
    };
    let list = without_ended(&list, recover, &history, &mut session, output).await?;
    let version = list.version();
    let current = session.signed().list();
    if version != current.version() {
        let undone = Diff::new(&current.diff(&list)).text;
        output.say(format_args!(
            "going back from version {} to {version} makes these changes:\n{undone}",
            current.version()
        ));
    }
    let hint = if recover.to.is_none() { " (--to VERSION keeps an earlier one.)" } else { "" };
    let question = format!("Replace the realm key and keep version {version}?{hint}");
    prompt::confirm(invocation.flags.yes, &question)?;

    let number = session.signed().head().version().signer.checked_add(1).context("no key number is left")?;
    file.key = code.realm_key(&recover.name, number, rand::random())?;
    let list = list.continuing_after(current.version())?;
    let signed = file.key.sign_first(&list, &clock::note(&format!("realm recover from version {version}"))?)?;
    let changes = Diff::new(&session.signed().list().diff(signed.list()));
    // Stored first: a list in force whose key is lost would need another recovery.
    files::replace(&file.path, &file.reveal())?;
    Archive::of(&file).store(&signed)?;
    let mut session =
        newest(&code, &file, invocation).await.context("the new key is saved; to finish, run: sinew realm")?;
    wait_for_nodes(&mut session, signed.head(), false).await?;
    let text = format!(
        "the new realm key is {}; revoke any invites and identities stored with the old one",
        file.path.display()
    );
    output.say_always(
        "write new join files, and replace the old ones everywhere: sinew invite --dir DIR\n\
         A new host with an old join file obeys the old realm key until it meets a member",
    );
    let outcome = Outcome::of_restriction(&mut session, signed.head(), changes).await;
    outcome.print_with(output, &json!({ "key_file": file.path }), &text)
}

/// Keeps the revocations and the ends of secrets that `list` lacks. Only the operator can tell which are a thief's.
async fn without_ended(
    list: &List,
    recover: &Recover,
    history: &History,
    session: &mut Session,
    output: Output,
) -> Result<List> {
    let (list, revoked) = list.with_later_revocations(&session.access().draft()?, &recover.revive)?;
    if !revoked.is_empty() {
        output.say_always(clean(&format!(
            "warning: these were revoked later, and stay revoked: {}. If a thief has revoked one, add --revive NAME",
            revoked.join(",")
        )));
    }

    let mut ended = history.ended_secrets(session).await?;
    ended.distrust_successors();
    ended::withhold(&ended, &list, None, &recover.revive, output)
}

/// Exchanges lists with every host, because a thief's list may have separated them. Returns the most advanced one.
async fn newest(code: &RecoveryCode, file: &KeyFile, invocation: &Invocation) -> Result<Session> {
    let connect = async |host| {
        let (identity, servers) = (Identity::from_seed(*code.secret().seed()), addresses(std::slice::from_ref(host))?);
        let mut connector = Connector::new(file.key.realm().clone(), identity, servers, invocation.common.timeout());
        connector.archive = Some(Archive::of(file));
        connector.connect().await
    };
    let sessions = join_all(file.client_hosts().iter().map(connect)).await;
    let version = |session: &Result<Session>| session.as_ref().ok().map(|session| session.signed().head().version());
    match sessions.into_iter().max_by_key(version).context("name at least one node: --at HOST")? {
        Err(error) if code_of(&error) == Code::Denied => Err(failure(
            Code::Denied,
            "the nodes do not accept this recovery code; it belongs to another realm, perhaps an earlier one of the \
             same name. Check the code and --at",
        )),
        session => session,
    }
}

/// Shows the latest changes, oldest first.
async fn review(history: &History, session: &mut Session, output: Output) -> Result<()> {
    let mut previous: Option<List> = None;
    for head in history.ancestry.iter().take(SHOWN_VERSIONS + 1).rev() {
        let (list, note) = (history::load(session, head).await?, head.note());
        let changes = match previous {
            Some(previous) => Diff::new(&previous.diff(&list)).text,
            None => "(for this and earlier versions, run on a node's host: sinew acl log)\n".to_owned(),
        };
        output.say(format_args!(
            "version {} by {} at {}: {}\n{changes}",
            list.version(),
            note.author,
            note.at,
            note.action
        ));
        previous = Some(list);
    }
    Ok(())
}
