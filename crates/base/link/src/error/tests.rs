use std::error::Error;

use super::*;
use crate::{Identity, IdentityError};

fn cause() -> io::Error {
    io::Error::other("no route to host")
}

fn address() -> Address {
    Address::Memory("a".to_owned())
}

fn frame() -> DecodeError {
    DecodeError::Invalid { field: "frame", problem: "is none" }
}

/// An error report that prints all sources must show each cause once.
#[test]
fn a_cause_is_in_the_message_and_is_not_also_the_source() {
    let host = || "a".to_owned();
    let missing = std::path::Path::new("/nowhere/key");
    let errors: [Box<dyn Error>; 11] = [
        Box::new(BindError::Resolve { host: host(), source: cause() }),
        Box::new(BindError::Io { address: address(), source: cause() }),
        Box::new(AcceptError::from(cause())),
        Box::new(DialError::Resolve { host: host(), source: cause() }),
        Box::new(DialError::Io { address: address(), source: cause() }),
        Box::new(DialError::Handshake { address: address(), source: LinkError::Io(cause()) }),
        Box::new(DialError::Handshake { address: address(), source: LinkError::Frame(frame()) }),
        Box::new(LinkError::Io(cause())),
        Box::new(LinkError::Frame(frame())),
        Box::new(IdentityError::Io { action: "read", path: missing.to_owned(), source: cause() }),
        Box::new(Identity::load(missing).expect_err("is not there")),
    ];
    for error in errors {
        assert!(error.source().is_none(), "{error:?}");
        let text = error.to_string();
        assert!(["no route to host", "frame", "No such file"].iter().any(|words| text.contains(words)), "{text}");
    }
}
