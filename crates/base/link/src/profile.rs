//! The lines that follow the key in a `NAME.id` file. `docs/internals/access-format.md` describes the format.

use std::fmt;

use crate::address::Address;

const FORMAT: &str = "sinew identity 1";

/// What a client needs, besides its key, to find and trust a realm. The SDK interprets the texts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RealmProfile {
    /// The realm's name and public recovery key.
    pub realm: String,
    /// The oldest access list that a node may use as proof: the number of the realm key, and the list's version.
    pub oldest: (u32, u64),
    /// The nodes to connect to.
    pub servers: Vec<Address>,
    /// The certificate of a client that has no line in the access list.
    pub certificate: Option<String>,
}

impl RealmProfile {
    /// Parses trimmed, non-empty lines. An error never quotes them, because a damaged file may have the key there.
    pub(crate) fn parse<'a>(mut lines: impl Iterator<Item = &'a str>) -> Result<Option<Self>, &'static str> {
        match lines.next() {
            None => return Ok(None),
            Some(FORMAT) => {}
            Some(line) if line.starts_with("sinew identity ") => return Err("it needs a newer version of Sinew"),
            Some(_) => return Err("not one line of base64"),
        }
        let mut profile = Self::default();
        for line in lines {
            match line.split_once(char::is_whitespace).map(|(field, value)| (field, value.trim())) {
                Some(("realm", realm)) => realm.clone_into(&mut profile.realm),
                Some(("list", version)) => profile.oldest = parse_version(version).ok_or("its list line is damaged")?,
                Some(("server", url)) => {
                    profile.servers.push(url.parse().map_err(|_| "a server is not a URL like quic://host:4400")?);
                }
                Some(("certificate", certificate)) => profile.certificate = Some(certificate.to_owned()),
                _ => return Err("a line is not one of realm, list, server and certificate"),
            }
        }
        if profile.realm.is_empty() { Err("its realm line is missing") } else { Ok(Some(profile)) }
    }
}

fn parse_version(text: &str) -> Option<(u32, u64)> {
    let (signer, list) = text.split_once(' ')?;
    signer.parse().ok().zip(list.parse().ok())
}

impl fmt::Display for RealmProfile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{FORMAT}\nrealm {}\nlist {} {}", self.realm, self.oldest.0, self.oldest.1)?;
        self.servers.iter().try_for_each(|server| writeln!(f, "server {server}"))?;
        self.certificate.iter().try_for_each(|certificate| writeln!(f, "certificate {certificate}"))
    }
}
