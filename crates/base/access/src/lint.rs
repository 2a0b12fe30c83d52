//! Finds entries that are valid, but do not do what their author most likely meant.

use crate::entry::{Client, Entry, Revoked};
use crate::error::{Error, invalid};
use crate::list::List;
use crate::rules::{Rule, Rules};
use crate::spelling;

impl Rules {
    /// A warning for each pattern that looks mistyped. A mistyped deny would silently deny nothing.
    pub fn warnings(&self) -> Vec<String> {
        let warning = |Rule { verb, pattern, .. }: &Rule| {
            Some(format!("{verb} pattern {pattern} is taken literally: {}", advice(pattern.as_str())?))
        };
        self.patterns.iter().filter_map(warning).collect()
    }
}

fn advice(pattern: &str) -> Option<String> {
    if pattern.contains(',') {
        Some("a comma does not separate patterns, so give each one by itself".to_owned())
    } else if pattern.starts_with(['\'', '"', '‘', '“', '„']) {
        Some("remove the extra quotes".to_owned())
    } else if pattern.split(['.', '/']).any(|token| matches!(token, "%u" | "%c")) {
        Some("write {name} for the client's name, {user} for its login, or {client} for its identifier".to_owned())
    } else if let Some(meant) = sinew_topic::from_mqtt_syntax(pattern) {
        Some(format!("did you mean {meant}? (For the key BUCKET/KEY, write $kv.BUCKET.KEY.)"))
    } else {
        spelling::keys(pattern).map(|keys| format!("did you mean {keys}?"))
    }
}

impl List {
    /// The [warnings](Rules::warnings) that the same entries of `base` do not have.
    pub fn new_warnings(&self, base: &Self) -> Vec<String> {
        let of = |list: &Self, id| match list.get(id) {
            Some((_, Entry::Role(_, rules, _) | Entry::Client(_, Client { rules, .. }))) => rules.warnings(),
            _ => Vec::new(),
        };
        let mut warnings = Vec::new();
        for id in base.diff(self).into_iter().map(|change| change.id) {
            let known = of(base, id);
            warnings
                .extend(of(self, id).iter().filter(|text| !known.contains(text)).map(|text| format!("{id}: {text}")));
        }
        warnings
    }

    /// Fails if a `revoked.NAME` that `base` lacks is not the name of a certificate. It would shut nobody out.
    pub fn check_new_revocations(&self, base: &Self) -> Result<(), Error> {
        for subject in self.revoked.difference(&base.revoked) {
            if let Revoked::Name(name) = subject
                && (self.invite_for(name).or_else(|| base.invite_for(name)).is_none()
                    || self.get(&format!("clients.{name}")).is_some())
            {
                return Err(invalid!(
                    "revoked.{name} applies only to a certificate with this name: write revoked.KEY, or run sinew revoke {name}"
                ));
            }
        }
        Ok(())
    }
}
