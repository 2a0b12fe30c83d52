//! Where a client connects if its program names no server. Public only for the `sinew` command, which shares the file
//! of contexts: nothing here is a stable API.

pub mod contexts;
mod variables;

use std::path::PathBuf;

use sinew_link::Address;

use self::contexts::{Contexts, NONE};
pub use self::variables::Variables;
use crate::error::messages::ConnectError;
pub use crate::own_host::this_host;
use crate::search::parse_servers;
pub use crate::search::{is_one_port, parse_server};

/// What the environment and the saved context say.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Defaults {
    pub(crate) servers: Vec<Address>,
    pub(crate) realm: Option<String>,
    pub(crate) identity: Option<PathBuf>,
}

impl Defaults {
    /// A variable overrides the context. With `SINEW_SERVER`, only a context that is named applies.
    pub(crate) fn read(variables: Variables<'_>) -> Result<Self, ConnectError> {
        let servers = parse_servers(&variables.text("SINEW_SERVER").unwrap_or_default())?;
        let set = Self { servers, realm: variables.text("SINEW_REALM"), identity: variables.path("SINEW_IDENTITY") };
        match variables.text("SINEW_CONTEXT").as_deref() {
            Some(NONE) => Ok(set),
            None if !set.servers.is_empty() => Ok(set),
            named => set.or_context(named, variables).map_err(ConnectError::Context),
        }
    }

    fn or_context(self, named: Option<&str>, variables: Variables<'_>) -> Result<Self, String> {
        let contexts = Contexts::load(variables)?;
        let Some(name) = named.or(contexts.default.as_deref()) else { return Ok(self) };
        let saved = contexts.get(name)?;
        tracing::info!(name, "using a saved context");
        Ok(Self {
            servers: if self.servers.is_empty() { saved.servers(name)? } else { self.servers },
            realm: self.realm.or_else(|| saved.realm.clone()),
            identity: self.identity.or_else(|| saved.identity.clone()),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;
    use std::fs;
    use std::path::Path;

    use super::*;

    const SAVED: &str = "version = 1\ndefault = 'plant'\n\
        [context.plant]\nserver = ['tls://plant:1']\nrealm = 'plant'\nidentity = '/plant.id'\n\
        [context.lab]\nserver = ['tls://lab:1']\nrealm = 'lab'\n";

    fn with<T>(home: &Path, set: &[(&str, &str)], read: fn(Variables<'_>) -> T) -> T {
        read(Variables(&|name| match name {
            "HOME" => Some(home.into()),
            _ => set.iter().find(|(key, _)| *key == name).map(|(_, value)| OsString::from(value)),
        }))
    }

    #[test]
    fn variables_override_the_context() -> std::io::Result<()> {
        let home = tempfile::tempdir()?;
        let read = |set: &[_]| with(home.path(), set, Defaults::read).map_err(|error| error.to_string());
        let found = |servers, realm: Option<&str>, identity: Option<&str>| {
            let servers = parse_servers(servers).expect("is valid");
            Ok(Defaults { servers, realm: realm.map(Into::into), identity: identity.map(Into::into) })
        };
        assert_eq!(read(&[]), found("", None, None));

        let file = home.path().join(".config/sinew/contexts.toml");
        fs::create_dir_all(home.path().join(".config/sinew"))?;
        fs::write(&file, SAVED)?;
        let (server, lab) = (("SINEW_SERVER", " tls://a:1, tls://b:1\r"), ("SINEW_CONTEXT", "lab"));
        assert_eq!(read(&[("SINEW_SERVER", " ")]), found("tls://plant:1", Some("plant"), Some("/plant.id")));
        assert_eq!(read(&[server]), found("tls://a:1,tls://b:1", None, None));
        assert_eq!(read(&[server, lab]), found("tls://a:1,tls://b:1", Some("lab"), None));
        assert_eq!(
            read(&[lab, ("SINEW_REALM", "r"), ("SINEW_IDENTITY", "i")]),
            found("tls://lab:1", Some("r"), Some("i"))
        );
        assert!(read(&[("SINEW_CONTEXT", "lap")]).is_err_and(|error| error.contains("no context is named \"lap\"")));

        fs::write(&file, "version = 2")?;
        assert!(read(&[]).is_err_and(|error| error.contains("contexts.toml: the file has format version 2")));
        assert_eq!(read(&[("SINEW_CONTEXT", "none")]), found("", None, None));
        Ok(())
    }
}
