//! Parses one line of the list.
//!
//! Each line is a TOML document of its own, so a line means the same in a proof as in the file.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use sinew_wire::{PeerId, Quota};
use toml::{Table, Value};

use crate::MAX_LINE_BYTES;
use crate::error::{Error, ensure, invalid, within};
use crate::issuer::{Issuer, Keys, Provider};
use crate::login::Credential;
use crate::rules::{Effect, MANAGE_PREFIX, OWN_FIELDS, Replies, Rules, Verb};
use crate::text::{Name, Timestamp, is_hidden};
use crate::token_claims::ClaimRules;

/// The role of NATS, MQTT and HTTP clients that send no login.
pub(crate) const ANONYMOUS_ROLE: &str = "anonymous";

const ONE_PER_LINE: &str = "write each entry on one line, like clients.hall = { key = \"...\", role = \"sensor\" }";

/// The fields of a `clients` line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Client {
    /// How the client logs in.
    pub credential: Credential,
    /// A role, whose rules apply together with `rules`.
    pub role: Option<Name>,
    /// The client's own rules.
    pub rules: Rules,
    /// Whether its secret, password or nkey is accepted without TLS beyond loopback.
    pub plain: bool,
    /// The user name for a secret, password or TLS certificate, if it differs from the name of the line.
    pub user: Option<String>,
    /// `None` while the login has its first credential.
    pub rotation: Option<Box<Rotation>>,
}

/// What a login keeps from its earlier credentials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rotation {
    /// The [id](Credential::id) of its first credential. Sessions and retained values are stored under it.
    pub login_id: PeerId,
    /// The old credential, until the operator ends it.
    pub previous: Option<Credential>,
}

impl Client {
    /// The id under which the client publishes, with any of its credentials.
    pub fn id(&self, name: &Name) -> PeerId {
        self.rotation.as_ref().map_or_else(|| self.credential.id(name), |rotation| rotation.login_id)
    }

    /// The old credential, if it is still valid.
    pub fn previous(&self) -> Option<Credential> {
        self.rotation.as_ref()?.previous
    }

    /// The valid credentials, the newest first.
    pub fn credentials(&self) -> impl Iterator<Item = Credential> + use<> {
        std::iter::once(self.credential).chain(self.previous())
    }

    /// Its id and those of its credentials, each once.
    pub(crate) fn ids(&self, name: &Name) -> Vec<PeerId> {
        let mut ids = vec![self.id(name)];
        if self.rotation.is_some() {
            for id in self.credentials().map(|credential| credential.id(name)) {
                ids.extend((!ids.contains(&id)).then_some(id));
            }
        }
        ids
    }
}

/// What an invite certifies. Never both kinds, because a device could then join as a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum InviteScope {
    /// Nodes.
    Nodes,
    /// Clients with this role.
    Role(Name),
}

/// The subject of a `revoked` line.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Revoked {
    /// The key of a node or invite, or a client's [`Credential::id`].
    Key(PeerId),
    /// All client certificates with this name.
    Name(Name),
}

impl FromStr for Revoked {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        // A truncated key must not pass for a name: the line would revoke nothing.
        if text.starts_with("12D3KooW") { parse_key(text).map(Self::Key) } else { text.parse().map(Self::Name) }
    }
}

impl fmt::Display for Revoked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Key(key) => key.fmt(f),
            Self::Name(name) => name.fmt(f),
        }
    }
}

/// The meaning of one line of a [`List`](crate::List).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Entry {
    /// A comment, a blank line or `open = false`.
    Empty,
    /// `version`.
    Version(u64),
    /// `realm`.
    Realm(String),
    /// `open`, and when it ends.
    Open(Option<Timestamp>),
    /// `roles.NAME`, and `plain`, which only the role `anonymous` can have.
    Role(Name, Rules, bool),
    /// `nodes.NAME`.
    Node(Name, PeerId),
    /// `clients.NAME`.
    Client(Name, Client),
    /// `invites.NAME`: its public key, its scope and when it expires.
    Invite(Name, PeerId, InviteScope, Option<Timestamp>),
    /// `issuers.NAME`.
    Issuer(Name, Issuer),
    /// `revoked.KEY` or `revoked.NAME`.
    Revoked(Revoked),
    /// A line with a field of a later version, or a typo. It grants nothing.
    Unknown {
        /// The first unknown field.
        field: String,
        /// The line's key. It is refused, so it cannot get other permissions by a certificate or from loopback.
        key: Option<PeerId>,
    },
}

