//! `sinew realm new`.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::{OptionFuture, join_all, try_join_all};
use serde_json::json;
use sinew_access::{InviteScope, JoinFile, List, RecoveryCode};
use sinew_client::{Address, Client, ConnectError, PeerId, Reconnect, Refusal};
use tokio::time::sleep;

use super::invite::{JOIN_FILE, ONE_DAY, PendingInvite, named_join_file, uses_of, write_join_file};
use super::invocation::Invocation;
use crate::cli::NewRealm;
use crate::commands::signals::interrupted;
use crate::exit::{Code, failure, usage, words};
use crate::operator::archive::Archive;
use crate::operator::key_file::{KeyFile, addresses};
use crate::operator::session::Connector;
use crate::operator::{clock, files, prompt};

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// How long `realm new` looks for nodes that are already running.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// After this many failed attempts the operator sees why a host is still missing.
const EXPLAIN_AFTER: u32 = 20;

pub(super) async fn run(new: &NewRealm, invocation: &Invocation) -> Result<Code> {
    let code = RecoveryCode::from_seed(rand::random());
    let file = invocation.new_key_file(code.realm_key(&new.name, 1, rand::random())?, &new.at)?;
    // Without a host to send the first list to, the nodes must get it in a join file.
    let by_name = || file.nodes.is_empty().then(|| named_join_file(&new.name));
    let join_path = new.dir.as_ref().map(|dir| dir.join(JOIN_FILE)).or_else(by_name);
    if file.path.exists() {
        return existing(&KeyFile::load(&file.path)?, join_path.as_deref(), invocation);
    }
    if let Some(path) = &join_path {
        ensure!(!path.exists(), "{} exists: choose another --dir, or remove the file", path.display());
        files::ensure_writable(path)?;
    }
    if join_path.is_none() {
        check_running_nodes(new, &file, invocation).await?;
    }
    let pending = PendingInvite::new(None, InviteScope::Nodes, join_path.is_none().then_some(ONE_DAY))?;
    let list = pending.add_to(&List::new(file.key.realm()))?;
    let list = if new.open { list.open(None)? } else { list };
    let signed = file.key.sign_first(&list, &clock::note("realm new")?)?;
    let invite = pending.finish(file.key.realm(), &signed, file.nodes.clone())?;
    Archive::of(&file).store(&signed)?;
    files::create(&file.path, &file.reveal())?;

    let mut result = json!({ "realm": new.name, "key_file": file.path, "recovery_code": code.reveal() });
    let next = if let Some(path) = &join_path {
        write_join_file(path, invite, &signed)?;
        result["join_file"] = json!(path);
        match new.dir {
            Some(_) => format!("Give each node this secret file:\n  SINEW_JOIN_FILE={} sinew up", path.display()),
            None => format!("Copy the secret file {} to each host, and pass it on:\n{}", path.display(), uses_of(path)),
        }
    } else {
        result["invite"] = json!(invite.reveal());
        let start = if new.open { "" } else { " && sinew up" };
        format!("Run this on each host within a day:\n  sinew realm join {}{start}", invite.reveal())
    };
    let text = format!(
        "Created realm {}. Its key is {}\n\n\
         Store this recovery code away from this machine. It replaces a lost key, and is shown only once:\n  {}\n\n{next}",
        new.name,
        file.path.display(),
        code.reveal()
    );
    if let Err(error) =
        invocation.output.secret(&result, &text, "The realm was not created: run the command again").await
    {
        // A realm without its recovery code could never replace its key.
        let undone = Archive::of(&file).remove(signed.head());
        let mut written = join_path.iter().chain([&file.path]);
        undone.and_then(|()| Ok(written.try_for_each(std::fs::remove_file)?)).with_context(|| {
            format!("the recovery code is lost: delete {}, and run the command again", file.path.display())
        })?;
        return Err(error);
    }

    match (join_path, new.no_wait) {
        (None, false) => return wait(file, invocation).await,
        (None, true) => invocation.output.say("\nOnce a host is up, send it the access list: sinew realm"),
        (Some(_), _) => {}
    }
    Ok(Code::Ok)
}

