//! `sinew context`, and how a saved context fills in the flags of other commands.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use sinew_client::defaults::contexts::{Contexts, NONE, SavedContext};
use sinew_client::defaults::is_one_port;
use sinew_node::Address;

use super::table::Listing;
use crate::cli::{AdminFlags, Check, Clients, Command, Common, ContextCommand, Drain, Forget, Svc, Top, Topics};
use crate::contexts;
use crate::exit::{Code, failure, usage};
use crate::output::Output;

/// Fills in the settings that neither a flag nor a variable gave.
pub(super) fn apply(common: &mut Common, command: &mut Command, output: Output) -> anyhow::Result<()> {
    let context = common.context.clone();
    let named = context.as_deref().filter(|name| !name.is_empty());
    if named == Some(NONE) {
        return Ok(());
    }
    let stops_node = matches!(command, Command::Drain(_));
    let admin = match command {
        // Supervisors and scripts mean the local node by these, whatever the default context is.
        Command::Drain(_) | Command::Healthcheck(_) | Command::Check(_) if named.is_none() => return Ok(()),
        Command::Pub(_)
        | Command::Sub(_)
        | Command::Stream(_)
        | Command::Kv(_)
        | Command::Object(_)
        | Command::Queue(_)
        | Command::Lock(_)
        | Command::Call(_)
        | Command::Req(_)
        | Command::Serve(_)
        | Command::Forward(_)
        | Command::Find(_)
        | Command::Svc(
            Svc::Ls { .. } | Svc::Openapi { .. } | Svc::Get { .. } | Svc::Weight { .. } | Svc::Announce { .. },
        )
        | Command::Store(_)
        | Command::Bench(_) => &mut AdminFlags::default(),
        Command::Peers(admin)
        | Command::Uplinks(admin)
        | Command::Healthcheck(admin)
        | Command::Clients(Clients { admin, .. })
        | Command::Topics(Topics { admin, .. })
        | Command::Svc(Svc::Load { admin, .. })
        | Command::Top(Top { admin, .. })
        | Command::Check(Check { admin, .. })
        | Command::Forget(Forget { admin, .. })
        | Command::Drain(Drain { admin, .. }) => admin,
        // The realm key's file names the nodes, so only a named context applies.
        Command::Access(_) if named.is_none() => return Ok(()),
        Command::Access(_) => &mut AdminFlags::default(),
        // `doctor` examines this host, so it ignores the default context.
        Command::Doctor(doctor) if named.is_some() => {
            let variable = |name| std::env::var(name).ok();
            doctor.saved.insert(AdminFlags {
                admin: doctor.node.admin.clone().or_else(|| variable("SINEW_ADMIN")),
                admin_token: doctor.node.admin_token.clone().or_else(|| variable("SINEW_ADMIN_TOKEN").map(Into::into)),
            })
        }
        Command::Doctor(_)
        | Command::Up(_)
        | Command::Import(_)
        | Command::Config(_)
        | Command::Key(_)
        | Command::Context(_)
        | Command::Completions { .. }
        | Command::Man(_)
        | Command::Version => return Ok(()),
    };
    // A command that names its node behaves the same whatever the default context is.
    if named.is_none() && (!common.server.is_empty() || admin.admin.is_some()) {
        return Ok(());
    }
    let contexts = contexts::load()?;
    let Some(name) = named.or(contexts.default.as_deref()) else { return Ok(()) };
    let saved = contexts.get(name).map_err(usage)?;
    if named.is_none() {
        output.hint(format_args!("using context {name}"));
    }
    let servers = saved.servers(name).map_err(usage)?;
    let exported = std::env::var("SINEW_SERVER").unwrap_or_default();
    let exported: Vec<Address> = exported.split(',').filter_map(|url| url.trim().parse().ok()).collect();
    let overridden = !exported.is_empty() && common.named_servers() == exported && exported != servers;
    if common.server.is_empty() || common.named_servers() == servers {
        let is_one_node = servers.len() <= 1 || is_one_port(&servers);
        common.set_servers(servers);
        fill(&mut admin.admin, &saved.admin);
        if stops_node && admin.admin.is_none() && !is_one_node {
            return Err(failure(Code::Usage, format!("context {name} has several servers: choose one with --server")));
        }
    }
    if overridden {
        output.say(format_args!("SINEW_SERVER overrides the servers of context {name}"));
    }
    // The token goes only to the address that it was saved with.
    if saved.admin.is_some() && admin.admin == saved.admin {
        fill(&mut admin.admin_token, &saved.admin_token);
    }
    fill(&mut common.realm, &saved.realm);
    fill(&mut common.identity, &saved.identity);
    Ok(())
}

