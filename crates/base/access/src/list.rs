//! The access list: its lines, their indexes, and the rules that span lines.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use sinew_wire::{PeerId, Quota};

use crate::entry::{ANONYMOUS_ROLE, Client, Entry, InviteScope, Line, Revoked};
use crate::error::{Error, ensure, invalid, within};
use crate::issuer::{Issuer, SEPARATOR};
use crate::placeholder::{NAME, USER};
use crate::realm::Realm;
use crate::text::{Name, lines};
use crate::{MAX_ISSUERS, MAX_LINES, MAX_LIST_BYTES, MAX_NODES};

/// The role of loopback clients that have no line.
pub(crate) const LOCAL_ROLE: &str = "local";

/// A valid `access.toml`: TOML with one entry per line, in any order.
///
/// ```toml
/// version = 9
/// realm = "plant"
/// open = 2026-12-18T18:00:00Z   # or true: refuse only revoked keys
/// roles.sensor = { publish = ["sensors.{name}.>"], deny = { publish = ["sensors.*.test"] } }
/// roles.device = { personal = { publish = ["devices.{user}.{client}.>"] } }
/// roles.local = { subscribe = [">"] }   # for loopback clients without a line
/// nodes.host1 = { key = "12D3KooW..." }
/// clients.hall = { key = "12D3KooW...", role = "sensor", call = ["time"] }
/// clients.plug = { secret = "sha256:...", role = "sensor", plain = true }
/// clients.pump = { key = "12D3KooW...", previous = { key = "12D3KooW..." }, login_id = "12D3KooW...", role = "sensor" }
/// clients.clock = { nkey = "U...", serve = ["time"] }
/// invites.web = { key = "12D3KooW...", nodes = true, until = 2026-12-19T17:40:00Z }
/// invites.devices = { key = "12D3KooW...", role = "sensor" }
/// issuers.acme = { issuer = "https://login.example.com", audience = "sinew", role = "device" }
/// revoked.12D3KooW... = { was = "clients.thermostat", at = 2026-12-18T17:40:11Z }
/// revoked.devices-4711 = { at = 2026-12-18T17:40:11Z }
/// ```
///
/// Only `version` and `realm` are required. A key may have only one line. A line with an unknown field parses, so that
/// the format can grow, but it grants nothing and this version refuses to sign it.
///
/// Parsing accepts CRLF and a byte order mark; `Display` writes LF and keeps everything else. Edits return a new list,
/// or an error if it would be invalid. Line numbers count from 1.
#[derive(Debug, Clone)]
pub struct List {
    pub(crate) lines: Vec<Arc<Line>>,
    pub(crate) revoked: BTreeSet<Revoked>,
    /// Line numbers by id, by key and by the field `user`.
    ids: BTreeMap<String, usize>,
    keys: BTreeMap<PeerId, usize>,
    users: BTreeMap<String, usize>,
    version: u64,
    realm: String,
}

impl List {
    /// A list with version 0 and no entries.
    pub fn new(realm: &Realm) -> Self {
        format!("version = 0\nrealm = \"{}\"", realm.name()).parse().expect("a realm's name needs no escaping")
    }

    pub(crate) fn from_lines(lines: Vec<Arc<Line>>) -> Result<Self, Error> {
        check_size(lines.iter().map(|line| line.text.as_str()))?;
        within("nodes", lines.iter().filter(|line| line.section() == Some("nodes")).count(), MAX_NODES)?;
        within("issuers", lines.iter().filter(|line| line.section() == Some("issuers")).count(), MAX_ISSUERS)?;
        let (mut ids, mut keys, mut revoked) = (BTreeMap::new(), BTreeMap::new(), BTreeSet::new());
        let (mut version, mut realm, mut users) = (None, None, BTreeMap::new());
        for (number, line) in (1..).zip(&lines).filter(|(_, line)| !line.id.is_empty()) {
            if let Some(first) = ids.insert(line.id.clone(), number) {
                return Err(invalid!("{} is already defined on line {first}", line.id).at(number));
            }
            if let Some(first) = line.entry.keys().into_iter().find_map(|key| keys.insert(key, number)) {
                return Err(invalid!("line {first} has the same key; each entry needs its own").at(number));
            }
            match &line.entry {
                Entry::Version(value) => version = Some(*value),
                Entry::Realm(name) => realm = Some(name.clone()),
                Entry::Revoked(subject) => _ = revoked.insert(subject.clone()),
                Entry::Client(_, Client { user: Some(user), .. }) => {
                    if let Some(first) = users.insert(user.clone(), number) {
                        return Err(invalid!("line {first} has the same user; each client needs its own").at(number));
                    }
                }
                _ => {}
            }
        }
        let version = version.ok_or_else(|| invalid!("the list needs a line version = NUMBER"))?;
        let realm = realm.ok_or_else(|| invalid!("the list needs a line realm = \"NAME\""))?;
        let list = Self { lines, revoked, ids, keys, users, version, realm };
        list.entries().try_for_each(|(number, entry)| list.check_names(entry).map_err(|error| error.at(number)))?;
        Ok(list)
    }