/// Catches the two mistakes that would interrupt a running mesh once its hosts join: another name, and no `--open`.
async fn check_running_nodes(new: &NewRealm, file: &KeyFile, invocation: &Invocation) -> Result<()> {
    let connect = async |server: Address| {
        let builder = Client::builder().server(server.to_string()).realm(&new.name).name("sinew realm new");
        let client = builder.reconnect(Reconnect::never()).connect_timeout(PROBE_TIMEOUT).connect().await?;
        let _only_the_welcome_counts = client.close().await;
        Ok(server)
    };
    for answer in join_all(addresses(file.client_hosts())?.into_iter().map(connect)).await {
        match answer {
            Err(ConnectError::Refused { server, refusal: Refusal::Realm(_) }) if new.open => {
                return Err(usage(format!(
                    "the node at {server} serves another realm than {}. To add a list to it, use the name in its \
                     configuration, which is `default` unless it was changed",
                    new.name
                )));
            }
            Ok(server) if !new.open => {
                invocation.output.say_always(format_args!(
                    "the node at {server} runs without a list. Once it joins, it disconnects its clients and the \
                     nodes that have not joined; to keep them, add --open"
                ));
                return prompt::confirm(invocation.flags.yes, "Create an enforced list anyway?");
            }
            _ => {}
        }
    }
    Ok(())
}

/// Repeating `--dir` succeeds, so that a deployment can run it at every start.
fn existing(file: &KeyFile, join_path: Option<&Path>, invocation: &Invocation) -> Result<Code> {
    let (name, path) = (file.key.realm().name(), file.path.display());
    let join = join_path.and_then(|path| files::read(path).ok()?.parse::<JoinFile>().ok());
    if join.is_none_or(|join| join.invite.realm() != file.key.realm()) {
        return Err(usage(format!(
            "realm {name} exists. To see its nodes: sinew realm. To add one: sinew invite. To start over, delete {path}"
        )));
    }
    let result = json!({ "realm": name, "key_file": file.path, "join_file": join_path });
    invocation.output.result(&result, format_args!("realm {name} exists; nothing was changed"))?;
    Ok(Code::Ok)
}

/// Sends the first list to the hosts as they come up, then gives each its own line.
async fn wait(file: KeyFile, invocation: &Invocation) -> Result<Code> {
    let output = invocation.output;
    output.say(format_args!("\nwaiting for {}", file.client_hosts().join(", ")));
    let work = async {
        let keys = try_join_all(file.client_hosts().iter().map(|host| wait_for_host(host, &file, invocation))).await?;
        let mut operator = invocation.operator_with(file).await?;
        let mut attempts = 0;
        while !keys
            .iter()
            .all(|key| operator.session.nodes().iter().any(|node| node.key == *key && node.head.is_some()))
        {
            attempts += 1;
            if attempts == EXPLAIN_AFTER {
                output.say("the nodes have not found each other: open port 4400, and run on a host: sinew doctor");
            }
            sleep(RETRY_INTERVAL).await;
            operator.session.refresh().await?;
        }

        let mut edit = operator.edit("add the first nodes")?;
        edit.awaits_down_nodes = true;
        let code = operator.commit(edit).await?.print(output)?;
        output.hint("admit a client: sinew grant NAME --publish PATTERN --subscribe PATTERN");
        Ok(code)
    };
    let later = "the realm exists, but not all hosts have joined. Once they are up, run: sinew realm";
    tokio::select! {
        code = work => code,
        _ = interrupted() => Err(failure(Code::Failure, later)),
        Some(()) = OptionFuture::from(invocation.common.explicit_timeout().map(sleep)) => Err(failure(Code::TimedOut, later)),
    }
}

async fn wait_for_host(host: &String, file: &KeyFile, invocation: &Invocation) -> Result<PeerId> {
    let mut attempts = 0;
    loop {
        let mut connector = Connector::with_key(file, &invocation.common)?;
        connector.servers = addresses(std::slice::from_ref(host))?;
        connector.searches_nearby = false;
        attempts += 1;
        match connector.connect().await {
            Ok(mut session) => {
                invocation.output.say(format_args!("{host} has the access list"));
                for warning in session.nodes().iter().take(1).flat_map(super::status::warnings) {
                    invocation.output.say_always(format_args!("{host}: {warning}"));
                }
                return Ok(session.client().node());
            }
            Err(error) if attempts == EXPLAIN_AFTER => {
                invocation.output.say(format_args!("still waiting for {host}: {}", words(&error)));
            }
            Err(_) => {}
        }
        sleep(RETRY_INTERVAL).await;
    }
}
