//! `sinew realm join` and `leave`, which work on the data directory of this host's node.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use rustix::fs::{FlockOperation, flock};
use serde_json::json;
use sinew_access::{InviteFile, JoinFile};
use sinew_node::{former_realms, former_store};

use super::invocation::Invocation;
use crate::cli::HostFlags;
use crate::cli::secrets::contains_secret;
use crate::commands::config::node_data_dir;
use crate::commands::local::{SERVICE_DATA_DIR, running_nodes};
use crate::exit::{Code, failure, usage};
use crate::operator::{clock, files, prompt};

pub(super) fn join(words: &[String], host: &HostFlags, invocation: &Invocation) -> Result<Code> {
    let output = invocation.output;
    let file = read_invite(words)?;
    let dir = data_dir(host, "join INVITE")?;
    if !invocation.flags.yes {
        check_not_expired(&file, &dir)?;
    }

    let (name, is_running) = (file.invite.realm().name(), is_running(&dir));
    let has_other_store = former_store::is_of_other_realm(&dir, file.invite.realm());
    let has_other_values = former_realms::is_of_other_realm(&dir, file.invite.realm());
    as_owner(&dir, "join INVITE", |dir| sinew_node::access::join(dir, &file))?;
    let start = match (&host.config, &host.data_dir) {
        _ if dir == Path::new(SERVICE_DATA_DIR) => "sudo systemctl restart sinew".to_owned(),
        (Some(config), _) => format!("sinew up --config {}", config.display()),
        (None, Some(_)) => format!("sinew up --data-dir {}", dir.display()),
        (None, None) => "sinew up".to_owned(),
    };
    let next = match is_running {
        _ if has_other_store => format!(
            "Its stored data is of its former realm, and is set aside at its next start. Stop the node if it runs, and \
             start it: {start}\n\
             To take that data along, run the `sinew stream import` command that `sinew check` then shows"
        ),
        _ if has_other_values => format!(
            "Its retained values and MQTT sessions are of its former realm, and are set aside at its next start. Stop the \
             node if it runs, and start it: {start}"
        ),
        true => {
            format!(
                "The node is running. If it serves realm {name} to other hosts, leave it running. Otherwise \
                 restart it: {start}"
            )
        }
        false => format!("Start the node: {start}"),
    };
    let result = json!({ "realm": name, "data_dir": dir, "running": is_running, "other_store": has_other_store });
    output.result(&result, format_args!("{} belongs to realm {name}. {next}", dir.display()))?;
    Ok(Code::Ok)
}

/// A node that has joined stays a member after its invite has expired, so its start script may repeat the command.
fn check_not_expired(file: &JoinFile, dir: &Path) -> Result<()> {
    let now = clock::now();
    let Some(until) = file.invite.until().filter(|until| *until <= now) else { return Ok(()) };
    if sinew_node::access::joined(dir).ok().flatten().as_ref() == Some(file.invite.realm()) {
        return Ok(());
    }

    Err(usage(format!(
        "this invite expired at {until}, and this host's clock says {now}; nothing was changed. The operator can print \
         a new one: sinew invite. To use it anyway, add --yes"
    )))
}

pub(super) fn leave(host: &HostFlags, invocation: &Invocation) -> Result<Code> {
    let dir = data_dir(host, "leave")?;
    let shown = dir.display();
    prompt::confirm(invocation.flags.yes, &format!("Remove access control from the node in {shown}?"))?;
    let left = as_owner(&dir, "leave", leave_with_local_mesh)?;
    let text = match left {
        true => format!(
            "{shown} has left its realm. Its next start sets that realm's data aside, and deletes nothing. The operator can remove its line \
             (sinew acl edit) and any replica (sinew store remove)"
        ),
        false => format!("{shown} has not joined a realm; nothing was changed"),
    };
    invocation.output.result(&json!({ "left": left, "data_dir": dir }), text)?;
    Ok(Code::Ok)
}

/// The nodes of `up --nodes` each keep a copy of the directory's invite, and of the list.
fn leave_with_local_mesh(dir: &Path) -> io::Result<bool> {
    // A damaged invite must not keep anybody from leaving.
    let realm = sinew_node::access::joined(dir).ok().flatten();
    let mut left = false;
    for node in (0..u16::MAX).map(|index| dir.join(format!("node-{index}"))).take_while(|node| node.exists()) {
        // One of another realm is a separate node.
        let own = sinew_node::access::joined(&node)?;
        if own.is_none() || own == realm {
            left |= sinew_node::access::leave(&node)?;
        }
    }
    Ok(sinew_node::access::leave(dir)? || left)
}

