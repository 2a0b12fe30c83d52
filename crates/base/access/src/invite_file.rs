//! `NAME.invite`, which issues client certificates.

use std::str::FromStr;

use crate::error::{Error, ensure};
use crate::invite::Invite;
use crate::text::{Name, Timestamp, filled_lines};

const FORMAT: &str = "sinew client invite 1";

/// The lines `sinew client invite 1`, `name NAME` and optionally `until DATE`, followed by the invite.
#[derive(Debug, Clone)]
pub struct InviteFile {
    /// The name of the invite's line.
    pub name: Name,
    /// When the invite and its certificates expire. Informational: nodes go by the invite's line.
    pub until: Option<Timestamp>,
    /// The invite.
    pub invite: Invite,
}

impl InviteFile {
    /// The secret text.
    pub fn reveal(&self) -> String {
        let until = self.until.map(|until| format!("until {until}\n")).unwrap_or_default();
        format!("{FORMAT}\nname {}\n{until}{}\n", self.name, self.invite.reveal())
    }
}

impl FromStr for InviteFile {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let mut lines = filled_lines(text).peekable();
        ensure!(lines.next() == Some(FORMAT), "not an invite for clients; create one: sinew invite NAME --role ROLE");
        let mut field = |name: &str| Some(lines.next_if(|line| line.starts_with(name))?.strip_prefix(name)?.trim());
        let name = field("name ").and_then(|name| name.parse().ok()).ok_or(Error::Damaged("invite"))?;
        let until = field("until ").map(str::parse).transpose()?;
        Ok(Self { name, until, invite: lines.collect::<String>().parse()? })
    }
}