impl Entry {
    /// The rules that stand on the line itself.
    pub(crate) fn rules(&self) -> Option<&Rules> {
        match self {
            Self::Role(_, rules, _) | Self::Client(_, Client { rules, .. }) => Some(rules),
            _ => None,
        }
    }

    /// The key or login id that the line is for.
    pub fn key(&self) -> Option<PeerId> {
        match self {
            Self::Node(_, key) | Self::Invite(_, key, ..) => Some(*key),
            Self::Client(name, client) => Some(client.id(name)),
            Self::Unknown { key, .. } => *key,
            _ => None,
        }
    }

    /// [`Self::key`], and the ids of a client's credentials. A revocation of any of them ends the line.
    pub(crate) fn keys(&self) -> Vec<PeerId> {
        match self {
            Self::Client(name, client) => client.ids(name),
            _ => self.key().into_iter().collect(),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Line {
    pub(crate) text: String,
    /// The left side, such as `clients.hall`. Empty for comments and blank lines.
    pub(crate) id: String,
    pub(crate) entry: Entry,
    /// The field `was` of a revocation: the id of the line that it has replaced.
    pub(crate) was: Option<String>,
}

impl Line {
    pub(crate) fn parse(text: &str) -> Result<Self, Error> {
        within("bytes", text.len(), MAX_LINE_BYTES)?;
        if let Some(c) = text.chars().find(|c| is_hidden(*c)) {
            return Err(invalid!("invisible character {}: remove it, and save the file as UTF-8", c.escape_unicode()));
        }
        ensure!(!text.trim_start().starts_with('['), "table headers are not supported; {ONE_PER_LINE}");
        let table = text.parse::<Table>().map_err(|error| invalid!("{}; {ONE_PER_LINE}", error.message()))?;
        let revocation = table.get("revoked").and_then(|section| section.as_table()?.values().next());
        let was = revocation.and_then(|fields| owned_string(fields.get("was")?));
        let (id, entry) = match table.into_iter().next() {
            None => (String::new(), Entry::Empty),
            Some((key, value)) => parse_entry(&key, value)?,
        };
        Ok(Self { text: text.to_owned(), id, entry, was })
    }

    /// The trailing comment with the white space before it, or an empty string.
    pub(crate) fn comment(&self) -> &str {
        // A `#` inside a string leaves invalid TOML before it.
        let mut starts = self.text.match_indices('#').filter_map(|(at, _)| self.text.get(..at));
        let entry = starts.find(|start| start.parse::<Table>().is_ok());
        entry.and_then(|entry| self.text.strip_prefix(entry.trim_end())).unwrap_or_default()
    }

    /// Whether it is in a section of this name, or has such a field at any depth.
    pub(crate) fn uses(&self, field: &str) -> bool {
        fn has(value: &Value, field: &str) -> bool {
            value.as_table().is_some_and(|table| table.iter().any(|(key, inner)| key == field || has(inner, field)))
        }

        let table = self.text.contains(field).then(|| self.text.parse::<Table>().ok()).flatten().unwrap_or_default();
        let mut entries = table.values().filter_map(Value::as_table).flat_map(Table::values);
        table.contains_key(field) || entries.any(|fields| has(fields, field))
    }

    pub(crate) fn section(&self) -> Option<&str> {
        self.id.split_once('.').map(|(section, _)| section)
    }
}

fn parse_entry(key: &str, value: Value) -> Result<(String, Entry), Error> {
    let entry = match (key, value) {
        ("version", Value::Integer(version @ 0..)) => Entry::Version(version.unsigned_abs()),
        ("version", _) => return Err(invalid!("version must be a whole number, 0 or more")),
        ("realm", Value::String(name)) => Entry::Realm(name),
        ("realm", _) => return Err(invalid!("realm must be a name in quotes")),
        ("open", Value::Boolean(false)) => Entry::Empty,
        ("open", Value::Boolean(true)) => Entry::Open(None),
        ("open", Value::Datetime(until)) => Entry::Open(Some(until.to_string().parse()?)),
        ("open", _) => return Err(invalid!("open must be true, false or a date, without quotes")),
        ("roles" | "nodes" | "clients" | "invites" | "issuers" | "revoked", value) => {
            let only = value.as_table().filter(|table| table.len() == 1).and_then(|table| table.iter().next());
            let (name, value) = only.ok_or_else(|| invalid!("{ONE_PER_LINE}"))?;
            return Ok((format!("{key}.{name}"), parse_named(key, name, value)?));
        }
        (_, value) => {
            // Quoted, so that the id cannot equal that of a known entry.
            let name = value.as_table().and_then(|table| table.keys().next());
            let id = name.map_or_else(|| format!("{key:?}"), |name| format!("{key:?}.{name:?}"));
            return Ok((id, Entry::Unknown { field: key.to_owned(), key: None }));
        }
    };
    Ok((key.to_owned(), entry))
}

fn parse_named(section: &str, name: &str, value: &Value) -> Result<Entry, Error> {
    if section == "revoked" {
        // The value is informational: a revocation applies whatever its fields are.
        return name.parse().map(Entry::Revoked);
    }
    let name: Name = name.parse()?;
    let mut fields = Fields(value.as_table().cloned().ok_or_else(|| invalid!("{ONE_PER_LINE}"))?);
    // A missing field is an error only if all other fields are known: a later version may have an alternative to it.
    let (key, entry) = match section {
        "roles" => {
            let plain = name.as_str() == ANONYMOUS_ROLE && fields.flag("plain")?;
            (None, Ok(Entry::Role(name, fields.rules()?, plain)))
        }
        "nodes" => {
            let key = fields.string("key", parse_key)?;
            (key, key.map(|key| Entry::Node(name, key)).ok_or("a node needs a key"))
        }
        "clients" => {
            let user = fields.take("user", "a string in quotes", owned_string)?;
            let credential = fields.credential(user.as_deref().unwrap_or_else(|| name.as_str()))?;
            let rotation = fields.rotation(credential)?;
            let rules = fields.rules()?;
            let (role, plain) = (fields.string("role", str::parse)?, fields.flag("plain")?);
            ensure!(
                !(plain && matches!(credential, Some(Credential::Key(_)))),
                "plain applies only to a secret, password or nkey"
            );
            ensure!(
                user.is_none() || !matches!(credential, Some(Credential::Key(_) | Credential::Nkey(_))),
                "user applies only to a secret or password"
            );
            let key = credential.map(|credential| credential.id(&name));
            let entry = credential
                .map(|credential| Entry::Client(name, Client { credential, role, rules, plain, user, rotation }));
            (key, entry.ok_or("a client needs a key, secret, password or nkey"))
        }
        "issuers" => {
            let entry = fields.issuer()?.map(|issuer| Entry::Issuer(name, issuer));
            (None, entry.ok_or("an issuer needs a role, and either issuer and audience, or tls = true"))
        }
        _ => {
            let (key, until) = (fields.string("key", parse_key)?, fields.date("until")?);
            let scope = match (fields.flag("nodes")?, fields.string("role", str::parse)?) {
                (true, None) => Some(InviteScope::Nodes),
                (false, Some(role)) => Some(InviteScope::Role(role)),
                _ => None,
            };
            let entry = key.zip(scope).map(|(key, scope)| Entry::Invite(name, key, scope, until));
            (key, entry.ok_or("an invite needs a key, and either nodes = true or a role"))
        }
    };
    match fields.0.into_iter().next() {
        Some((field, _)) => Ok(Entry::Unknown { field, key }),
        None => entry.map_err(|problem| invalid!("{problem}")),
    }
}

fn parse_key(text: &str) -> Result<PeerId, Error> {
    text.parse().map_err(|_| invalid!("a key is a peer id: 52 characters, starting with 12D3KooW"))
}

/// The fields of an entry. Reading a field removes it, so the unknown ones remain.
struct Fields(Table);

impl Fields {
    fn take<T>(&mut self, field: &str, kind: &str, cast: fn(&Value) -> Option<T>) -> Result<Option<T>, Error> {
        self.0.remove(field).map(|value| cast(&value).ok_or_else(|| invalid!("{field} must be {kind}"))).transpose()
    }

    fn string<T>(&mut self, field: &str, parse: fn(&str) -> Result<T, Error>) -> Result<Option<T>, Error> {
        self.take(field, "a string in quotes", owned_string)?.as_deref().map(parse).transpose()
    }

    fn strings(&mut self, field: &str) -> Result<Option<Vec<String>>, Error> {
        self.take(field, "a list, like [\"a.>\"]", |value| value.as_array()?.iter().map(owned_string).collect())
    }

    fn number(&mut self, field: &str) -> Result<Option<u64>, Error> {
        self.take(field, "a whole number without a unit, like 1_000", |value| value.as_integer()?.try_into().ok())
    }

    fn flag(&mut self, field: &str) -> Result<bool, Error> {
        Ok(self.take(field, "true or false", Value::as_bool)?.unwrap_or(false))
    }

    fn date(&mut self, field: &str) -> Result<Option<Timestamp>, Error> {
        let kind = "a date in UTC without quotes, like 2026-12-18T17:40:00Z";
        self.take(field, kind, |value| value.as_datetime()?.to_string().parse().ok())
    }

    fn credential(&mut self, login: &str) -> Result<Option<Credential>, Error> {
        let given = [
            self.string("key", parse_key)?.map(Credential::Key),
            self.string("secret", Credential::parse_secret)?,
            self.string("nkey", Credential::parse_nkey)?,
            self.string("password", Credential::parse_password)?,
            self.string("bcrypt", Credential::parse_bcrypt)?,
            self.flag("tls")?.then(|| Credential::tls(login)),
        ];
        ensure!(
            given.iter().flatten().count() <= 1,
            "a client has only one of key, secret, password, bcrypt, nkey and tls"
        );
        Ok(given.into_iter().flatten().next())
    }

    fn rotation(&mut self, current: Option<Credential>) -> Result<Option<Box<Rotation>>, Error> {
        let mut inner = self
            .take("previous", "a table, like { key = \"...\" }", inner_fields)?
            .unwrap_or_else(|| Self(Table::new()));
        let previous = inner.credential("")?;
        self.restore("previous", inner);

        let Some(login_id) = self.string("login_id", parse_key)? else {
            ensure!(previous.is_none(), "previous needs a login_id; `sinew rotate` writes both");
            return Ok(None);
        };
        if let Some(current) = current {
            ensure!(!matches!(current, Credential::Tls(_)), "login_id does not apply to tls");
            ensure!(
                previous.is_none_or(|previous| previous.is_like(&current)),
                "previous must be the same kind of login: two keys, two nkeys or two passwords"
            );
        }
        Ok(Some(Box::new(Rotation { login_id, previous })))
    }

    fn issuer(&mut self) -> Result<Option<Issuer>, Error> {
        let role = self.string("role", str::parse)?;
        if self.flag("tls")? {
            return Ok(role.map(|role| Issuer {
                role: Some(role),
                plain: false,
                provider: None,
                claims: ClaimRules::default(),
            }));
        }

        let filled = |value: &Value| owned_string(value).filter(|text| !text.is_empty());
        let issuer = self.take("issuer", "one string that is not empty", filled)?;
        let audience = self.take("audience", "one string that is not empty", filled)?;
        let claim = self.take("claim", "one string that is not empty", filled)?.unwrap_or_else(|| "sub".to_owned());
        let keys = self.keys()?;
        let plain = self.flag("plain")?;
        let claims = ClaimRules::take(&mut self.0)?;

        let names_client = |value: &Value| owned_string(value).filter(|claim| claim == "client_id" || claim == "azp");
        let audience_claim = self.take("audience_claim", r#""client_id" or "azp""#, names_client)?;

        // An unknown field may be another source of keys.
        let is_complete = self.0.is_empty() && (role.is_some() || !claims.role_by.is_empty());
        let Some((issuer, audience)) = issuer.zip(audience).filter(|_| is_complete) else {
            return Ok(None);
        };
        let keys = keys.map_or_else(|| Keys::discovered(&issuer), Ok)?;
        let provider = Provider { issuer, audience, audience_claim, claim, keys };
        Ok(Some(Issuer { role, plain, provider: Some(Arc::new(provider)), claims }))
    }

    fn keys(&mut self) -> Result<Option<Keys>, Error> {
        Ok(match self.0.remove("keys") {
            None => None,
            Some(Value::String(url)) if url.contains("://") => Some(Keys::At(url.parse()?)),
            Some(Value::Array(keys)) if !keys.is_empty() => {
                let keys = keys.iter().map(|key| key.as_str().unwrap_or_default().parse());
                Some(Keys::Listed(keys.collect::<Result<_, _>>()?))
            }
            Some(_) => return Err(invalid!("keys must be the address of a JWK Set, or a list of public keys")),
        })
    }

    fn table(&mut self, field: &str) -> Result<Self, Error> {
        let table = self.take(field, "a table, like { publish = [\"a.>\"] }", |value| value.as_table().cloned())?;
        Ok(Self(table.unwrap_or_default()))
    }

    /// Keeps what is left of an inner table as unknown fields.
    fn restore(&mut self, name: &str, inner: Self) {
        self.0.extend(inner.0.into_iter().map(|(field, value)| (format!("{name}.{field}"), value)));
    }

    fn rules(&mut self) -> Result<Rules, Error> {
        let mut rules = self.add_rules(Rules::default())?;
        for field in OWN_FIELDS {
            rules.check_not_in(field)?;

            let mut inner = self.table(field)?;
            rules = inner.add_rules(rules)?;
            self.restore(field, inner);
        }

        self.add_terms(rules)
    }

    fn add_terms(&mut self, mut rules: Rules) -> Result<Rules, Error> {
        for role in self.strings("include")?.unwrap_or_default() {
            rules = rules.include(role.parse()?);
        }

        if self.flag("explicit")? {
            rules = rules.explicit();
        }

        if let Some(listeners) = self.strings("via")? {
            ensure!(!listeners.is_empty(), "via needs at least one listener");
            rules = listeners.iter().try_fold(rules, |rules, listener| rules.via(listener))?;
        }

        if let Some(mut replies) = self.take("replies", "a table, like { max = 1, seconds = 120 }", inner_fields)? {
            let max = replies.number("max")?.unwrap_or(1);
            let seconds = replies.number("seconds")?.unwrap_or(120);
            rules = rules.with_replies(Replies { max, seconds });
            self.restore("replies", replies);
        }

        if let Some(mut quotas) = self.take("quota", "a table, like { connections = 10 }", inner_fields)? {
            for &quota in Quota::ALL {
                if let Some(allowed) = quotas.number(quota.as_str())? {
                    rules = rules.with_quota(quota, allowed)?;
                }
            }
            self.restore("quota", quotas);
        }

        Ok(rules)
    }

    fn add_rules(&mut self, mut rules: Rules) -> Result<Rules, Error> {
        let mut deny = self.table("deny")?;
        for (fields, effect) in [(&mut *self, Effect::Allow), (&mut deny, Effect::Deny)] {
            for verb in Verb::ALL {
                let Some(patterns) = fields.strings(verb.as_str())? else { continue };
                if effect == Effect::Allow {
                    rules = rules.only_listed(verb);
                }
                rules = patterns.iter().try_fold(rules, |rules, pattern| rules.with(effect, verb, pattern))?;
            }

            for prefix in fields.strings(MANAGE_PREFIX)?.unwrap_or_default() {
                rules = rules.with_prefix(effect, &prefix)?;
            }
        }
        self.restore("deny", deny);
        Ok(rules)
    }
}

fn inner_fields(value: &Value) -> Option<Fields> {
    value.as_table().cloned().map(Fields)
}

fn owned_string(value: &Value) -> Option<String> {
    value.as_str().map(str::to_owned)
}
