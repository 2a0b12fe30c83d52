//! Query parameters. An unknown one is an error, so that a typing mistake does not go unnoticed.

use std::fmt::Display;
use std::time::Duration;

use axum::extract::Query;
use axum::http::Uri;

use super::error::HttpError;

#[derive(Debug)]
pub(super) struct Parameters(Vec<(String, String)>);

impl Parameters {
    /// In names, `_` may stand for `-`.
    pub(super) fn parse(uri: &Uri, known: &[&str]) -> Result<Self, HttpError> {
        let Query(mut pairs): Query<Vec<(String, String)>> =
            Query::try_from_uri(uri).map_err(|error| HttpError::bad_request(error.body_text()))?;
        // jQuery adds it to defeat caches.
        pairs.retain(|(name, _)| name != "_");
        for (name, _) in &mut pairs {
            let typed = std::mem::take(name);
            *name = typed.replace('_', "-");
            if !known.contains(&name.as_str()) {
                let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
                return Err(HttpError::bad_request(format!("unknown parameter {typed:?}: this path takes {known}")));
            }
        }
        Ok(Self(pairs))
    }

    pub(super) fn all(&self, name: &'static str) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |(found, _)| found == name).map(|(_, value)| value.as_str())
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

    pub(super) fn duration(&self, name: &'static str) -> Result<Option<Duration>, HttpError> {
        self.get(name, |text| {
            let duration = humantime::parse_duration(text).ok().filter(|duration| duration.as_millis() > 0);
            duration.ok_or("write a duration of at least 1ms, like 250ms, 5s or 2m")
        })
    }
}