/// An invite that was wrapped in an email arrives as several words.
fn read_invite(words: &[String]) -> Result<JoinFile> {
    let text = match words {
        [] => prompt::secret("invite")?,
        [text] if contains_secret(text) || contains_secret(&without_decoration(text)) => text.clone(),
        [path] if path == "-" || path.contains(['/', '.']) || Path::new(path).exists() => {
            files::read_join_text(Path::new(path))?
        }
        words => words.concat(),
    };
    if text.parse::<InviteFile>().is_ok() {
        return Err(usage("this invite issues client certificates. To get one for a node: sinew invite"));
    }
    text.parse().or_else(|error| without_decoration(&text).parse().map_err(|_| error)).map_err(|error| {
        match text.trim_start().starts_with("sinew-recovery") {
            true => usage("this is the recovery code, which does not belong on a node. To get an invite: sinew invite"),
            false => {
                usage(format!("{error}. An invite starts with sinew1; the operator can print a new one: sinew invite"))
            }
        }
    })
}

/// The invite in a text that also has quotes, punctuation, the marks of a quoted email, or the printed command.
fn without_decoration(text: &str) -> String {
    let from_start = text.find("sinew1").map_or("", |start| &text[start..]);
    from_start.chars().take_while(|&c| !matches!(c, '&' | '/')).filter(char::is_ascii_alphanumeric).collect()
}

/// A running node holds an exclusive lock on this file.
fn is_running(dir: &Path) -> bool {
    File::open(dir.join("lock")).is_ok_and(|file| flock(file, FlockOperation::NonBlockingLockShared).is_err())
}

/// The data directory to change. Fails if it is this user's default while the host's node uses another one.
fn data_dir(host: &HostFlags, command: &str) -> Result<PathBuf> {
    let dir = std::path::absolute(node_data_dir(host)?)?;
    if host.data_dir.is_some()
        || host.config.is_some()
        || std::env::var_os("SINEW_DATA_DIR").is_some()
        || is_running(&dir)
    {
        return Ok(dir);
    }
    let service = Some(PathBuf::from(SERVICE_DATA_DIR)).filter(|service| service.symlink_metadata().is_ok());
    let mut others = running_nodes();
    // A node has a line for each connection to its socket.
    others.sort();
    others.dedup();
    let (found, other) = match (others.as_slice(), &service) {
        ([], None) => return Ok(dir),
        ([other], _) | ([], Some(other)) => {
            (format!("node uses the data directory {}", other.display()), other.display().to_string())
        }
        (several, _) => {
            let names: Vec<_> = several.iter().map(|other| other.display().to_string()).collect();
            (format!("nodes use the data directories {}", names.join(", ")), "DIR".to_owned())
        }
    };
    let dir = dir.display();
    Err(usage(format!(
        "this host's {found}, but yours is {dir}\n  \
         for that node:       sudo sinew realm {command} --data-dir {other}\n  \
         for one of your own: sinew realm {command} --data-dir {dir}"
    )))
}

/// Runs `change` on the directory. Root first becomes its owner, so that the node can read the new files.
fn as_owner<T>(dir: &Path, command: &str, change: impl FnOnce(&Path) -> io::Result<T>) -> Result<T> {
    let user = rustix::process::geteuid();
    let found = dir.metadata();
    // The errors of `change` name the path that it was given, which is then only `.`.
    let works_inside = user.is_root() && found.as_ref().is_ok_and(|found| found.uid() != user.as_raw());
    let changed = match found {
        Ok(found) if found.uid() == user.as_raw() => change(dir),
        // The owner may be unable to traverse the parents, as with /var/lib/private.
        Ok(found) if works_inside => std::env::set_current_dir(dir)
            .and_then(|()| become_user(found.uid(), found.gid()))
            .and_then(|()| change(Path::new("."))),
        Ok(_) => Err(io::ErrorKind::PermissionDenied.into()),
        Err(_) => change(dir),
    };
    let dir = dir.display();
    match changed {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Err(failure(
            Code::Denied,
            format!("the data directory {dir} belongs to another user: sudo sinew realm {command} --data-dir {dir}"),
        )),
        changed if works_inside => changed.with_context(|| format!("data directory {dir}")),
        changed => Ok(changed?),
    }
}

/// Affects only the calling thread, which does all of this command's file access.
#[cfg(target_os = "linux")]
fn become_user(uid: u32, gid: u32) -> io::Result<()> {
    use rustix::thread::{Gid, Uid, set_thread_gid, set_thread_groups, set_thread_uid};
    set_thread_groups(&[])?;
    set_thread_gid(Gid::from_raw(gid))?;
    Ok(set_thread_uid(Uid::from_raw(uid))?)
}

#[cfg(not(target_os = "linux"))]
fn become_user(uid: u32, _: u32) -> io::Result<()> {
    Err(io::Error::other(format!("run this as its owner: sudo -u '#{uid}' sinew realm ...")))
}
