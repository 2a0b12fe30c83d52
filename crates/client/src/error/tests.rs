use std::io;
use std::time::Duration;

use bytes::Bytes;
use sinew_link::{Address, DialError, LinkError};
use sinew_wire::{DecodeError, Limit, Refusal, RefusedRun};

use super::*;

/// Asserts that no source repeats a text from earlier in the error chain.
fn says_it_once(error: &dyn std::error::Error) {
    let mut text = error.to_string();
    assert!(!text.is_empty(), "{error:?}");
    let mut cause = error.source();
    while let Some(error) = cause {
        let words = error.to_string();
        assert!(!text.contains(&words), "{text:?} has the words of its cause {words:?}");
        text.push_str(&words);
        cause = error.source();
    }
}

/// Tries every variant. The match does not compile when one is missing.
macro_rules! every {
    ($error:ident { $($variant:ident => $value:expr),* $(,)? }) => {
        for error in [$($value),*] {
            match &error {
                $($error::$variant { .. } => {})*
            }
            says_it_once(&error);
        }
    };
}

const TIME: Duration = Duration::from_secs(1);

fn server() -> Address {
    "quic://a".parse().expect("is an address")
}

fn name() -> NameError {
    sinew_topic::validate_topic("a..b").expect_err("is not valid")
}

fn malformed() -> DecodeError {
    sinew_wire::check_group("").expect_err("is not valid")
}

fn refusal() -> Refusal {
    Refusal::Limit { limit: Limit::Clients, allowed: 1 }
}

#[test]
fn errors_of_connections_and_messages_say_their_cause_once() {
    every!(ConnectError {
        NoServer => ConnectError::NoServer,
        Context => ConnectError::Context("context lab has no server".into()),
        Address => ConnectError::Address("a".parse::<Address>().expect_err("is none")),
        Options => ConnectError::Options(malformed()),
        Dial => ConnectError::Dial(DialError::Io { address: server(), source: io::Error::other("no route") }),
        Timeout => ConnectError::Timeout { server: server(), limit: TIME },
        Refused => ConnectError::Refused { server: server(), refusal: refusal() },
        Link => ConnectError::Link { server: server(), source: LinkError::Frame(malformed()) },
        Protocol => ConnectError::Protocol { server: server(), problem: "none".to_owned() },
        OldNode => ConnectError::OldNode { server: server() },
        GivenUp => ConnectError::GivenUp,
        Identity => ConnectError::Identity("damaged".to_owned()),
        Login => ConnectError::Login("no pin".to_owned()),
        NoToken => ConnectError::NoToken("no file".to_owned()),
        UntrustedNode => ConnectError::UntrustedNode { server: server(), realm: "a".into(), problem: "none".into() },
    });
    every!(PublishError {
        Topic => PublishError::Topic(name()),
        Reserved => PublishError::Reserved,
        TooLarge => PublishError::TooLarge { limit: Limit::MessageBytes, actual: 2, allowed: 1 },
        IdTooLong => PublishError::IdTooLong { actual: 256 },
        Header => PublishError::Header(malformed()),
        Encode => PublishError::Encode("not JSON".to_owned()),
        Full => PublishError::Full,
        Refused => PublishError::Refused(RefusedRun::NoSubscribers),
        NotSent => PublishError::NotSent(TIME),
        Disconnected => PublishError::Disconnected,
        Unanswered => PublishError::Unanswered(TIME),
        StreamsUnknown => PublishError::StreamsUnknown(TIME),
        Closed => PublishError::Closed,
        NeedsAnswer => PublishError::NeedsAnswer,
        NeedsStream => PublishError::NeedsStream,
    });
    every!(SubscribeError {
        Pattern => SubscribeError::Pattern(name()),
        Group => SubscribeError::Group(malformed()),
        Refused => SubscribeError::Refused(refusal()),
        Closed => SubscribeError::Closed,
        Stopped => SubscribeError::Stopped,
        Interval => SubscribeError::Interval(TIME),
        NeedsEveryMessage => SubscribeError::NeedsEveryMessage,
    });
    every!(FlushError {
        Disconnected => FlushError::Disconnected { unconfirmed: 1 },
        Timeout => FlushError::Timeout(TIME),
        NotStored => FlushError::NotStored(RefusedRun::StoreFull),
        Unconfirmed => FlushError::Unconfirmed(TIME),
        Denied => FlushError::Denied,
        Stranded => FlushError::Stranded(1),
        Closed => FlushError::Closed,
    });
}

