//! `REALM.key`: finds and loads the realm key and the addresses of the nodes.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use sinew_access::{Realm, RealmKey, RealmKeyFile, Version};
use sinew_client::defaults::Variables;
use sinew_link::{Address, Identity, RealmProfile};

use super::files;
use crate::exit::usage;

/// Everything that the operator's machine needs to change a realm.
#[derive(Debug)]
pub(crate) struct KeyFile {
    pub(crate) path: PathBuf,
    pub(crate) key: RealmKey,
    /// Where new nodes find the realm.
    pub(crate) nodes: Vec<String>,
    /// Where the operator and clients connect, if not to `nodes`.
    pub(crate) servers: Vec<String>,
}

impl KeyFile {
    /// The path given with `--realm-key`, or the realm's default.
    pub(crate) fn path(given: Option<&Path>, realm: &str) -> Result<PathBuf> {
        let default = || Some(Variables::OF_PROCESS.config_dir()?.join(format!("realms/{realm}.key")));
        given.map(Path::to_owned).or_else(default).context("HOME is not set: name the file with --realm-key FILE")
    }

    /// Loads the given file, or the key of the named realm, or the user's only key.
    pub(crate) fn find(given: Option<&Path>, realm: Option<&str>) -> Result<Option<Self>> {
        if let Some(path) = given {
            let file = Self::load(path)?;
            let name = file.key.realm().name();
            ensure!(realm.is_none_or(|realm| realm == name), "{} is the key of realm {name}", path.display());
            return Ok(Some(file));
        }
        let entries = Variables::OF_PROCESS
            .config_dir()
            .and_then(|dir| fs::read_dir(dir.join("realms")).ok())
            .into_iter()
            .flatten();
        let names =
            entries.filter_map(|entry| Some(entry.ok()?.file_name().to_str()?.strip_suffix(".key")?.to_owned()));
        match names.filter(|name| realm.is_none_or(|realm| realm == name)).collect::<Vec<_>>().as_slice() {
            [] => Ok(None),
            [name] => Self::load(&Self::path(None, name)?).map(Some),
            names => Err(usage(format!("there are keys for {}: choose one with --realm NAME", names.join(" and ")))),
        }
    }

    /// Whether `path` is a realm key, as opposed to a client's identity.
    pub(crate) fn is_at(path: &Path) -> bool {
        path.is_file() && files::read(path).is_ok_and(|text| text.starts_with(RealmKeyFile::FORMAT))
    }

    pub(crate) fn load(path: &Path) -> Result<Self> {
        let (text, shown) = (files::read(path)?, path.display());
        let RealmKeyFile { key, nodes, servers } = text.parse::<RealmKeyFile>().with_context(|| shown.to_string())?;
        let is_exposed = fs::metadata(path).is_ok_and(|file| file.permissions().mode() & 0o007 != 0);
        ensure!(!is_exposed, "every user can read the realm key: chmod 600 {shown}");
        Ok(Self { path: path.to_owned(), key, nodes, servers })
    }

    /// The secret text of the file.
    pub(crate) fn reveal(&self) -> String {
        RealmKeyFile { key: self.key.clone(), nodes: self.nodes.clone(), servers: self.servers.clone() }.reveal()
    }

    /// Where the operator and clients connect.
    pub(crate) fn client_hosts(&self) -> &[String] {
        if self.servers.is_empty() { &self.nodes } else { &self.servers }
    }

    /// The realm key as a client, which may do everything.
    pub(crate) fn identity(&self) -> Result<Identity> {
        let profile = profile(self.key.realm(), Version::default(), self.client_hosts())?;
        Ok(Identity::from_seed(*self.key.secret().seed()).with_profile(profile))
    }
}

/// The lines that tell a client where the realm is and how to recognize its nodes.
pub(crate) fn profile(realm: &Realm, oldest: Version, hosts: &[String]) -> Result<RealmProfile> {
    let mut profile = RealmProfile::default();
    profile.realm = realm.to_string();
    profile.oldest = (oldest.signer, oldest.list);
    profile.servers = addresses(hosts)?;
    Ok(profile)
}

/// The checked values of `--at`, or `default` if there are none. A realm in a local network may name no host.
pub(crate) fn hosts_or(given: &[String], default: &[String]) -> Result<Vec<String>> {
    let named: Vec<_> = given.iter().map(|host| host.trim().to_owned()).filter(|host| !host.is_empty()).collect();
    let hosts = if named.is_empty() { default.to_vec() } else { named };
    if addresses(&hosts)?.is_empty() && !given.is_empty() {
        Err(usage("name at least one node: --at HOST"))
    } else {
        Ok(hosts)
    }
}

/// The addresses to dial for `HOST`, `HOST:PORT` or URLs: QUIC for all hosts, then TLS for networks that block UDP.
/// WebSockets come last.
pub(crate) fn addresses(hosts: &[String]) -> Result<Vec<Address>> {
    let mut ranked = Vec::new();
    for host in hosts {
        ranked.extend(sinew_join::invite_addresses(host).map_err(usage)?.into_iter().enumerate());
    }
    ranked.sort_by_key(|(rank, address)| (address.web().is_some(), *rank));
    Ok(ranked.into_iter().map(|(_, address)| address).collect())
}
