//! Query parameters. An unknown one is an error, so that a typing mistake does not go unnoticed.

use std::fmt::Display;
use std::time::Duration;

use axum::extract::Query;
use axum::http::Uri;
use percent_encoding::percent_decode_str;
use serde_json::Value;
use sinew_wire::MAX_ID;
use sinew_wire::stream::Start;

use super::error::HttpError;
use crate::context::Context;
use crate::start::parse_start;

/// How long a request waits for its reply, and a publish for its result.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// Rows in a page.
const DEFAULT_LIMIT: usize = 100;
const MAX_LIMIT: usize = 1_000;

/// The parameters in a body, and the characters of a name that are looked at.
const MAX_FIELDS: usize = 2_048;
const MAX_NAME: usize = 64;

/// These may be given several times.
const LISTS: [&str; 3] = ["header", "topic", "topics"];

/// What polyfills of `EventSource` send in place of the header `Last-Event-ID`.
const EVENT_IDS: [&str; 2] = ["lastEventId", "evs_last_event_id"];

/// Whether such a polyfill adds this parameter to the URL that it was given. `r` defeats caches.
pub(super) fn is_from_polyfill(name: &[u8]) -> bool {
    matches!(name, b"lastEventId" | b"r") || name.starts_with(b"evs_")
}

/// Has no `Debug`, because one may be a ticket.
pub(super) struct Parameters {
    pairs: Vec<(String, String)>,
    known: Vec<&'static str>,
    /// The body is neither a form nor a JSON object.
    pub(super) has_other_body: bool,
}

impl Parameters {
    /// `known` are separated by spaces. In names, `_` may stand for `-`.
    pub(super) fn parse(uri: &Uri, known: &'static str, sends_events: bool) -> Result<Self, HttpError> {
        let Query(pairs): Query<Vec<(String, String)>> =
            Query::try_from_uri(uri).map_err(|error| HttpError::bad_request(error.body_text()))?;
        let mut parameters =
            Self { pairs: Vec::new(), known: known.split_whitespace().collect(), has_other_body: false };

        for (name, value) in pairs {
            if sends_events && is_from_polyfill(name.as_bytes()) {
                parameters.pairs.push((name, value));
            } else {
                parameters.add(&name, value)?;
            }
        }
        Ok(parameters)
    }

    /// Adds the parameters in a form or a JSON object, under the same rules as those in the URL.
    pub(super) fn add_from_body(&mut self, body: &[u8]) -> Result<(), HttpError> {
        let fields = fields_of(body.trim_ascii())?;
        self.has_other_body = fields.is_none();
        fields.into_iter().flatten().try_for_each(|(name, value)| self.add(&name, value))
    }

    pub(super) fn are_named_in(&self, body: &[u8]) -> bool {
        // Its fields may be too many to list.
        if let Ok(Value::Object(object)) = serde_json::from_slice(body) {
            return self.known.iter().any(|name| object.get(*name).is_some_and(|value| !value.is_null()));
        }

        let fields = fields_of(body.trim_ascii()).ok().flatten().unwrap_or_default();
        fields.iter().any(|(name, _)| self.known.contains(&name.as_str()))
    }

    fn add(&mut self, typed: &str, value: String) -> Result<(), HttpError> {
        // jQuery adds it to defeat caches.
        if typed == "_" {
            return Ok(());
        }

        let name = typed.replace('_', "-");
        if !self.known.contains(&name.as_str()) && name != "ticket" {
            let known = if self.known.is_empty() { "none".to_owned() } else { self.known.join(", ") };
            return Err(HttpError::bad_request(format!("unknown parameter {typed:?}: this path takes {known}")));
        }

        let earlier =
            if LISTS.contains(&name.as_str()) { None } else { self.pairs.iter_mut().find(|pair| pair.0 == name) };
        match earlier {
            None => self.pairs.push((name, value)),
            Some((_, earlier)) if earlier.is_empty() => *earlier = value,
            Some((_, earlier)) if *earlier == value || value.is_empty() => {}
            Some(_) => return Err(HttpError::bad_request(format!("parameter {name} is given twice, with two values"))),
        }
        Ok(())
    }

    pub(super) fn all(&self, name: &'static str) -> impl Iterator<Item = &str> {
        self.pairs.iter().filter(move |(found, _)| found == name).map(|(_, value)| value.as_str())
    }

    /// An empty value counts as absent.
    pub(super) fn text(&self, name: &'static str) -> Option<&str> {
        self.all(name).last().filter(|value| !value.is_empty())
    }

    pub(super) fn get<T, E: Display>(
        &self,
        name: &'static str,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<Option<T>, HttpError> {
        let Some(value) = self.text(name) else { return Ok(None) };
        parse(value).map(Some).map_err(|error| HttpError::bad_request(format!("parameter {name}={value}: {error}")))
    }

    /// The name alone means `true`.
    pub(super) fn switch(&self, name: &'static str) -> Result<bool, HttpError> {
        let value = self.get(name, |text| match text.to_ascii_lowercase().as_str() {
            "true" | "1" => Ok(true),
            "false" | "0" => Ok(false),
            _ => Err("write true or false"),
        })?;
        Ok(value.unwrap_or_else(|| self.all(name).next().is_some()))
    }

