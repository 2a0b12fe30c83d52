//! Turns typed values into payloads and back, as `docs/reference/values.md` specifies it.

pub(crate) mod array;
mod aside;
pub(crate) mod element;
mod finite;

use bytes::Bytes;
use serde::Serialize;
use serde::de::{DeserializeOwned, Error as _, IgnoredAny};
use serde_json::{Error, Value};
use sinew_wire::arrays::{ArrayError, MAGIC, MAX_JSON, Payload};
use sinew_wire::{Mark, stable_hash};

use self::aside::{Offered, Written};

/// Writes a value, and returns its payload and mark.
pub(crate) fn encode<T: Serialize + ?Sized>(value: &T) -> Result<(Bytes, Option<Mark>), Error> {
    // The second try is for a value that has the name of an array as a string. Equal values keep equal payloads.
    let mut salt = None;
    for _ in 0..2 {
        let (json, arrays) = Written::collect(salt, || serde_json::to_vec(value));
        let json = json?;
        if has_null(&json) {
            Written::skip(|| finite::check(value)).map_err(Error::custom)?;
        }

        if arrays.is_empty() {
            let mark = Mark::for_json(&json);
            return Ok((json.into(), mark));
        }
        match arrays.into_payload(&json) {
            Err(ArrayError::Ambiguous) => salt = Some(stable_hash(&[&json])),
            payload => return Ok((payload.map_err(Error::custom)?, Some(Mark::Arrays))),
        }
    }

    // A type has serialized an array on its own, and has changed or reordered its name.
    let json = encode_lists(value)?;
    let mark = Mark::for_json(&json);
    Ok((json.into(), mark))
}

/// Writes JSON. Unlike `serde_json`, it refuses NaN and infinity, which would arrive as `null`.
pub(crate) fn encode_lists<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, Error> {
    let json = serde_json::to_vec(value)?;
    if has_null(&json) {
        finite::check(value).map_err(Error::custom)?;
    }
    Ok(json)
}

fn has_null(json: &[u8]) -> bool {
    memchr::memmem::find(json, b"null").is_some()
}

/// Parses JSON, or a payload with arrays.
pub(crate) fn read<T: DeserializeOwned>(payload: &Bytes) -> Result<T, Error> {
    if payload.starts_with(MAGIC) { parse_arrays(payload) } else { parse(payload) }
}

/// Only parsing shows where `T` has an `Array`. The arrays that none has taken become lists for the next try.
fn parse_arrays<T: DeserializeOwned>(bytes: &Bytes) -> Result<T, Error> {
    let payload = Payload::parse(bytes).map_err(Error::custom)?;
    let (value, offered) = Offered::new(&payload, bytes).offer(|| parse(payload.json()));
    if offered.are_all_taken() {
        return value;
    }

    // The first try has ended at an error, or has read a name as a string. A later `Array` may take what JSON cannot hold.
    let (json, left) = with_lists(&payload, &offered, |name| format!("\"{name}\""))?;
    let (value, offered) = offered.offer(|| parse(&json));
    if left.iter().all(|index| offered.is_taken(*index)) {
        return value;
    }

    // serde_json skips this number in a field that `T` ignores, and refuses it anywhere else.
    let (json, _) = with_lists(&payload, &offered, |_| "1e999".to_owned())?;
    let (value, _) = offered.offer(|| parse(&json));
    value.map_err(|error| if error.is_data() { error } else { Error::custom(ArrayError::NotFinite) })
}

/// The JSON with lists for the arrays that were not taken, and the indices of those that have got a `stand_in` instead.
fn with_lists(
    payload: &Payload<'_>,
    offered: &Offered,
    stand_in: impl Fn(&str) -> String,
) -> Result<(Vec<u8>, Vec<usize>), Error> {
    let mut left = Vec::new();
    let json = payload.to_json_with(|index, tensor, out| {
        if offered.is_taken(index) {
            out.extend_from_slice(format!("\"{}\"", tensor.name()).as_bytes());
            return Ok(());
        }

        let start = out.len();
        let written = tensor.write_lists(MAX_JSON, out);
        if written != Err(ArrayError::NotFinite) {
            return written;
        }

        out.truncate(start);
        out.extend_from_slice(stand_in(tensor.name()).as_bytes());
        left.push(index);
        Ok(())
    });
    Ok((json.map_err(Error::custom)?, left))
}

/// Parses JSON. The error names the field.
fn parse<T: DeserializeOwned>(json: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(json).map_err(|error| {
        // Tracking the path is slow, so only a second pass does it.
        match serde_path_to_error::deserialize::<_, T>(&mut serde_json::Deserializer::from_slice(json)) {
            Err(located) if error.is_data() => Error::custom(located),
            _ => error,
        }
    })
}

/// Reads a payload of any SDK. An empty payload counts as `null`, and bare text as a string, if `T` has a place for that.
pub(crate) fn decode<T: DeserializeOwned>(payload: &Bytes, mark: Option<Mark>) -> Result<T, Error> {
    let as_text = || T::deserialize(Value::from(str::from_utf8(payload).ok()?)).ok();
    let as_nothing = || payload.is_empty().then(|| T::deserialize(Value::Null).ok())?;

    match mark {
        Some(Mark::Arrays) => return parse_arrays(payload),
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
        assert_eq!(encode(&readings(1.5)).unwrap().0, r#"{"hall":{"Heat":{"celsius":[null,1.5]}}}"#);

        for float in [f32::NAN, f32::INFINITY, f32::NEG_INFINITY] {
            let error = encode(&readings(float)).unwrap_err().to_string();
            assert_eq!(error, format!("hall.celsius[1]: {float} has no form in JSON"));
        }
        assert_eq!(encode(&f64::NAN).unwrap_err().to_string(), "NaN has no form in JSON");
    }

    #[test]
    fn a_wrong_value_is_refused_with_its_field() {
        let error = decode::<Reading>(&Bytes::from(r#"{"Heat":{"celsius":[1,"2"]}}"#), None).unwrap_err();
        assert!(error.to_string().starts_with("Heat.celsius[1]: invalid type"), "{error}");
    }

    #[test]
    fn arrays_follow_a_head_of_any_length() {
        for len in [0, 900, 950, 1_000, 5_000] {
            let value = ("x".repeat(len), array::Array::from(vec![1.5_f32, -2.0]), array::Array::from(vec![7_u8]));
            let (payload, mark) = encode(&value).unwrap();
            assert_eq!(decode::<(String, array::Array<f32>, array::Array<u8>)>(&payload, mark).unwrap(), value);
        }
    }

    #[test]
    fn nothing_is_not_text() {
        assert!(decode::<String>(&Bytes::new(), Some(Mark::Json)).is_err());
        assert_eq!(decode::<Option<String>>(&Bytes::new(), Some(Mark::Json)).unwrap(), None);
        assert_eq!(decode::<Option<String>>(&Bytes::new(), Some(Mark::Text)).unwrap().as_deref(), Some(""));
    }
}