fn fill<T: Clone>(flag: &mut Option<T>, saved: &Option<T>) {
    if flag.is_none() {
        flag.clone_from(saved);
    }
}

pub(super) fn run(command: ContextCommand, common: &Common, output: Output) -> anyhow::Result<Code> {
    match command {
        ContextCommand::Add { name, admin, replace } => {
            let saved = from_flags(&name, common, admin)?;
            contexts::update(|contexts| match contexts.by_name.insert(name.clone(), saved) {
                Some(_) if !replace => Err(failure(Code::Usage, format!("context {name} exists: add --replace"))),
                _ => Ok(()),
            })?;
            if common.secret_login.is_some() || common.token_file.is_some() || common.pin.is_some() {
                output
                    .say_always("a context holds no login or pin: set SINEW_LOGIN or SINEW_TOKEN_FILE, and SINEW_PIN");
            }
            output.hint(format_args!("saved: pass --context {name}, or run `sinew context use {name}`"));
        }
        ContextCommand::Use { name } => contexts::update(|contexts| {
            contexts.default =
                if name == NONE { None } else { contexts.get(&name).map(|_| Some(name)).map_err(usage)? };
            Ok(())
        })?,
        ContextCommand::Rm { name } => contexts::update(|contexts| {
            contexts.get(&name).map_err(usage)?;
            contexts.by_name.remove(&name);
            contexts.default.take_if(|default| *default == name);
            Ok(())
        })?,
        ContextCommand::Ls => {
            let contexts = contexts::load()?;
            let rows = contexts.by_name.iter().map(|(name, saved)| describe(&contexts, name, saved));
            let listing = Listing { head: ["NAME", "DEFAULT", "REALM", "SERVER"], nothing: "no context is saved" };
            listing.print(output, rows, Value::clone, |row| {
                ["name", "default", "realm", "server"].map(|key| text(&row[key]))
            })?;
        }
        ContextCommand::Show { name } => {
            let contexts = contexts::load()?;
            let named = name.as_ref().or(common.context.as_ref()).filter(|name| !name.is_empty());
            let name = named.or(contexts.default.as_ref()).filter(|name| *name != NONE);
            let name = name.ok_or_else(|| failure(Code::Usage, "no context is in use: name one"))?;
            let row = describe(&contexts, name, contexts.get(name).map_err(usage)?);
            let keys = ["name", "default", "server", "realm", "identity", "admin", "admin_token"];
            output.result(&row, keys.map(|key| format!("{key:<12} {}", text(&row[key]))).join("\n"))?;
        }
    }
    Ok(Code::Ok)
}

fn from_flags(
    name: &str,
    common: &Common,
    AdminFlags { admin, admin_token }: AdminFlags,
) -> anyhow::Result<SavedContext> {
    let usage = |text| Err(failure(Code::Usage, text));
    if name == NONE
        || !(1..=64).contains(&name.chars().count())
        || !name.chars().all(|c| c.is_alphanumeric() || "._-".contains(c))
    {
        return usage("a context name has 1 to 64 letters, digits, dots, dashes or underscores, and is not \"none\"");
    }
    if common.server.is_empty() {
        return usage("a context needs --server URL");
    }
    if admin_token.is_some() && admin.is_none() {
        return usage("an admin token needs --admin HOST:PORT, the only address that it will be sent to");
    }
    let identity = common.identity.as_deref().map(identity_path).transpose()?;
    let server = common.named_servers().iter().map(ToString::to_string).collect();
    Ok(SavedContext { server, realm: common.realm.clone(), identity, admin, admin_token })
}

/// Makes the path absolute, since the context will be used from other directories. Shells leave the `~` of `--flag=~/x`.
fn identity_path(path: &Path) -> anyhow::Result<PathBuf> {
    let in_home = path.strip_prefix("~").ok().zip(std::env::home_dir()).map(|(rest, home)| home.join(rest));
    let path = std::path::absolute(in_home.as_deref().unwrap_or(path))?;
    if path.exists() {
        Ok(path)
    } else {
        Err(failure(Code::Usage, format!("--identity {} does not exist", path.display())))
    }
}

fn describe(contexts: &Contexts, name: &str, saved: &SavedContext) -> Value {
    json!({
        "name": name,
        "default": contexts.default.as_deref() == Some(name),
        "server": saved.server,
        "realm": saved.realm,
        "identity": saved.identity,
        "admin": saved.admin,
        "admin_token": saved.admin_token.as_ref().map(|_| "***"),
    })
}

fn text(value: &Value) -> String {
    match value {
        Value::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(","),
        Value::Bool(true) => "yes".to_owned(),
        _ => value.as_str().unwrap_or("-").to_owned(),
    }
}
