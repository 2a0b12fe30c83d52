//! The values of a nats-server configuration.

use std::collections::BTreeMap;

use crate::files::check_encoding;
use crate::listeners::Given;
use crate::place::{Error, Place};

#[derive(Clone)]
pub(super) struct Value {
    pub(super) at: Place,
    pub(super) kind: Kind,
    /// Whether another value refers to it as a variable.
    pub(super) is_variable: bool,
}

#[derive(Clone)]
pub(super) enum Kind {
    /// Also a number or a flag.
    Text(String),
    List(Vec<Value>),
    Map(Map),
    /// A variable that is not defined. That is an error only where the value is needed.
    Unset(String),
}

/// Reading a key removes it, so the keys that nothing has translated remain.
#[derive(Clone, Default)]
pub(super) struct Map(pub(super) BTreeMap<String, Value>);

impl Map {
    /// Takes a key that has any of these names, which are separated by spaces. Keys ignore case.
    pub(super) fn take(&mut self, names: &str) -> Option<Value> {
        let is_meant = |(key, value): &(&String, &Value)| {
            names.split(' ').any(|name| if value.is_variable { name == *key } else { name.eq_ignore_ascii_case(key) })
        };
        let key = self.0.iter().find(is_meant)?.0.clone();
        self.0.remove(&key)
    }

    /// [`take`](Self::take), and reads the value.
    pub(super) fn read<T>(&mut self, names: &str, read: fn(Value) -> Result<T, Error>) -> Result<Option<T>, Error> {
        self.take(names).map(read).transpose()
    }

    /// The keys that were not taken, without the definitions of variables.
    pub(super) fn rest(self) -> impl Iterator<Item = (String, Place)> {
        self.0.into_iter().filter(|(_, value)| !value.is_variable).map(|(key, value)| (key, value.at))
    }

    /// Fails at a key that was not taken. In a user or its permissions, a misspelt key would drop a restriction.
    pub(super) fn finish(self) -> Result<(), Error> {
        self.rest().next().map_or(Ok(()), |(key, at)| Err(at.error(format_args!("unknown key {key:.64}"))))
    }
}

impl Value {
    fn expected(&self, what: &str) -> Error {
        match &self.kind {
            Kind::Unset(name) => self.at.error(format_args!("the variable {name:.64} is not set")),
            _ => self.at.error(format_args!("expected {what}")),
        }
    }

    pub(super) fn text(self) -> Result<Given, Error> {
        let Kind::Text(text) = self.kind else { return Err(self.expected("a text")) };
        check_encoding(&text, &self.at)?;
        Ok((text, self.at))
    }

    pub(super) fn map(self) -> Result<Map, Error> {
        if let Kind::Map(map) = self.kind { Ok(map) } else { Err(self.expected("a block in { }")) }
    }

    /// A single value counts as a list of one.
    pub(super) fn list(self) -> Vec<Self> {
        if let Kind::List(values) = self.kind { values } else { vec![self] }
    }

    pub(super) fn flag(self) -> Result<bool, Error> {
        let (text, at) = self.text()?;
        match text.to_lowercase().as_str() {
            "true" | "yes" | "on" => Ok(true),
            "false" | "no" | "off" => Ok(false),
            _ => Err(at.error("expected true or false")),
        }
    }

    /// `1K` is 1,000 and `1KB` is 1,024.
    pub(super) fn number(self) -> Result<(i64, Place), Error> {
        let (text, at) = self.text()?;
        let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
        let unit = text[digits.len()..].to_lowercase();
        let factor = match unit.split_at_checked(1) {
            None => Some(1),
            Some((prefix, rest @ ("" | "b" | "i" | "ib"))) => {
                "kmgt".find(prefix).map(|index| if rest.is_empty() { 1000_i64 } else { 1024 }.pow(index as u32 + 1))
            }
            Some(_) => None,
        };
        let number = factor.and_then(|factor| digits.parse::<i64>().ok()?.checked_mul(factor));
        Ok((number.ok_or_else(|| at.error("expected a whole number, such as 4096 or 4KB"))?, at))
    }

    /// The approximate memory of a copy in bytes, and the levels of nesting.
    pub(super) fn measure(&self) -> (usize, usize) {
        let add = |(bytes, depth): (usize, usize), (key, value): (usize, &Self)| {
            let (inner_bytes, inner_depth) = value.measure();
            (bytes + key + inner_bytes, depth.max(inner_depth + 1))
        };
        let own = (size_of::<Self>(), 0);
        match &self.kind {
            Kind::Text(text) | Kind::Unset(text) => (own.0 + text.len(), 0),
            Kind::List(values) => values.iter().map(|value| (0, value)).fold(own, add),
            Kind::Map(map) => map.0.iter().map(|(key, value)| (key.len(), value)).fold(own, add),
        }
    }
}
