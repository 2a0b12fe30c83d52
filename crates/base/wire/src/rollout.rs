//! The version and the weight of a provider. Both are metadata, which nodes of every release pass on.

use bytes::BytesMut;

use crate::{DecodeError, Headers, ServiceInstance};

/// The metadata key of a provider's version.
pub const VERSION: &str = "version";

/// The header, in any case, of a call that only providers of this version may get.
pub const VERSION_HEADER: &str = "Sinew-Version";

/// The longest version that a call may ask for, in bytes.
pub const MAX_VERSION: usize = 128;

/// The metadata key of a provider's weight.
pub const WEIGHT: &str = "$weight";

/// The weight of a provider that states none.
pub const DEFAULT_WEIGHT: u16 = 100;

/// The highest weight.
pub const MAX_WEIGHT: u16 = 10_000;

/// The version in this metadata.
pub fn version_of(metadata: &[(String, String)]) -> Option<&str> {
    value_of(metadata, VERSION)
}

/// The weight in this metadata, or [`DEFAULT_WEIGHT`] if it has no valid one.
pub fn weight_of(metadata: &[(String, String)]) -> u16 {
    value_of(metadata, WEIGHT).and_then(|text| parse_weight(text).ok()).unwrap_or(DEFAULT_WEIGHT)
}

/// Replaces the weight in this metadata. The default needs no pair.
pub fn set_weight(metadata: &mut Vec<(String, String)>, weight: u16) {
    metadata.retain(|(key, _)| key != WEIGHT);
    if weight != DEFAULT_WEIGHT {
        metadata.push((WEIGHT.to_owned(), weight.to_string()));
    }
}

/// Reads a decimal weight of at most [`MAX_WEIGHT`].
pub fn parse_weight(text: &str) -> Result<u16, DecodeError> {
    check_weight(text.parse().unwrap_or(u16::MAX))
}

/// Returns a weight of at most [`MAX_WEIGHT`].
pub const fn check_weight(weight: u16) -> Result<u16, DecodeError> {
    if weight <= MAX_WEIGHT { Ok(weight) } else { Err(DecodeError::invalid("weight", "is no number from 0 to 10000")) }
}

/// The version that a call with these headers asks for. It must be UTF-8, and have 1 to [`MAX_VERSION`] bytes.
pub fn requested_version(headers: Headers<'_>) -> Result<Option<&str>, DecodeError> {
    let Some(value) = headers.get_in_any_case(VERSION_HEADER) else { return Ok(None) };
    let version = str::from_utf8(value).map_err(|_| DecodeError::invalid("version", "is not UTF-8"))?;
    crate::label::check("version", version, 1, MAX_VERSION)?;
    Ok(Some(version))
}

fn value_of<'a>(metadata: &'a [(String, String)], key: &str) -> Option<&'a str> {
    metadata.iter().find(|(other, _)| other == key).map(|(_, value)| value.as_str())
}

impl ServiceInstance {
    /// Its metadata `version`.
    pub fn version(&self) -> Option<&str> {
        version_of(&self.metadata)
    }

    /// The encoded header that tells it apart from its client's other versions. Empty if no call can ask for its version.
    #[doc(hidden)]
    pub fn version_header(&self) -> BytesMut {
        let mut header = BytesMut::new();
        if let Some(version) = self.version().filter(|version| (1..=MAX_VERSION).contains(&version.len())) {
            let _always_fits = crate::encode_call_header(VERSION_HEADER, version.as_bytes(), &mut header);
        }
        header
    }

    /// Its share of the calls, relative to the weights of the other instances. The default is 100.
    pub fn weight(&self) -> u16 {
        weight_of(&self.metadata)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_weight_comes_back_from_the_metadata() {
        let mut metadata = vec![("weight".to_owned(), "70".to_owned())];
        for weight in [0, 5, MAX_WEIGHT, DEFAULT_WEIGHT] {
            set_weight(&mut metadata, weight);
            assert_eq!(weight_of(&metadata), weight);
        }
        assert_eq!(metadata.len(), 1);

        for invalid in ["", "-1", "10001", "5.5"] {
            assert_eq!(weight_of(&[(WEIGHT.to_owned(), invalid.to_owned())]), DEFAULT_WEIGHT);
        }
    }

    #[test]
    fn an_invalid_version_is_not_taken_for_none() {
        let read = |key: &str, value: &[u8]| {
            let mut bytes = BytesMut::new();
            crate::encode_call_header(key, value, &mut bytes).unwrap();
            requested_version(Headers::decode(&bytes).unwrap()).map(|version| version.map(str::to_owned))
        };
        assert_eq!(read("sinew-version", b"2.1"), Ok(Some("2.1".to_owned())));
        assert_eq!(read("version", b"2.1"), Ok(None));
        for invalid in [&b""[..], b"\xff", b"a\n", &[b'a'; MAX_VERSION + 1]] {
            assert!(read(VERSION_HEADER, invalid).is_err());
        }
    }
}
