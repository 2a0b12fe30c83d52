//! The name, timeout and encoding of the access channel. [`sinew_access::request`] defines its messages.

use std::fmt::Display;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use sinew_access::report::AccessError;

/// The name of the channel. Unlike other channels, it is open to peers that are not members.
pub const CHANNEL: &str = "access";

/// Starts each overlay message about the list. Membership messages start with their version, 1.
pub const OVERLAY_PREFIX: &[u8] = b"access ";

/// Time for one request or answer, which may contain the whole list.
pub const TRANSFER_TIMEOUT: Duration = Duration::from_secs(30);

/// A message as JSON.
pub fn encode(message: &impl Serialize) -> Bytes {
    serde_json::to_vec(message).expect("these messages have no maps").into()
}

/// Any error, as the channel carries it.
pub fn failed(error: impl Display) -> AccessError {
    AccessError::Failed(error.to_string())
}

#[cfg(test)]
mod tests {
    use sinew_access::request::{Detail, Request};

    use super::*;

    #[test]
    fn the_encoding_is_stable() {
        assert_eq!(encode(&Request::Offer("h".into())), r#"{"Offer":"h"}"#);
        assert_eq!(
            encode(&Request::Report { detail: Detail::Denied, all: true }),
            r#"{"Report":{"detail":"Denied","all":true}}"#
        );
        assert_eq!(encode(&Err::<(), _>(AccessError::NoList)), r#"{"Err":"NoList"}"#);
    }
}
