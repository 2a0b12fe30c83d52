//! The file that makes a node a member of a realm.

use std::str::FromStr;

use crate::error::Error;
use crate::head::{FORMAT, Head};
use crate::invite::Invite;
use crate::signed::SignedList;
use crate::text::lines;
use crate::unwrap;

/// The number of lines in `access.sig`.
const HEAD_LINES: usize = 6;

/// An invite for nodes, optionally followed by `access.sig` and `access.toml`. Parsing verifies the list, and
/// accepts a text that was indented, quoted or wrapped on its way.
#[derive(Debug, Clone)]
pub struct JoinFile {
    /// The invite.
    pub invite: Invite,
    /// The texts of `access.sig` and `access.toml`, with which the first node starts without an operator.
    pub list: Option<(String, String)>,
}

impl JoinFile {
    /// The secret text.
    pub fn reveal(&self) -> String {
        let list = self.list.as_ref().map(|(head, list)| format!("{head}{list}"));
        format!("{}\n{}", self.invite.reveal(), list.unwrap_or_default())
    }

    /// Parses a text whose lines are exactly as they were signed.
    fn parse_exactly(text: &str) -> Result<Self, Error> {
        let (invite, rest) = text.split_at(text.find(FORMAT).unwrap_or(text.len()));
        let invite: Invite = invite.parse()?;
        if rest.is_empty() {
            return Ok(Self { invite, list: None });
        }
        let (head, list) = split_signed(rest);
        let verified = Head::verify(invite.realm(), &head)?;
        // Editors and secret stores add blank lines at the end.
        let signed = list.split_inclusive('\n').enumerate();
        let signed = signed.filter(|(index, line)| *index < verified.lines || !line.trim().is_empty());
        let list: String = signed.map(|(_, line)| line).collect();
        SignedList::verify(verified, &list)?;
        Ok(Self { invite, list: Some((head, list)) })
    }
}

impl FromStr for JoinFile {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        // Copying from a terminal can add spaces at the end of each line. But a signed line may end with spaces too, so
        // the text is first tried as it is.
        let parse = |text: &str| {
            Self::parse_exactly(text).or_else(|_| {
                let trimmed: String = lines(text).flat_map(|line| [line.trim_end(), "\n"]).collect();
                Self::parse_exactly(&trimmed)
            })
        };
        let repaired = |error| unwrap::guesses(text).find_map(|guess| parse(&guess).ok()).ok_or(error);

        // Users know the join file, but not the files that it consists of.
        parse(text).or_else(repaired).map_err(|error| match error {
            Error::Damaged(part) if part != "invite" => Error::Damaged("join file"),
            Error::NotAuthentic(_) => Error::NotAuthentic("join file"),
            error => error,
        })
    }
}

/// Splits a text that consists of `access.sig` followed by `access.toml`. Verifies nothing.
pub fn split_signed(text: &str) -> (String, String) {
    let mut lines = lines(text).map(|line| [line, "\n"]);
    (lines.by_ref().take(HEAD_LINES).flatten().collect(), lines.flatten().collect())
}
