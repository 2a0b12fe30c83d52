//! What a verified token says about its user, and what an `issuers` line makes of it.

use std::collections::{BTreeMap, BTreeSet};

use toml::Value;

use crate::error::{Error, ensure, invalid};
use crate::text::Name;

const END: char = '\0';

/// The claims of a token, as pairs of a path and a value.
///
/// A nested claim has a path such as `realm_access.roles`, and a list has a pair for each item.
#[derive(Debug, Clone, Copy, Default)]
pub struct Claims<'a> {
    pub(crate) encoded: &'a str,
    /// A saved session has only some of its token's claims.
    pub(crate) is_saved: bool,
}

impl<'a> Claims<'a> {
    /// Reads what [`Claims::encode`] has written.
    pub const fn new(encoded: &'a str) -> Self {
        Self { encoded, is_saved: false }
    }

    pub(crate) const fn saved(encoded: &'a str) -> Self {
        Self { encoded, is_saved: true }
    }

    /// Appends a pair, each part followed by a zero byte. A pair with such a byte is left out: it could forge others.
    pub fn encode(path: &str, value: &str, out: &mut String) {
        if path.contains(END) || value.contains(END) {
            return;
        }

        // OAuth writes this list with spaces.
        let is_list = matches!(path, "scope" | "scp");
        let items = value.split_ascii_whitespace().filter(|_| is_list).chain((!is_list).then_some(value));

        for part in items.flat_map(|item| [path, item]) {
            out.push_str(part);
            out.push(END);
        }
    }

    pub(crate) fn pairs(self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let mut parts = self.encoded.split_terminator(END);
        std::iter::from_fn(move || parts.next().zip(parts.next()))
    }

    /// Sorted, so that a token with the same groups in another order has the same permissions.
    pub(crate) fn values(self, path: &str) -> BTreeSet<&'a str> {
        self.pairs().filter(|(its, _)| *its == path).map(|(_, value)| value).collect()
    }
}

/// The fields of an `issuers` line that look at claims.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ClaimRules {
    /// Each of these claims must have one of its values.
    pub(crate) require: BTreeMap<String, BTreeSet<String>>,
    pub(crate) role_by: Vec<RoleChoice>,
    /// The path of the claim for each `{claim:NAME}`.
    pub(crate) fill: BTreeMap<String, String>,
}

/// A role for the tokens in which a claim has this value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RoleChoice {
    pub(crate) path: String,
    pub(crate) value: String,
    pub(crate) role: Name,
}

impl ClaimRules {
    /// Removes these fields from those of a line.
    pub(crate) fn take(fields: &mut toml::Table) -> Result<Self, Error> {
        let mut rules = Self::default();
        let mut read = |field: &str, example: &str, depth: usize| {
            let mut found = Vec::new();
            let is_valid = fields.remove(field).is_none_or(|value| leaves(&[], &value, &mut found));
            ensure!(is_valid && found.iter().all(|(keys, _)| keys.len() >= depth), "write {field} like {example}");
            Ok::<_, Error>(found)
        };

        for (keys, value) in read("require", r#"{ repository_owner = "acme", environment = ["test", "live"] }"#, 1)? {
            rules.require.entry(keys.join(".")).or_default().insert(value);
        }

        for (mut keys, role) in read("role_by", r#"{ groups = { "/admins" = "admin" } }"#, 2)? {
            let value = keys.pop().unwrap_or_default();
            rules.role_by.push(RoleChoice { path: keys.join("."), value, role: role.parse()? });
        }

        for (keys, path) in read("fill", r#"{ room = "groups" }"#, 1)? {
            let name: Name = keys.join(".").parse()?;
            if rules.fill.insert(name.to_string(), path).is_some() {
                return Err(invalid!("fill.{name} names one claim; write a nested one as \"realm_access.roles\""));
            }
        }

        Ok(rules)
    }

    pub(crate) fn are_met(&self, claims: Claims<'_>) -> bool {
        self.require.iter().all(|(path, wanted)| {
            // A new condition must not cost a saved session its messages. Only a token that meets it can resume one.
            let values = claims.values(path);
            (claims.is_saved && values.is_empty()) || values.into_iter().any(|value| wanted.contains(value))
        })
    }

    /// Whether a required claim is absent, which only a saved session gets away with.
    pub(crate) fn misses_any(&self, claims: Claims<'_>) -> bool {
        self.require.keys().any(|path| claims.values(path).is_empty())
    }

    /// The encoded claims that these rules look at. A saved session holds no others, as they are personal data.
    pub(crate) fn used(&self, claims: Claims<'_>) -> String {
        let is_used = |path: &str| {
            self.require.contains_key(path)
                || self.role_by.iter().any(|choice| choice.path == path)
                || self.fill.values().any(|filling| filling == path)
        };

        let mut encoded = String::new();
        for (path, value) in claims.pairs().filter(|(path, _)| is_used(path)) {
            Claims::encode(path, value, &mut encoded);
        }
        encoded
    }
}

/// Collects each value with the keys that lead to it. False for an empty table or list, which would require nothing.
fn leaves(keys: &[String], value: &Value, found: &mut Vec<(Vec<String>, String)>) -> bool {
    let text = match value {
        Value::Table(table) => {
            let below = |key: &String| [keys, std::slice::from_ref(key)].concat();
            return !table.is_empty() && table.iter().all(|(key, inner)| leaves(&below(key), inner, found));
        }
        Value::Array(items) => {
            return !items.is_empty() && items.iter().all(|item| !item.is_table() && leaves(keys, item, found));
        }
        Value::String(text) => text.clone(),
        Value::Integer(number) => number.to_string(),
        Value::Boolean(flag) => flag.to_string(),
        Value::Float(_) | Value::Datetime(_) => return false,
    };

    found.push((keys.to_vec(), text));
    true
}
