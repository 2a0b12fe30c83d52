//! The conditions of a durable message, from its options and from JetStream's headers.

use super::error::Rejection;
use super::rules::Put;
use crate::Headers;

const HEADER_PREFIX: &str = "Nats-Expected-";

/// What must hold for a message to be stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Conditions {
    /// The number of the last message on its topic; 0 for none.
    pub if_last: Option<u64>,
    /// The last number of its stream.
    pub if_stream_last: Option<u64>,
}

impl Conditions {
    /// Whether a header of this name states a condition. HTTP does not keep its case.
    pub fn is_header(key: &str) -> bool {
        key.get(..HEADER_PREFIX.len()).is_some_and(|start| start.eq_ignore_ascii_case(HEADER_PREFIX))
    }

    /// These and those in the encoded `headers`, or `None` if there are none. One that cannot be checked is an error.
    pub fn put(mut self, topic: &str, headers: &[u8]) -> Result<Option<Put>, Rejection> {
        let headers = Headers::decode(headers).unwrap_or_default();
        for (key, value) in headers.iter().filter(|(key, value)| Self::is_header(key) && !value.is_empty()) {
            let invalid = |problem: &str| Rejection::Invalid(format!("the header {key} {problem}"));
            let condition = match key.to_ascii_lowercase().as_str() {
                "nats-expected-last-subject-sequence" => &mut self.if_last,
                "nats-expected-last-sequence" => &mut self.if_stream_last,
                _ => return Err(invalid("is a condition that cannot be checked here")),
            };

            let number: u64 = String::from_utf8_lossy(value).trim().parse().map_err(|_| invalid("is not a number"))?;
            if *condition.get_or_insert(number) != number {
                return Err(invalid("contradicts another condition"));
            }
        }

        Ok((self != Self::default()).then(|| Put {
            if_last: self.if_stream_last,
            if_last_on: self.if_last.map(|seq| (topic.to_owned(), seq)),
            ..Put::default()
        }))
    }
}
