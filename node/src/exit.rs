//! Exit codes, and the mapping from errors to them.

use std::io;
use std::process::ExitCode;

use sinew_client::streams::{Rejection, StreamError};
use sinew_client::{
    AnnounceError, CallError, ConnectError, FlushError, ListError, LookupError, PublishError, Refusal, RefusedRun,
    SettleError, SubscribeError,
};
use sinew_node::{ConfigError, Invalid, StartError};

/// Exit codes that scripts rely on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Code {
    Ok = 0,
    Failure = 1,
    Usage = 2,
    TimedOut = 3,
    NobodyThere = 4,
    CannotConnect = 5,
    Denied = 6,
}

impl From<Code> for ExitCode {
    fn from(code: Code) -> Self {
        Self::from(code as u8)
    }
}

/// An error that knows its exit code.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
struct Failure {
    code: Code,
    text: String,
}

/// An error with this exit code.
pub(crate) fn failure(code: Code, text: impl Into<String>) -> anyhow::Error {
    Failure { code, text: text.into() }.into()
}

/// Ends a command whose output may be out of date or incomplete, for this `reason`.
pub(crate) fn partial(reason: impl std::fmt::Display) -> anyhow::Error {
    failure(Code::TimedOut, format!("{reason}; with --stale, that is no error"))
}

/// An error in the command line or in a file that it names.
pub(crate) fn usage(problem: impl std::fmt::Display) -> anyhow::Error {
    failure(Code::Usage, problem.to_string())
}

/// Formats an error with its causes, skipping any cause that an outer message already quotes.
pub(crate) fn words(error: &anyhow::Error) -> String {
    let mut words = String::new();
    for cause in error.chain().map(ToString::to_string) {
        if words.is_empty() {
            words = cause;
        } else if !words.contains(&cause) {
            words.push_str(": ");
            words.push_str(&cause);
        }
    }
    words
}

/// The exit code of the first cause that has one.
pub(crate) fn code_of(error: &anyhow::Error) -> Code {
    for cause in error.chain() {
        if let Some(failure) = cause.downcast_ref::<Failure>() {
            return failure.code;
        }
        if cause.is::<ConfigError>()
            || cause.is::<Invalid>()
            || matches!(cause.downcast_ref(), Some(StartError::Config(_)))
        {
            return Code::Usage;
        }
        if let Some(error) = cause.downcast_ref::<sinew_access::Error>() {
            return if matches!(error, sinew_access::Error::Conflict(_)) { Code::Failure } else { Code::Usage };
        }
        // The chain skips the error that an `io::Error` wraps.
        let wrapped = cause.downcast_ref().and_then(io::Error::get_ref);
        if let Some(code) = sdk_code(cause).or_else(|| sdk_code(wrapped?)) {
            return code;
        }
    }
    Code::Failure
}

