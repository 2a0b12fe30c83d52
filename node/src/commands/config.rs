//! Loads a node's configuration; `sinew config show` and `check`.

use std::fs::File;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::ArgMatches;
use clap::parser::ValueSource;
use serde_json::json;
use sinew_access::JoinFile;
use sinew_link::{Identity, ServerTls};
use sinew_node::{Address, ConfigError, HTTP_PORT, Invalid, Key, Loaded, Loader, Settings};

use crate::cli;
use crate::cli::NodeFlags;
use crate::exit::{Code, failure, words};
use crate::output::Output;

pub(crate) fn run(command: cli::Config, matches: &ArgMatches, output: Output) -> anyhow::Result<Code> {
    match command {
        cli::Config::Show(flags) => {
            let loaded = load_and_warn(&flags.node(matches)?, matches, output)?;
            output.result(&loaded.to_json(), loaded.to_toml().trim_end())?;
        }
        cli::Config::Check(flags) => {
            let settings = load_and_warn(&flags.node(matches)?, matches, output)?.settings();
            check_files(&settings, output).map_err(|error| failure(Code::Usage, words(&error)))?;
            output.result(&json!({ "ok": true }), "the configuration is fine")?;
        }
    }
    Ok(Code::Ok)
}

/// Reads the files that a node would read at its start, and creates none.
pub(crate) fn check_files(settings: &Settings, output: Output) -> anyhow::Result<()> {
    if let (Some(certificate), Some(key)) = (&settings.tls_certificate, &settings.tls_key) {
        ServerTls::load(certificate, key, settings.tls_client_ca.as_deref())?;
    }
    if let Some(dir) = &settings.data_dir {
        ensure!(dir.is_dir() || !dir.exists(), "data_dir: {} is not a directory", dir.display());
    }
    // The node creates a missing identity, and its user may read files that this one cannot.
    if let Some(path) = settings.identity_file().filter(|path| File::open(path).is_ok()) {
        Identity::load(&path).context("identity")?;
    }
    if let Some(path) = &settings.named_join_file() {
        let key = if settings.invite.is_some() { "invite" } else { "join_file" };
        let context = || format!("{key}: {}", path.display());
        match sinew_node::access::read_join_text(path) {
            // A configuration is often checked before the host has joined, or where the secret is not mounted.
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied) => {
                output.say_always(format_args!("warning: {}: {error}; the node needs this file to start", context()));
            }
            text => drop(text.with_context(context)?.parse::<JoinFile>().with_context(context)?),
        }
    }
    Ok(())
}

/// Like [`load`], for a command that has no log.
pub(crate) fn load_and_warn(flags: &NodeFlags, matches: &ArgMatches, output: Output) -> Result<Loaded, ConfigError> {
    let loaded = load(flags, matches)?;
    loaded.warnings().iter().for_each(|warning| output.say_always(format_args!("warning: {warning}")));
    Ok(loaded)
}

/// Loads defaults, file, environment and flags. Later sources win.
pub(crate) fn load(flags: &NodeFlags, matches: &ArgMatches) -> Result<Loaded, ConfigError> {
    let mut loader = loader(flags.config.as_deref())?;
    for (key, flag, values) in given(flags, matches) {
        loader = loader.flag(key, flag, &values)?;
    }
    for (key, value) in &flags.set {
        loader = loader.flag(key, "--set", std::slice::from_ref(value))?;
    }
    let loaded = loader.finish_quietly()?;
    loaded.check_invite()?;
    match loaded.settings().listeners().iter().find(|address| matches!(address, Address::Memory(_))) {
        None => Ok(loaded),
        Some(address) => {
            let problem = format!("{address} is for programs that embed a node: nobody else could connect");
            let key = Key::find("listen").expect("is a key");
            Err(ConfigError::Invalid {
                origin: loaded.origin(key).clone(),
                invalid: Invalid { key: key.name, problem },
            })
        }
    }
}

/// A loader that has read the defaults, the file and the environment.
fn loader(file: Option<&Path>) -> Result<Loader, ConfigError> {
    let mut loader = Loader::new(Settings {
        data_dir: default_data_dir(),
        http_local_port: Some(HTTP_PORT),
        store_replica: sinew_node::Offer::Auto,
        ..Settings::default()
    });
    if let Some(path) = file {
        loader = loader.file(path)?;
    }
    let variables =
        std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
    loader.environment(variables)
}