#[test]
fn errors_of_services_and_calls_say_their_cause_once() {
    every!(AnnounceError {
        Name => AnnounceError::Name(name()),
        Reserved => AnnounceError::Reserved,
        Metadata => AnnounceError::Metadata(malformed()),
        Refused => AnnounceError::Refused(refusal()),
        Closed => AnnounceError::Closed,
    });
    every!(LookupError {
        Name => LookupError::Name(name()),
        NotFound => LookupError::NotFound,
        NoPeers => LookupError::NoPeers,
        TimedOut => LookupError::TimedOut(TIME),
        Refused => LookupError::Refused(refusal()),
        Closed => LookupError::Closed,
    });
    every!(ListError { Closed => ListError::Closed, Denied => ListError::Denied });
    every!(WatchError {
        Prefix => WatchError::Prefix(malformed()),
        Pattern => WatchError::Pattern(name()),
        TooLarge => WatchError::TooLarge,
        Refused => WatchError::Refused(refusal()),
        Closed => WatchError::Closed,
    });
    every!(SettleError { TimedOut => SettleError::TimedOut(TIME), Closed => SettleError::Closed, Denied => SettleError::Denied });
    every!(Error {
        Connect => Error::from(ConnectError::Options(malformed())),
        Publish => Error::from(PublishError::Topic(name())),
        Subscribe => Error::from(SubscribeError::Pattern(name())),
        Flush => Error::from(FlushError::Closed),
        Announce => Error::from(AnnounceError::Name(name())),
        Lookup => Error::from(LookupError::Name(name())),
        List => Error::from(ListError::Closed),
        Find => Error::from(FindError::Question(malformed())),
        Stream => Error::from(crate::streams::error::StreamError::Message(PublishError::Topic(name()))),
        Watch => Error::from(WatchError::Prefix(malformed())),
        Settle => Error::from(SettleError::Closed),
        Call => Error::from(CallError::Name(name())),
        Send => Error::from(SendError::Ended),
        Object => Error::from(crate::streams::objects::ObjectError::Incomplete("a".to_owned())),
        LockLost => Error::from(crate::streams::lock::LockLost::Taken),
        Identity => Error::from(sinew_link::Identity::load("/nonexistent/key".as_ref()).expect_err("is missing")),
        Address => Error::from("nowhere".parse::<Address>().expect_err("has no scheme")),
        Name => Error::from(name()),
        Encoding => Error::from(malformed()),
        Json => Error::from(serde_json::from_str::<u8>("x").expect_err("is no JSON")),
    });
    every!(SendError {
        Ended => SendError::Ended,
        NotWanted => SendError::NotWanted,
        Encode => SendError::Encode("not JSON".to_owned()),
        TooLarge => SendError::TooLarge { actual: 2, limit: 1 },
    });
    every!(CallError {
        Name => CallError::Name(name()),
        Reserved => CallError::Reserved,
        Header => CallError::Header(malformed()),
        KeyTooLong => CallError::KeyTooLong { actual: 257 },
        TooLarge => CallError::TooLarge { actual: 2, limit: 1 },
        ItemTooLarge => CallError::ItemTooLarge { actual: 2, limit: 1 },
        ResultTooLarge => CallError::ResultTooLarge { limit: 1 },
        NoProvider => CallError::no_provider("a", ""),
        NoPeers => CallError::NoPeers,
        NotSent => CallError::NotSent("gone".to_owned()),
        Declined => CallError::Declined("down".to_owned()),
        Unknown => CallError::Unknown("gone".to_owned()),
        Idle => CallError::Idle(TIME),
        Overloaded => CallError::Overloaded { retry_after: TIME },
        TimedOut => CallError::TimedOut { maybe_executed: true },
        Application => CallError::Application { code: 1, body: Bytes::from_static(b"no") },
        Panicked => CallError::Panicked("oh".to_owned()),
        Refused => CallError::Refused(refusal()),
        Cancelled => CallError::Cancelled,
        Disconnected => CallError::Disconnected { maybe_executed: true },
        Encode => CallError::Encode("not JSON".to_owned()),
        Decode => CallError::Decode("not JSON".to_owned()),
        Closed => CallError::Closed,
        Input => CallError::Input("no such file".to_owned()),
    });
}
