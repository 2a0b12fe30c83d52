//! Reads the JSON of requests as nats-server does.

use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::error::ApiError;

/// The largest request. With it, the settings of a stream fit into the head of a frame.
pub(crate) const MAX_REQUEST: usize = 56 << 10;

pub(crate) type Object = Map<String, Value>;

fn invalid(problem: impl std::fmt::Display) -> ApiError {
    ApiError::invalid(10_025, format!("invalid JSON: {problem}"))
}

/// An empty request is an empty object.
pub(crate) fn object(request: &[u8]) -> Result<Object, ApiError> {
    match request.trim_ascii() {
        [] => Ok(Object::new()),
        large if large.len() > MAX_REQUEST => Err(ApiError::bad_request(format!("it has over {MAX_REQUEST} bytes"))),
        json => serde_json::from_slice::<Option<Object>>(json).map(Option::unwrap_or_default).map_err(invalid),
    }
}

/// `null` counts as absent.
pub(crate) fn fields<T: DeserializeOwned>(mut object: Object) -> Result<T, ApiError> {
    object.retain(|_, value| !value.is_null());
    serde_json::from_value(object.into()).map_err(invalid)
}

pub(crate) fn parse<T: DeserializeOwned>(request: &[u8]) -> Result<T, ApiError> {
    fields(object(request)?)
}

/// Removes these fields, and returns the first one that asks for something.
pub(crate) fn take_unsupported<'a>(object: &mut Object, names: &[&'a str]) -> Option<&'a str> {
    names.iter().copied().find(|name| object.remove(*name).is_some_and(|value| !is_zero(&value)))
}

pub(crate) fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(value) => !value,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => matches!(text.as_str(), "" | "none" | super::time::NEVER),
        Value::Array(values) => values.is_empty(),
        Value::Object(fields) => fields.values().all(is_zero),
    }
}

/// For fields that are left out while they have their default.
pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// A limit, for which 0 and negative numbers mean none.
pub(crate) fn limit(value: i64) -> Option<u64> {
    u64::try_from(value).ok().filter(|value| *value > 0)
}

/// The number for a limit.
pub(crate) fn or_unlimited(limit: Option<u64>) -> i64 {
    limit.map_or(-1, |limit| i64::try_from(limit).unwrap_or(i64::MAX))
}