/// The exit code of an error of the SDK, if it is one.
pub fn sdk_code(error: &(dyn std::error::Error + 'static)) -> Option<Code> {
    let connect = || error.downcast_ref().map(connect_code);
    let publish = || error.downcast_ref().map(publish_code);
    let subscribe = || error.downcast_ref().map(subscribe_code);
    let announce = || error.downcast_ref().map(announce_code);
    let look_up = || error.downcast_ref().map(lookup_code);
    let call = || error.downcast_ref().map(call_code);
    let settle = || error.downcast_ref().map(settle_code);
    let list = || error.downcast_ref().map(list_code);
    let flush = || error.downcast_ref().map(flush_code);
    let stream = || error.downcast_ref().map(stream_code);
    let known = connect().or_else(publish).or_else(subscribe).or_else(announce).or_else(look_up);
    known.or_else(call).or_else(settle).or_else(list).or_else(flush).or_else(stream)
}

fn connect_code(error: &ConnectError) -> Code {
    match (error, error.refusal()) {
        (ConnectError::Address(_) | ConnectError::Options(_), _) => Code::Usage,
        (ConnectError::Identity(_) | ConnectError::Context(_) | ConnectError::Login(_), _) => Code::Usage,
        _ if error.is_denied() => Code::Denied,
        (_, Some(Refusal::Realm(_))) => Code::Denied,
        _ => Code::CannotConnect,
    }
}

const fn publish_code(error: &PublishError) -> Code {
    match error {
        PublishError::Topic(_) | PublishError::Header(_) | PublishError::IdTooLong { .. } => Code::Usage,
        PublishError::Reserved
        | PublishError::Refused(RefusedRun::Denied | RefusedRun::RetainedQuota | RefusedRun::RateQuota) => Code::Denied,
        PublishError::Refused(RefusedRun::NoSubscribers) => Code::NobodyThere,
        PublishError::NotSent(_) | PublishError::Unanswered(_) | PublishError::StreamsUnknown(_) => Code::TimedOut,
        PublishError::Disconnected | PublishError::Closed => Code::CannotConnect,
        _ => Code::Failure,
    }
}

const fn subscribe_code(error: &SubscribeError) -> Code {
    match error {
        SubscribeError::Pattern(_)
        | SubscribeError::Group(_)
        | SubscribeError::Interval(_)
        | SubscribeError::NeedsEveryMessage
        | SubscribeError::Refused(Refusal::InvalidName(_)) => Code::Usage,
        SubscribeError::Refused(Refusal::Denied(_) | Refusal::Reserved) => Code::Denied,
        SubscribeError::Closed => Code::CannotConnect,
        _ => Code::Failure,
    }
}

const fn announce_code(error: &AnnounceError) -> Code {
    match error {
        AnnounceError::Name(_) | AnnounceError::Metadata(_) => Code::Usage,
        AnnounceError::Reserved | AnnounceError::Refused(Refusal::Denied(_)) => Code::Denied,
        AnnounceError::Closed => Code::CannotConnect,
        _ => Code::Failure,
    }
}

const fn lookup_code(error: &LookupError) -> Code {
    match error {
        LookupError::Name(_) => Code::Usage,
        LookupError::NotFound | LookupError::NoPeers => Code::NobodyThere,
        LookupError::Refused(Refusal::Denied(_)) => Code::Denied,
        LookupError::TimedOut(_) => Code::TimedOut,
        LookupError::Closed => Code::CannotConnect,
        _ => Code::Failure,
    }
}

const fn stream_code(error: &StreamError) -> Code {
    use Rejection::{Denied, Invalid, NoLog, NoStreamFor, NoSuchConsumer, NoSuchStream, Unavailable};
    match error {
        StreamError::Message(error) => publish_code(error),
        StreamError::Rejected(Invalid(_)) => Code::Usage,
        StreamError::Unknown(_) => Code::TimedOut,
        StreamError::Rejected(NoLog | NoStreamFor(_) | NoSuchStream(_) | NoSuchConsumer(_)) => Code::NobodyThere,
        StreamError::Rejected(Unavailable(_)) | StreamError::Closed => Code::CannotConnect,
        StreamError::Rejected(Denied(_)) => Code::Denied,
        _ => Code::Failure,
    }
}

const fn list_code(error: &ListError) -> Code {
    match error {
        ListError::Denied => Code::Denied,
        _ => Code::CannotConnect,
    }
}

const fn settle_code(error: &SettleError) -> Code {
    match error {
        SettleError::Denied => Code::Denied,
        SettleError::TimedOut(_) => Code::TimedOut,
        _ => Code::CannotConnect,
    }
}

const fn flush_code(error: &FlushError) -> Code {
    match error {
        FlushError::Denied => Code::Denied,
        FlushError::Timeout(_) | FlushError::Unconfirmed(_) | FlushError::NotStored(RefusedRun::StoreUnavailable) => {
            Code::TimedOut
        }
        FlushError::NotStored(_) => Code::Failure,
        _ => Code::CannotConnect,
    }
}

/// The exit code of a call that has failed.
pub(crate) const fn call_code(error: &CallError) -> Code {
    match error {
        CallError::Name(_) | CallError::Header(_) | CallError::KeyTooLong { .. } => Code::Usage,
        CallError::NoProvider { .. } | CallError::NoPeers | CallError::NotSent(_) => Code::NobodyThere,
        CallError::TimedOut { .. } => Code::TimedOut,
        CallError::Reserved | CallError::Refused(Refusal::Denied(_) | Refusal::Reserved) => Code::Denied,
        CallError::Disconnected { .. } | CallError::Closed => Code::CannotConnect,
        _ => Code::Failure,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use anyhow::anyhow;

    use super::*;

    #[test]
    fn causes_are_said_once() {
        let twice = anyhow!("port 1").context("refused: port 1").context("cannot connect");
        assert_eq!(words(&twice), "cannot connect: refused: port 1");
    }

    #[test]
    fn the_code_is_found_below_the_context() {
        assert_eq!(code_of(&failure(Code::TimedOut, "late").context("publish")), Code::TimedOut);
        assert_eq!(code_of(&anyhow!("anything")), Code::Failure);
    }

    #[test]
    fn every_outcome_has_its_documented_exit_code() {
        let refused = |refusal| ConnectError::Refused { server: "quic://h:1".parse().expect("is an address"), refusal };
        let code = |error: &(dyn std::error::Error + 'static)| sdk_code(error).expect("is of the SDK");
        assert_eq!(code(&ConnectError::NoServer), Code::CannotConnect);
        assert_eq!(code(&refused(Refusal::Draining)), Code::CannotConnect);
        assert_eq!(code(&refused(Refusal::Realm("x".to_owned()))), Code::Denied);
        assert_eq!(code(&PublishError::Refused(RefusedRun::NoSubscribers)), Code::NobodyThere);
        assert_eq!(code(&PublishError::NotSent(Duration::ZERO)), Code::TimedOut);
        assert_eq!(code(&PublishError::Reserved), Code::Denied);
        assert_eq!(code(&SubscribeError::Refused(Refusal::Reserved)), Code::Denied);
        assert_eq!(code(&SubscribeError::Closed), Code::CannotConnect);
        assert_eq!(code(&FlushError::Timeout(Duration::ZERO)), Code::TimedOut);
        assert_eq!(code(&LookupError::NotFound), Code::NobodyThere);
        assert_eq!(code(&LookupError::NoPeers), Code::NobodyThere);
        assert_eq!(code(&LookupError::TimedOut(Duration::ZERO)), Code::TimedOut);
        assert_eq!(code(&AnnounceError::Reserved), Code::Denied);
        assert_eq!(code(&CallError::NoPeers), Code::NobodyThere);
        assert_eq!(code(&CallError::TimedOut { maybe_executed: true }), Code::TimedOut);
        assert_eq!(code(&CallError::Unknown("lost".to_owned())), Code::Failure);
        assert_eq!(code(&CallError::Refused(Refusal::Denied("no".to_owned()))), Code::Denied);
        assert_eq!(code(&SettleError::TimedOut(Duration::ZERO)), Code::TimedOut);
        assert!(sdk_code(&std::fmt::Error).is_none());
    }
}
