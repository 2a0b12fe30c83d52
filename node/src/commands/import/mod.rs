//! `sinew import`. The crate `sinew-import` translates; this module reads, checks and writes.

mod broker;
mod host;
mod realm;
mod retained;
mod settings;

use std::fmt::Write;
use std::path::{Path, PathBuf, absolute};

use anyhow::Result;
use serde_json::{Value, json};
use sinew_access::{List, Verb};
use sinew_import::{Format, Impact, Options, Plan, Setting};
use sinew_node::{Address, SOCKET_NAME, Settings};
use sinew_topic::Pattern;

use self::broker::Retained;
use self::host::ThisHost;
use self::realm::NewRealm;
use super::access::invite::JOIN_FILE;
use super::config::check_files;
use crate::cli::{Common, Import, Server};
use crate::exit::{Code, usage, words};
use crate::operator::{files, prompt};
use crate::output::Output;

pub(super) async fn run(import: &Import, common: &Common, output: Output) -> Result<Code> {
    let format = import.format.map(|server| match server {
        Server::Mosquitto => Format::Mosquitto,
        Server::Nats => Format::Nats,
    });
    let options = Options { format, account: import.account.clone() };
    let mut plan = sinew_import::import(&import.file, &options, &ThisHost).map_err(usage)?;
    let dir = absolute(&import.dir)?;
    let (config_file, join_file) = (dir.join("sinew.toml"), dir.join(JOIN_FILE));
    let data_dir = import.node_dir.as_ref().map_or_else(|| Ok(dir.join("data")), absolute)?;
    let own = [
        ("realm", common.realm.clone()),
        ("data_dir", Some(data_dir.display().to_string())),
        ("join_file", plan.logins.is_some().then(|| join_file.display().to_string())),
    ];
    let own = own.into_iter().filter_map(|(key, value)| Some(Setting { key, value: value?.into(), optional: None }));
    plan.settings.splice(..0, own);
    if plan.needs_socket_only {
        let socket = Address::Unix(data_dir.join(SOCKET_NAME));
        plan.settings.push(Setting { key: "listen", value: vec![socket.to_string()].into(), optional: None });
    }

    let settings = settings::check(&mut plan, &config_file)?;
    if import.dry_run {
        return preview(&plan, &settings.realm, output);
    }

    // Whatever can fail comes before the first file, so that the command can simply be repeated.
    if let Some(path) = [&config_file, &join_file].into_iter().find(|path| path.exists()) {
        return Err(usage(format!("{} exists: choose another --dir, or remove it", path.display())));
    }
    let realm =
        plan.logins.as_ref().map(|logins| NewRealm::new(&settings.realm, logins, import, common)).transpose()?;
    let list = realm.as_ref().map(|realm| realm.signed.list());
    let mut copied = download(import, &plan, list, &settings, common, output).await?;
    files::ensure_writable(&config_file)?;
    if let Some(copied) = &mut copied {
        retained::store(copied, &settings, output).await?;
    }
    if let Some(realm) = &realm {
        realm.write(&join_file)?;
        if let Err(error) = sinew_node::access::confirm_first_list(&data_dir, &realm.signed) {
            output
                .say_always(format_args!("warning: {error}. Once the node is up, admit its logins with: sinew realm"));
        }
    }
    let (lines, remarks) = (settings::lines(&plan.settings), settings::remarks(&plan, "# "));
    files::create(&config_file, &format!("# Written by sinew import.\n{lines}{remarks}"))?;
    let (result, text) = report(&plan, &config_file, realm.as_ref(), copied.as_ref())?;
    match &realm {
        Some(realm) => {
            let (key, dir, data_dir) = (realm.file.path.display(), dir.display(), data_dir.display());
            let remedy = format!(
                "The recovery code is lost. To get a new one, delete {key}, sinew.toml and {JOIN_FILE} in {dir}, and \
                 what the import has written to {data_dir}. Then import again"
            );
            output.secret(&result, &text, &remedy).await?;
        }
        None => output.result(&result, text)?,
    }
    warn_of_unusable_files(&settings, output);
    copied.as_ref().map_or(Ok(()), Retained::ensure_whole)?;
    Ok(Code::Ok)
}