    pub(super) fn choice<T: Copy>(&self, name: &'static str, choices: &[(&str, T)]) -> Result<Option<T>, HttpError> {
        self.get(name, |text| {
            let chosen = choices.iter().find(|(word, _)| *word == text).map(|(_, value)| *value);
            let words: Vec<_> = choices.iter().map(|(word, _)| *word).collect();
            chosen.ok_or_else(|| format!("write {}", words.join(" or ")))
        })
    }

    pub(super) fn duration(&self, name: &'static str) -> Result<Option<Duration>, HttpError> {
        self.get(name, parse_duration)
    }

    /// 0 if it is absent.
    pub(super) fn millis(&self, name: &'static str) -> Result<u64, HttpError> {
        Ok(self.duration(name)?.map_or(0, |duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)))
    }

    pub(super) fn positive(&self, name: &'static str) -> Result<Option<u64>, HttpError> {
        self.get(name, parse_positive)
    }

    /// Fails if one of these is given, although it would have no effect.
    pub(super) fn refuse(&self, names: &[&'static str], reason: &str) -> Result<(), HttpError> {
        let given = names.iter().find(|name| self.all(name).next().is_some());
        given.map_or(Ok(()), |name| Err(HttpError::bad_request(format!("parameter {name}: {reason}"))))
    }

    pub(super) fn timeout(&self, context: &Context) -> Result<Duration, HttpError> {
        Ok(self.duration("timeout")?.unwrap_or(DEFAULT_TIMEOUT).min(context.limits.max_deadline))
    }

    pub(super) fn id(&self) -> Result<&[u8], HttpError> {
        let id = Some(self.text("id").unwrap_or_default().as_bytes()).filter(|id| id.len() <= MAX_ID);
        id.ok_or_else(|| HttpError::bad_request(format!("parameter id is longer than {MAX_ID} bytes")))
    }

    pub(super) fn last_event_id(&self) -> Option<&str> {
        EVENT_IDS.into_iter().find_map(|name| self.text(name))
    }

    pub(super) fn limit(&self) -> Result<usize, HttpError> {
        let in_range = |text: &str| text.parse().ok().filter(|limit| (1..=MAX_LIMIT).contains(limit));
        let limit = self.get("limit", |text| in_range(text).ok_or_else(|| format!("write 1 to {MAX_LIMIT}")))?;
        Ok(limit.unwrap_or(DEFAULT_LIMIT))
    }

    pub(super) fn preview(&self) -> Result<Option<usize>, HttpError> {
        self.get("preview", |text| text.parse().map_err(|_| "write a number of bytes"))
    }

    pub(super) fn start(&self) -> Result<Option<Start>, HttpError> {
        // In a URL, the `+` before a time's offset arrives as a space.
        self.get("from", |text| {
            let with_plus = text.rsplit_once(' ').map(|(time, offset)| format!("{time}+{offset}"));
            parse_start(text).or_else(|error| with_plus.map_or(Err(error), |text| parse_start(&text)))
        })
    }
}

/// `None` for a body that has no fields. The media type is not looked at, because curl calls everything a form.
fn fields_of(body: &[u8]) -> Result<Option<Vec<(String, String)>>, HttpError> {
    match serde_json::from_slice(body) {
        Ok(Value::Object(object)) => {
            let short = |name: &str| name.chars().take(MAX_NAME).collect::<String>();
            let fields =
                object.into_iter().flat_map(|(name, value)| texts_of(value).map(move |text| (short(&name), text)));
            bounded(fields)
        }
        Ok(Value::Null) => Ok(Some(Vec::new())),
        Err(error) if body.starts_with(b"{") => {
            Err(HttpError::bad_request(format!("the body is invalid JSON: {error}")))
        }
        Err(_) if body.is_empty() || body.contains(&b'=') => {
            // People type spaces and quotes after `curl -d`, which a parser of URLs would refuse.
            let decode = |text: &str| percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned();
            let form = String::from_utf8_lossy(body);
            let pairs =
                form.split('&').filter(|pair| !pair.is_empty()).map(|pair| pair.split_once('=').unwrap_or((pair, "")));
            bounded(pairs.map(|(name, value)| (decode(name), decode(value))))
        }
        _ => Ok(None),
    }
}

fn bounded<T>(mut fields: impl Iterator<Item = T>) -> Result<Option<Vec<T>>, HttpError> {
    let kept = fields.by_ref().take(MAX_FIELDS).collect();
    match fields.next() {
        None => Ok(Some(kept)),
        Some(_) => Err(HttpError::bad_request(format!("the body has more than {MAX_FIELDS} parameters"))),
    }
}

/// An array repeats its parameter.
fn texts_of(value: Value) -> impl Iterator<Item = String> {
    let values = if let Value::Array(values) = value { values } else { vec![value] };
    values.into_iter().filter(|value| !value.is_null()).map(|value| match value {
        Value::String(text) => text,
        other => other.to_string(),
    })
}

pub(super) fn parse_duration(text: &str) -> Result<Duration, &'static str> {
    let duration = humantime::parse_duration(text).ok().filter(|duration| duration.as_millis() > 0);
    duration.ok_or("write a duration of at least 1ms, like 250ms, 5s or 2m")
}

pub(super) fn parse_positive(text: &str) -> Result<u64, &'static str> {
    text.parse().ok().filter(|number| *number > 0).ok_or("write a number above 0")
}
