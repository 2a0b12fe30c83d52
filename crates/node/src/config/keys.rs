//! Looking up keys and reading their properties.

use std::fmt;

use serde_json::Value;
use strsim::levenshtein as distance;

use super::{KEYS, Key, Settings};

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Key").field("name", &self.name).finish_non_exhaustive()
    }
}

impl Key {
    /// All keys, with those of one section together, and those without a section first.
    pub fn by_section() -> Vec<&'static Self> {
        let section = |key: &Self| key.name.split_once('.').map(|(section, _)| section);
        let mut keys: Vec<_> = KEYS.iter().collect();
        keys.sort_by_key(|key| section(key).and_then(|own| KEYS.iter().position(|first| section(first) == Some(own))));
        keys
    }

    /// Finds a key by name or alias. `-` and `_` are interchangeable.
    pub fn find(name: &str) -> Option<&'static Self> {
        let name = name.replace('-', "_");
        KEYS.iter().find(|key| key.name == name || key.alias == Some(&name))
    }

    /// The key or section name closest to `name`, for error messages.
    pub fn similar_to(name: &str) -> Option<&'static str> {
        // Longer than any name: nothing is similar, and the comparison stays cheap.
        if name.len() > 64 {
            return None;
        }
        let name = name.replace('-', "_");
        let close =
            |known: &str| distance(known, &name).min(distance(known.rsplit('.').next().unwrap_or(known), &name));
        let sections = KEYS.iter().filter_map(|key| key.name.split_once('.').map(|(section, _)| section));
        let known = KEYS.iter().map(|key| key.name).chain(sections).filter(|known| *known != name);
        let best = known.map(|known| (close(known), known)).min()?;
        (best.0 <= 2.max(name.len() / 4)).then_some(best.1)
    }

    /// Its environment variable: `SINEW_LIMITS_MAX_CLIENTS`, or that of its flag.
    pub fn variable(&self) -> String {
        format!("SINEW_{}", self.alias.unwrap_or(self.name).replace('.', "_").to_uppercase())
    }

    /// Whether it takes several values.
    pub const fn is_list(&self) -> bool {
        self.is_list
    }

    /// The values it accepts, in Markdown: `size, 64KiB to 1GiB`.
    pub fn accepts(&self) -> String {
        (self.accepts)()
    }

    /// The effective value in its text form; `null` if unset.
    pub fn value(&self, settings: &Settings) -> Value {
        (self.get)(settings)
    }
}
