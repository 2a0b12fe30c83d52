//! Turns typed values into payloads and back, as `docs/reference/values.md` specifies it.

mod finite;

use serde::Serialize;
use serde::de::{DeserializeOwned, Error as _, IgnoredAny};
use serde_json::{Error, Value};
use sinew_wire::Mark;

/// Writes JSON. Unlike `serde_json`, it refuses NaN and infinity, which would arrive as `null`.
pub(crate) fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, Error> {
    let json = serde_json::to_vec(value)?;
    if memchr::memmem::find(&json, b"null").is_some() {
        finite::check(value).map_err(Error::custom)?;
    }
    Ok(json)
}

/// Parses JSON. The error names the field.
pub(crate) fn parse<T: DeserializeOwned>(json: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(json).map_err(|error| {
        // Tracking the path is slow, so only a second pass does it.
        match serde_path_to_error::deserialize::<_, T>(&mut serde_json::Deserializer::from_slice(json)) {
            Err(located) if error.is_data() => Error::custom(located),
            _ => error,
        }
    })
}

/// Reads a payload of any SDK. An empty payload counts as `null`, and bare text as a string, if `T` has a place for that.
pub(crate) fn decode<T: DeserializeOwned>(payload: &[u8], mark: Option<Mark>) -> Result<T, Error> {
    let as_text = || T::deserialize(Value::from(str::from_utf8(payload).ok()?)).ok();
    let as_nothing = || payload.is_empty().then(|| T::deserialize(Value::Null).ok())?;

    match mark {
        Some(Mark::Json) if payload.is_empty() => return T::deserialize(Value::Null),
        Some(Mark::Text | Mark::Bytes) => {
            if let Some(text) = as_text() {
                return Ok(text);
            }
        }
        _ => {}
    }

    parse(payload).or_else(|error| {
        // JSON of another type is the sender's mistake, and must not become a string.
        let is_json = serde_json::from_slice::<IgnoredAny>(payload).is_ok();
        if is_json { Err(error) } else { as_nothing().or_else(as_text).ok_or(error) }
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::Deserialize;

    use super::*;

    #[derive(Debug, Serialize, Deserialize)]
    enum Reading {
        Heat { celsius: Vec<Option<f32>> },
    }

    #[test]
    fn a_float_without_a_form_in_json_is_refused_with_its_field() {
        let readings = |last| BTreeMap::from([("hall", Reading::Heat { celsius: vec![None, Some(last)] })]);
        assert_eq!(encode(&readings(1.5)).unwrap(), br#"{"hall":{"Heat":{"celsius":[null,1.5]}}}"#);

        for float in [f32::NAN, f32::INFINITY, f32::NEG_INFINITY] {
            let error = encode(&readings(float)).unwrap_err().to_string();
            assert_eq!(error, format!("hall.celsius[1]: {float} has no form in JSON"));
        }
        assert_eq!(encode(&f64::NAN).unwrap_err().to_string(), "NaN has no form in JSON");
    }

    #[test]
    fn a_wrong_value_is_refused_with_its_field() {
        let error = decode::<Reading>(br#"{"Heat":{"celsius":[1,"2"]}}"#, None).unwrap_err();
        assert!(error.to_string().starts_with("Heat.celsius[1]: invalid type"), "{error}");
    }

    #[test]
    fn nothing_is_not_text() {
        assert!(decode::<String>(b"", Some(Mark::Json)).is_err());
        assert_eq!(decode::<Option<String>>(b"", Some(Mark::Json)).unwrap(), None);
        assert_eq!(decode::<Option<String>>(b"", Some(Mark::Text)).unwrap().as_deref(), Some(""));
    }
}