/// The broker's retained messages, if they are to be copied.
async fn download(
    import: &Import,
    plan: &Plan,
    list: Option<&List>,
    settings: &Settings,
    common: &Common,
    output: Output,
) -> Result<Option<Retained>> {
    if import.no_retained || (plan.format == Format::Nats && import.broker.is_none()) {
        return Ok(None);
    }
    let address = import.broker.as_ref().or(plan.broker.as_ref()).ok_or_else(|| {
        usage("copying retained messages needs an MQTT listener without TLS: name one with --broker, or add --no-retained")
    })?;
    let password = import.user.as_ref().map(|user| prompt::secret(&format!("password of {user}"))).transpose()?;
    let login = import.user.as_deref().zip(password.as_deref().map(|password| password.trim_end_matches(['\r', '\n'])));
    let address = address.trim().trim_start_matches("mqtt://");
    let mut retained = broker::download(address, login, &settings.limits, common.timeout(), output).await?;
    // A broker leaves out the forbidden topics without an error.
    let all = Pattern::parse(">")?;
    let reads_all = |list: &List, name: &str| {
        list.explain(name, Verb::Subscribe, &all).0 && !list.denies(name, Verb::Subscribe, &all)
    };
    let names = import.user.as_deref().map_or_else(|| vec!["anonymous", "local"], |user| vec![user]);
    retained.may_be_hidden = list.is_some_and(|list| !names.iter().any(|name| reads_all(list, name)));
    if retained.may_be_hidden {
        output.say_always(
            "warning: the broker may hide some retained messages: --user should name a user who may read #",
        );
    }
    Ok(Some(retained))
}

fn warn_of_unusable_files(settings: &Settings, output: Output) {
    if let Err(error) = check_files(settings, output) {
        output.say_always(format_args!("warning: the node would not start: {}", words(&error)));
    }
}

fn describe(plan: &Plan) -> Value {
    let remarks = plan.remarks.iter().map(|remark| {
        let (at, differs) = (&remark.at, remark.impact == Impact::Differs);
        json!({ "file": &*at.file, "line": at.line, "differs": differs, "text": remark.text })
    });
    let files: Vec<_> = plan.files.iter().map(PathBuf::as_path).map(Path::to_string_lossy).collect();
    json!({ "read": files, "notes": plan.notes(), "remarks": remarks.collect::<Vec<_>>(), "users": plan.logins.as_ref().map(|logins| logins.users()) })
}

fn preview(plan: &Plan, realm: &str, output: Output) -> Result<Code> {
    let empty = format!("version = 0\nrealm = \"{realm}\"").parse()?;
    // With one salt for all, two previews can be compared.
    let list = plan.logins.as_ref().map(|logins| logins.add_to(&empty, || [0; 32])).transpose().map_err(usage)?;
    let (mut result, lines) = (describe(plan), settings::lines(&plan.settings));
    let shown = list.as_ref().map(|list| format!("\n# The access list\n{list}")).unwrap_or_default();
    let text = format!("# sinew.toml\n{lines}{shown}{}", settings::remarks(plan, "# "));
    (result["settings"], result["list"]) = (json!(lines), json!(list.map(|list| list.to_string())));
    output.result(&result, text.trim_end())?;
    Ok(Code::Ok)
}

fn report(
    plan: &Plan,
    config_file: &Path,
    realm: Option<&NewRealm>,
    copied: Option<&Retained>,
) -> Result<(Value, String)> {
    let (mut result, config_file) = (describe(plan), config_file.display());
    result["config"] = json!(config_file.to_string());
    let mut text = format!("Wrote {config_file}\n");
    if let Some(copied) = copied {
        let (messages, skipped) = (copied.messages.len(), copied.skipped);
        (result["retained"], result["skipped"]) = (json!(messages), json!(skipped));
        result["complete"] = json!(copied.is_complete());
        writeln!(text, "Retained messages: {messages} copied, {skipped} skipped")?;
    }
    if plan.logins.is_none() {
        writeln!(text, "Like the old server, the node admits clients without a login")?;
    }
    if let Some((NewRealm { code, file, .. }, logins)) = realm.zip(plan.logins.as_ref()) {
        let (name, key_file, code) = (file.key.realm().name(), file.path.display(), code.reveal());
        (result["realm"], result["key_file"], result["recovery_code"]) =
            (json!(name), json!(key_file.to_string()), json!(code));
        writeln!(text, "Users: {}, in the access list of the new realm {name}. Its key is {key_file}", logins.users())?;
        writeln!(
            text,
            "\nStore this recovery code away from this machine. It replaces a lost key, and is shown only once:\n  {code}"
        )?;
    }
    write!(text, "{}\nStop the old server, and run:\n  sinew up --config {config_file}", settings::remarks(plan, ""))?;
    Ok((result, text))
}
