//! `REALM.key`, the operator's file.

use std::str::FromStr;

use crate::error::{Error, ensure, invalid};
use crate::realm::RealmKey;
use crate::text::filled_lines;

/// The line [`FORMAT`](Self::FORMAT), the three lines of the key, and any number of `node HOST` and `server HOST`.
#[derive(Debug, Clone)]
pub struct RealmKeyFile {
    /// The realm key.
    pub key: RealmKey,
    /// Where new nodes find the realm.
    pub nodes: Vec<String>,
    /// Where the operator and clients connect, if not to `nodes`.
    pub servers: Vec<String>,
}

impl RealmKeyFile {
    /// The first line.
    pub const FORMAT: &str = "sinew realm key 1";

    /// The secret text.
    pub fn reveal(&self) -> String {
        let mut text = format!("{}\n{}", Self::FORMAT, self.key.reveal());
        text.extend(self.nodes.iter().map(|host| format!("node {host}\n")));
        text.extend(self.servers.iter().map(|host| format!("server {host}\n")));
        text
    }
}

impl FromStr for RealmKeyFile {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let mut lines = filled_lines(text);
        ensure!(lines.next() == Some(Self::FORMAT), "not a realm key: its first line must be {:?}", Self::FORMAT);
        let key = lines.by_ref().take(3).collect::<Vec<_>>().join("\n").parse()?;
        let mut file = Self { key, nodes: Vec::new(), servers: Vec::new() };
        for line in lines {
            match line.split_once(char::is_whitespace) {
                Some(("node", host)) => file.nodes.push(host.trim().to_owned()),
                Some(("server", host)) => file.servers.push(host.trim().to_owned()),
                _ => return Err(invalid!("each line after the key is `node HOST` or `server HOST`")),
            }
        }
        Ok(file)
    }
}
