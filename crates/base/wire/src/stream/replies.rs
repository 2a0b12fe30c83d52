//! Which requests a stream answers. Format 7 of the log stores a choice.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// Which requests of NATS clients a stream answers with JetStream's acknowledgement.
///
/// A JetStream publish and a request to a subscriber look the same. The stream stores both in any case.
///
/// ```no_run
/// # use sinew_wire::stream::Replies;
/// # fn example(has_responders: bool) {
/// // For `Client::set_replies`. A stream that only records requests must not answer them.
/// let replies = if has_responders { Replies::Never } else { Replies::Always };
/// # }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Replies {
    /// All. Subscribers get them without a reply address. The default.
    Always,
    /// Those with a header of JetStream, and those that no subscriber or service could answer.
    IfUnanswered,
    /// None.
    Never,
}

impl fmt::Display for Replies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Always => "always",
            Self::IfUnanswered => "if-unanswered",
            Self::Never => "never",
        })
    }
}

impl FromStr for Replies {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "always" => Ok(Self::Always),
            "if-unanswered" => Ok(Self::IfUnanswered),
            "never" => Ok(Self::Never),
            _ => Err("write always, if-unanswered or never"),
        }
    }
}