    fn check_names(&self, entry: &Entry) -> Result<(), Error> {
        if let Entry::Issuer(name, issuer) = entry {
            issuer.roles().try_for_each(|role| self.check_issued_role(name, issuer, role))?;
        }
        if let Entry::Client(_, Client { role: Some(role), .. }) | Entry::Invite(_, _, InviteScope::Role(role), _) =
            entry
        {
            ensure!(self.get(&format!("roles.{role}")).is_some(), "there is no role \"{role}\"");
        }
        if let Entry::Invite(name, _, InviteScope::Role(_), _) = entry
            && let Some(other) = self.invite_for(name)
        {
            return Err(invalid!("invites {other} and {name} could certify the same names: rename one"));
        }
        if let Entry::Client(name, Client { user: Some(user), .. }) = entry {
            let is_free = user == name.as_str() || self.get(&format!("clients.{user}")).is_none();
            ensure!(is_free, "user {user:?} is the name of another client");
            ensure!(self.provider_for(user).is_none(), "user {user:?} could be the login of an issuer's user");
        }
        if let Entry::Issuer(name, issuer) = entry
            && let Some((_, other, _)) = self.issuers().find(|(_, other, its)| *other != name && its.is_like(issuer))
        {
            return Err(invalid!("issuers {name} and {other} admit the same users: remove one"));
        }
        self.check_rules(entry)
    }

    /// A misspelt `{claim:NAME}` would silently allow nothing.
    fn check_issued_role(&self, name: &Name, issuer: &Issuer, role: &Name) -> Result<(), Error> {
        let (_, entry) = self.get(&format!("roles.{role}")).ok_or_else(|| invalid!("there is no role \"{role}\""))?;
        let Some(own) = entry.rules().filter(|_| issuer.provider.is_some()) else { return Ok(()) };

        let included = own.included.iter().filter_map(|role| self.get(&format!("roles.{role}"))?.1.rules());
        for claim in included.chain([own]).flat_map(|rules| &rules.patterns).flat_map(|rule| rule.claims()) {
            ensure!(
                issuer.claims.fill.contains_key(claim),
                "role {role} uses {{claim:{claim}}}, so issuers.{name} needs fill = {{ {claim} = \"CLAIM\" }}"
            );
        }
        Ok(())
    }

    fn check_rules(&self, entry: &Entry) -> Result<(), Error> {
        let Some(own) = entry.rules() else { return Ok(()) };
        let mut all = vec![own];
        for role in &own.included {
            let (_, included) =
                self.get(&format!("roles.{role}")).ok_or_else(|| invalid!("there is no role \"{role}\""))?;
            let is_flat = included.rules().is_none_or(|rules| rules.included.is_empty());
            ensure!(is_flat, "role {role} includes others, so it cannot be included");
            all.extend(included.rules());
        }

        if let Entry::Role(name, ..) = entry
            && matches!(name.as_str(), LOCAL_ROLE | ANONYMOUS_ROLE)
        {
            ensure!(
                all.iter().flat_map(|rules| &rules.patterns).all(|rule| !rule.has(NAME) && !rule.has(USER)),
                "role {name} cannot use {NAME} or {USER}: its clients have none"
            );
            ensure!(
                all.iter().all(|rules| matches!(rules.terms.quotas.get(&Quota::Retained), None | Some(0))),
                "quota retained of role {name} can only be 0: its values belong to no login"
            );
        }
        Ok(())
    }

    /// The number of lines that a node cannot read unless it knows one of the [`FIELDS`](crate::FIELDS).
    pub fn lines_with(&self, field: &str) -> usize {
        self.lines.iter().filter(|line| line.uses(field)).count()
    }

