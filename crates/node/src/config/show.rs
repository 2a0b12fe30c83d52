use std::fmt::Write;

use serde_json::{Map, Value, json};

use super::{KEYS, Key, Loaded, Origin};
use crate::memory;

impl Loaded {
    /// The effective values as a loadable TOML file, each with its origin in a comment. Secrets are masked.
    pub fn to_toml(&self) -> String {
        let mut out = String::new();
        let mut section = "";
        let settings = self.settings();
        for key in Key::by_section() {
            let (within, name) = key.name.split_once('.').unwrap_or(("", key.name));
            if within != section {
                section = within;
                out.push_str(&format!("\n[{section}]\n"));
            }
            let line = match (key.get)(&settings) {
                Value::Null => format!("# {name} is not set"),
                Value::String(mask) if mask == super::Secret::MASK => format!("# {name} = \"{mask}\""),
                value => format!("{name} = {}", toml_text(&value)),
            };
            writeln!(out, "{line:<44} # {}{}", self.origin(key), sized(self, key)).expect("a String takes every write");
        }
        out
    }

    /// The effective values with their origins: `{"realm":{"value":"default","origin":"default"},...}`, by dotted name.
    pub fn to_json(&self) -> Value {
        let settings = self.settings();
        let row = |key: &Key| json!({ "value": (key.get)(&settings), "origin": self.origin(key).to_string() });
        Value::Object(KEYS.iter().map(|key| (key.name.to_owned(), row(key))).collect::<Map<_, _>>())
    }
}

/// A note for defaults that were scaled down to the available memory.
fn sized(loaded: &Loaded, key: &Key) -> String {
    match memory::scarce() {
        Some(available) if key.scales_with_memory && *loaded.origin(key) == Origin::Default => {
            format!(", for {} MiB of memory", available >> 20)
        }
        _ => String::new(),
    }
}

/// Formats a value as TOML, which differs from JSON only in its string escapes.
fn toml_text(value: &Value) -> String {
    match value {
        Value::String(text) => toml::Value::String(text.clone()).to_string(),
        Value::Array(items) => format!("[{}]", items.iter().map(toml_text).collect::<Vec<_>>().join(", ")),
        other => other.to_string(),
    }
}
