//! The JSON form of a message, which the answers share with HTTP and the command line.

use std::borrow::Cow;
use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::Serialize;

/// One message.
#[derive(Debug, Serialize)]
pub struct Message<'a> {
    /// The topic.
    pub topic: &'a str,
    /// The payload.
    #[serde(flatten)]
    pub payload: Payload<'a>,
    /// From [`headers`].
    pub headers: BTreeMap<&'a str, Values<'a>>,
    /// The publisher's id.
    pub publisher: &'a str,
    /// The publisher's sequence number.
    pub seq: u64,
    /// The id for de-duplication.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<Cow<'a, str>>,
    /// Whether it is a retained value.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub retained: bool,
}

/// A payload.
#[derive(Debug, Serialize)]
pub enum Payload<'a> {
    /// UTF-8.
    #[serde(rename = "payload")]
    Text(&'a str),
    /// Anything else, in base64.
    #[serde(rename = "payload_b64")]
    Bytes(String),
}

impl<'a> Payload<'a> {
    /// Chooses the form that keeps all bytes.
    pub fn of(bytes: &'a [u8]) -> Self {
        std::str::from_utf8(bytes).map_or_else(|_| Self::Bytes(BASE64.encode(bytes)), Self::Text)
    }
}

/// The values of one header key.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum Values<'a> {
    /// The key occurs once.
    One(Cow<'a, str>),
    /// The key is repeated.
    Many(Vec<Cow<'a, str>>),
}

/// Groups header values by key.
pub fn headers<'a>(headers: impl Iterator<Item = (&'a str, Cow<'a, str>)>) -> BTreeMap<&'a str, Values<'a>> {
    let mut map = BTreeMap::new();
    for (key, value) in headers {
        let values = match map.remove(key) {
            None => Values::One(value),
            Some(Values::One(first)) => Values::Many(vec![first, value]),
            Some(Values::Many(mut values)) => {
                values.push(value);
                Values::Many(values)
            }
        };
        map.insert(key, values);
    }
    map
}