    /// Fails at the first unknown field. Signing checks this too.
    pub fn check_fields(&self) -> Result<(), Error> {
        self.entries().try_for_each(|(number, entry)| match entry {
            Entry::Unknown { field, .. } => {
                Err(invalid!("unknown field {field:?}: check the spelling, or upgrade sinew").at(number))
            }
            _ => Ok(()),
        })
    }

    /// The value of `version`. Only signing increments it, so an edited list names the version it is based on.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The value of `realm`.
    pub fn realm(&self) -> &str {
        &self.realm
    }

    /// All entries with their line numbers.
    pub fn entries(&self) -> impl Iterator<Item = (usize, &Entry)> {
        (1..).zip(self.lines.iter().map(|line| &line.entry))
    }

    /// The line number and entry for an id such as `clients.hall`.
    pub fn get(&self, id: &str) -> Option<(usize, &Entry)> {
        let number = *self.ids.get(id)?;
        Some((number, &self.line(number)?.entry))
    }

    /// The line number and entry for a key or login id.
    pub fn by_key(&self, key: PeerId) -> Option<(usize, &Entry)> {
        let number = *self.keys.get(&key)?;
        Some((number, &self.line(number)?.entry))
    }

    /// Whether a revocation says that it has replaced the line with this id.
    pub fn was_revoked(&self, id: &str) -> bool {
        self.lines.iter().any(|line| line.was.as_deref() == Some(id))
    }

    /// The `issuers` lines with their numbers, by name.
    pub fn issuers(&self) -> impl Iterator<Item = (usize, &Name, &Issuer)> {
        let numbers = self.ids.range("issuers.".to_owned()..).take_while(|(id, _)| id.starts_with("issuers."));
        numbers.filter_map(|(_, &number)| match &self.line(number)?.entry {
            Entry::Issuer(name, issuer) => Some((number, name, issuer)),
            _ => None,
        })
    }

    /// The identity provider whose users have logins like this one.
    pub(crate) fn provider_for(&self, login: &str) -> Option<(usize, &Issuer)> {
        match self.get(&format!("issuers.{}", login.split_once(SEPARATOR)?.0))? {
            (number, Entry::Issuer(_, issuer)) if issuer.provider.is_some() => Some((number, issuer)),
            _ => None,
        }
    }

    /// The client that logs in with this user name.
    pub(crate) fn by_user(&self, user: &str) -> Option<&Entry> {
        let number = self.users.get(user).or_else(|| self.ids.get(&format!("clients.{user}")))?;
        Some(&self.line(*number)?.entry)
    }

    pub(crate) fn line(&self, number: usize) -> Option<&Arc<Line>> {
        self.lines.get(number.checked_sub(1)?)
    }

    /// The text of the line with this id.
    pub(crate) fn text(&self, id: &str) -> Option<&str> {
        Some(&self.line(*self.ids.get(id)?)?.text)
    }

    pub(crate) fn texts(&self) -> impl Iterator<Item = &str> {
        self.lines.iter().map(|line| line.text.as_str())
    }

    /// The name of the invite that may certify a client called `name`.
    pub fn invite_for(&self, name: &Name) -> Option<&Name> {
        name.prefixes().find_map(|prefix| match self.get(&format!("invites.{prefix}"))? {
            (_, Entry::Invite(invite, _, InviteScope::Role(_), _)) => Some(invite),
            _ => None,
        })
    }
}

/// Revocations are counted separately, so that a full list can still revoke a key.
pub(crate) fn check_size<'a>(lines: impl Iterator<Item = &'a str>) -> Result<(), Error> {
    let mut sizes = [(0, 0); 2];
    for line in lines {
        let (count, bytes) = &mut sizes[usize::from(line.starts_with("revoked."))];
        (*count, *bytes) = (*count + 1, *bytes + line.len() + 1);
    }
    let [(count, bytes), (revocations, revocation_bytes)] = sizes;
    within("revocations in the access list", revocations, MAX_LINES)?;
    within("bytes of revocations in the access list", revocation_bytes, MAX_LIST_BYTES)?;
    within("lines in the access list", count, MAX_LINES)?;
    within("bytes in the access list", bytes, MAX_LIST_BYTES)
}

impl FromStr for List {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        check_size(lines(text))?;
        let parse = |(number, line)| Line::parse(line).map(Arc::new).map_err(|error| error.at(number));
        Self::from_lines((1..).zip(lines(text)).map(parse).collect::<Result<_, _>>()?)
    }
}

impl fmt::Display for List {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.texts().try_for_each(|line| writeln!(f, "{line}"))
    }
}
