//! The sources, the mirror and the subject transforms of a stream.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sinew_topic::{Pattern, Transform};
use sinew_wire::stream::{MAX_PATTERNS, Mapping, Source, SourceState, Start, check_name};

use super::error::{ApiError, check, unsupported};
use super::json::{self, Object, is_default};
use super::time;

/// Other realms and domains, and the durable consumers of nats-server 2.14.
const UNSUPPORTED: [&str; 3] = ["external", "domain", "consumer"];

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct SubjectTransform {
    src: String,
    dest: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct StreamSource {
    pub(crate) name: String,
    #[serde(skip_serializing_if = "is_default")]
    opt_start_seq: u64,
    #[serde(skip_serializing_if = "is_default")]
    opt_start_time: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    filter_subject: String,
    #[serde(skip_serializing_if = "is_default")]
    subject_transforms: Vec<SubjectTransform>,
}

/// Removes what asks for nothing from the settings of a stream, and refuses what Sinew lacks.
pub(super) fn tidy(request: &mut Object) -> Result<(), ApiError> {
    for field in ["mirror", "sources", "subject_transform"] {
        let values = match request.get_mut(field) {
            Some(Value::Array(values)) => &mut values[..],
            Some(value) => std::slice::from_mut(value),
            None => continue,
        };
        for object in values.iter_mut().filter_map(Value::as_object_mut) {
            if let Some(inner) = json::take_unsupported(object, &UNSUPPORTED) {
                return Err(ApiError::stream_config(unsupported(&format!("{field}: {inner}"))));
            }
            object.retain(|_, value| {
                !value.is_null() && value.as_str().is_none_or(|text| !matches!(text, "" | time::NEVER))
            });
        }

        if request[field].as_object().is_some_and(Object::is_empty) {
            request.remove(field);
        }
    }
    Ok(())
}

impl SubjectTransform {
    pub(super) fn mapping(&self) -> Mapping {
        let from = sinew_nats::escape_subject(if self.src.is_empty() { ">" } else { &self.src }, true);
        let escaped = if self.dest.is_empty() { String::new() } else { sinew_nats::escape_subject(&self.dest, true) };
        let tokens = self.dest.split('.').zip(escaped.split('.'));
        let to: Vec<_> =
            tokens.map(|(token, escaped)| if Transform::is_function(token) { token } else { escaped }).collect();
        Mapping { from, to: to.join(".") }
    }

    /// The `err_codes` are those for an invalid source and an invalid destination.
    pub(super) fn check(&self, owner: &str, err_codes: [u16; 2]) -> Result<Transform, ApiError> {
        let Mapping { from, to } = self.mapping();
        let from = Pattern::parse(&from).map_err(|_| {
            ApiError::invalid(err_codes[0], format!("{owner} transform source: invalid subject {}", self.src))
        })?;

        Transform::new(from, &to).map_err(|token| {
            let problem = format!("{token:?} is missing, does not fit the source, or is not supported by Sinew");
            ApiError::invalid(err_codes[1], format!("{owner} transform: invalid mapping destination: {problem}"))
        })
    }
}

impl StreamSource {
    pub(crate) fn named(name: String) -> Self {
        Self { name, ..Self::default() }
    }

    fn transforms(&self) -> Vec<SubjectTransform> {
        match self.subject_transforms.is_empty() {
            true => vec![SubjectTransform { src: self.filter_subject.clone(), dest: String::new() }],
            false => self.subject_transforms.clone(),
        }
    }

    pub(super) fn check(&self, is_mirror: bool) -> Result<(), ApiError> {
        let (owner, [bad_name, two_filters, bad_filter, bad_destination, overlap]) = match is_mirror {
            true => ("mirror", [10_142, 10_150, 10_151, 10_154, 10_152]),
            false => ("source", [10_141, 10_144, 10_145, 10_146, 10_147]),
        };
        let has_both = !self.filter_subject.is_empty() && !self.subject_transforms.is_empty();
        let has_bad_time = self.opt_start_time.as_ref().is_some_and(|start| time::parse(start).is_none());
        let rules = [
            (check_name(&self.name).is_err(), bad_name, "the name of the origin is invalid"),
            (has_both, two_filters, "filter_subject and subject_transforms exclude each other"),
            (has_bad_time, 10_025, "invalid JSON: opt_start_time"),
            (self.subject_transforms.len() > MAX_PATTERNS, 10_003, "subject_transforms has more than 1,024 entries"),
        ];
        check(&rules, 400)?;

        let mut earlier: Vec<Transform> = Vec::new();
        for transform in self.transforms() {
            let new = transform.check(owner, [bad_filter, bad_destination])?;
            if earlier.iter().any(|old| old.covers(new.pattern().as_str()) || new.covers(old.pattern().as_str())) {
                return Err(ApiError::invalid(overlap, format!("{owner} filters can not overlap")));
            }
            earlier.push(new);
        }
        Ok(())
    }

    /// In Sinew's terms, and not yet allowed anything.
    pub(super) fn source(&self) -> Source {
        let start = match self.opt_start_time.as_deref().and_then(time::parse) {
            Some(date) if self.opt_start_seq == 0 => Start::TimeMs(date),
            _ => Start::Seq(self.opt_start_seq),
        };
        let mappings = self.transforms().iter().map(SubjectTransform::mapping).collect();
        Source { origin: self.name.clone(), mappings, start, allowed: Vec::new() }
    }

    /// Its part of the stream's description. If it is stalled, it has been so for at most `quiet`.
    pub(crate) fn describe(&self, state: &SourceState, quiet: Duration, is_mirror: bool) -> Value {
        let mut info = json!(Self { opt_start_seq: 0, opt_start_time: None, ..self.clone() });
        info["lag"] = state.lag.into();
        // The nanoseconds since the origin was heard from. `nats server check` looks at these, and not at the error.
        info["active"] = if state.problem.is_some() { time::nanos(quiet).max(1) } else { 1 }.into();
        if let Some(problem) = &state.problem {
            info["error"] = json!(ApiError::new(500, if is_mirror { 10_029 } else { 10_045 }, problem));
        }
        info
    }
}