/// The settings given as flags. The loader reads variables itself.
fn given(flags: &NodeFlags, matches: &ArgMatches) -> Vec<(&'static str, &'static str, Vec<String>)> {
    let matches = innermost(matches);
    let common = |name: &str| {
        let typed = matches.value_source(name) == Some(ValueSource::CommandLine);
        let raw = matches.get_raw(name).filter(|_| typed).into_iter().flatten();
        raw.map(|value| value.to_string_lossy().into_owned()).collect::<Vec<_>>()
    };
    let mut given = vec![
        ("name", "--name", flags.name.iter().cloned().collect()),
        ("data_dir", "--data-dir", flags.data_dir.iter().cloned().collect()),
        ("listen", "--listen", flags.listen.clone()),
        ("mesh.listen", "--mesh", flags.mesh.clone()),
        ("mesh.bootstrap", "--bootstrap", flags.bootstrap.clone()),
        ("invite", "--invite", flags.invite.iter().map(|invite| invite.as_str().to_owned()).collect()),
        ("admin", "--admin", flags.admin.iter().cloned().collect()),
        ("admin_token", "--admin-token", flags.admin_token.iter().map(|token| token.as_str().to_owned()).collect()),
        ("uplink.identity", "--uplink", flags.uplink.iter().cloned().collect()),
        ("uplink.hub", "--hub", flags.hub.clone()),
        ("uplink.send", "--send", flags.send.clone()),
        ("uplink.receive", "--receive", flags.receive.clone()),
        ("realm", "--realm", common("realm")),
        ("identity", "--identity", common("identity")),
        ("open", "--open", flags.open.then(|| "true".to_owned()).into_iter().collect()),
    ];
    given.retain(|(_, _, values): &(_, _, Vec<String>)| !values.is_empty());
    given
}

fn innermost(matches: &ArgMatches) -> &ArgMatches {
    matches.subcommand().map_or(matches, |(_, inner)| innermost(inner))
}

pub(super) fn default_data_dir() -> Option<PathBuf> {
    let from = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    data_dir(from("HOME"), from("XDG_STATE_HOME").filter(|path| path.is_absolute()), Path::is_dir)
}

/// `$XDG_STATE_HOME/sinew`, or `~/.local/share/sinew`. An unset variable and one set to its default, `~/.local/state`,
/// must find the same data, so in those two cases the directory that already exists wins.
fn data_dir(home: Option<PathBuf>, state: Option<PathBuf>, exists: impl Fn(&Path) -> bool) -> Option<PathBuf> {
    let of_home = |dir: &str| home.as_ref().map(|home| home.join(dir));
    let (share, default) = (of_home(".local/share/sinew"), of_home(".local/state/sinew"));
    let state = state.map(|state| state.join("sinew"));
    let (first, second) = match state {
        None => (share, default),
        Some(state) if Some(&state) == default.as_ref() => (default, share),
        Some(state) => return Some(state),
    };
    let found = [&first, &second].into_iter().flatten().find(|dir| exists(dir)).cloned();
    found.or(first)
}

/// The identity file that `sinew up` would use without flags.
pub(crate) fn node_identity() -> anyhow::Result<PathBuf> {
    let loaded = loader(None)?.finish_quietly()?;
    loaded.settings().identity_file().context("there is no data directory here: name the file with --identity FILE")
}

/// The data directory that `sinew up` would use with these flags.
pub(crate) fn node_data_dir(host: &cli::HostFlags) -> anyhow::Result<PathBuf> {
    if let Some(dir) = &host.data_dir {
        return Ok(dir.clone());
    }
    host_config(host)?.data_dir.context("there is no data directory here: name one with --data-dir DIR")
}

/// The realm that `sinew up` would use with these flags, unless it has joined one.
pub(super) fn configured_realm(host: &cli::HostFlags) -> Option<String> {
    Some(host_config(host).ok()?.realm)
}

fn host_config(host: &cli::HostFlags) -> anyhow::Result<Settings> {
    // The configuration may have listeners that are allowed only after joining.
    Ok(loader(host.config.as_deref())?.flag("open", "--open", &["true".to_owned()])?.finish_quietly()?.settings())
}

impl cli::ConfigFlags {
    /// The node flags, with the FILE argument as `--config`.
    fn node(self, matches: &ArgMatches) -> anyhow::Result<NodeFlags> {
        let Self { file, mut node } = self;
        if let Some(file) = file {
            if innermost(matches).value_source("config") == Some(ValueSource::CommandLine) {
                return Err(failure(Code::Usage, "two files: name one, with or without --config"));
            }
            node.config = Some(file);
        }
        Ok(node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn setting_xdg_state_home_to_its_default_finds_the_same_data() {
        let choose = |state: Option<&str>, existing: &[&str]| {
            let exists = |dir: &Path| existing.iter().any(|known| Path::new(known) == dir);
            let dir = data_dir(Some("/h".into()), state.map(PathBuf::from), exists);
            dir.expect("there is a home").to_string_lossy().into_owned()
        };
        let (share, default) = ("/h/.local/share/sinew", "/h/.local/state/sinew");
        for existing in [share, default] {
            assert_eq!(choose(None, &[existing]), existing);
            assert_eq!(choose(Some("/h/.local/state"), &[existing]), existing);
            assert_eq!(choose(Some("/h/.local/state/"), &[existing]), existing);
        }
        // If neither directory exists, or both do, the variable decides.
        for existing in [&[][..], &[share, default]] {
            assert_eq!(choose(None, existing), share);
            assert_eq!(choose(Some("/h/.local/state"), existing), default);
        }
        assert_eq!(choose(Some("/state"), &[share]), "/state/sinew");
        assert_eq!(data_dir(None, None, |_| true), None);
    }
}
