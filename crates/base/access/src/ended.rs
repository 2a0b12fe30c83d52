//! Finds the passwords and keys that earlier lists have ended, and keeps them out of a new list.
//!
//! A secret ends when its login gets another one, or is revoked. Deleting a line only suspends the login.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::entry::{Client, Entry, Line, Revoked};
use crate::error::Error;
use crate::head::Head;
use crate::list::List;
use crate::login::Credential;
use crate::text::Name;

/// Lists come in the order of their versions, so only those of other branches lie between a list and its parent.
const RECENT_LISTS: usize = 8;

/// What a series of lists records about ended passwords and keys.
#[derive(Debug, Default)]
pub struct EndedSecrets {
    /// By the text of the credential.
    ended: BTreeSet<String>,
    /// The lines that have replaced the secrets of each login.
    successors: BTreeMap<Name, Client>,
    /// The deleted lines.
    suspended: BTreeMap<Name, Client>,
    recent: VecDeque<(Head, List)>,
}

impl EndedSecrets {
    /// Reads the next list. Give the lists in the order of their versions, including those that have lost.
    pub fn read(&mut self, head: &Head, list: List) {
        let mut recent = std::mem::take(&mut self.recent);
        // The first list after a recovery names no ancestor.
        let parent = recent.iter().rfind(|(earlier, _)| head.includes(earlier)).or_else(|| recent.back());
        if let Some((earlier, parent)) = parent {
            if earlier.version().signer != head.version().signer {
                self.read_recovery(&list);
            }
            self.read_change(parent, &list);
        }

        if recent.len() == RECENT_LISTS {
            recent.pop_front();
        }
        recent.push_back((head.clone(), list));
        self.recent = recent;
    }

    /// A thief may have chosen the newer secrets, so a recovery ends those that it does not keep.
    fn read_recovery(&mut self, recovered: &List) {
        let kept = recovered.secrets();
        let newer = std::mem::take(&mut self.successors);
        self.ended.extend(newer.values().flat_map(secrets_of).filter(|secret| !kept.contains(secret)));
    }

    /// Reads the step from one list to a list that derives from it.
    pub fn read_change(&mut self, before: &List, after: &List) {
        let (were_valid, are_valid) = (before.secrets(), after.secrets());

        for (name, client) in after.clients() {
            let resumed = self.suspended.remove(name);
            let Some(earlier) = before.client(name).ok().or(resumed.as_ref()) else { continue };

            let replaced: Vec<_> = secrets_of(earlier).filter(|secret| !are_valid.contains(secret)).collect();
            if !replaced.is_empty() {
                self.ended.extend(replaced);
                self.successors.insert(name.clone(), client.clone());
            }
        }

        for (name, client) in before.clients().filter(|(name, _)| after.client(name).is_err()) {
            if after.revokes(name, client) {
                // A password's id depends on the login's name, so its revocation would not hold under another name.
                self.ended.extend(secrets_of(client).filter(|secret| !are_valid.contains(secret)));
            } else {
                self.suspended.insert(name.clone(), client.clone());
            }
        }

        // An operator has confirmed these.
        for revived in are_valid.difference(&were_valid) {
            self.ended.remove(revived);
        }
    }

    /// Keeps [`Self::withhold`] from using the newer secrets, because a thief may have chosen them.
    pub fn distrust_successors(&mut self) {
        self.successors.clear();
    }

    /// Takes the ended secrets out of `list`, and returns the logins that had one. Such a login gets its newer secret,
    /// or loses its line if none is known.
    ///
    /// The secrets of the logins in `confirmed` stay, and so do those that are valid in `current`.
    pub fn withhold(
        &self,
        list: &List,
        current: Option<&List>,
        confirmed: &[String],
    ) -> Result<(List, Vec<Name>), Error> {
        let valid = current.map(List::secrets).unwrap_or_default();
        let is_ended = |secret: String| self.ended.contains(&secret) && !valid.contains(&secret);
        let has_ended = |client: &Client| secrets_of(client).any(is_ended);

        let (mut lines, mut logins) = (Vec::new(), Vec::new());
        for line in &list.lines {
            let (name, client) = match &line.entry {
                Entry::Client(name, client) if has_ended(client) => (name, client),
                _ => {
                    lines.push(line.clone());
                    continue;
                }
            };
            // Signing removes the line of a revoked login anyway.
            let is_revoked = current.is_some_and(|current| current.revokes(name, client));
            if is_revoked || confirmed.iter().any(|login| login == name.as_str()) {
                lines.push(line.clone());
                continue;
            }

            let mut finished = client.clone();
            finished.rotation.iter_mut().for_each(|rotation| rotation.previous = None);
            let newer = current.and_then(|current| current.client(name).ok()).into_iter();
            let mut newer = newer.chain(self.successors.get(name)).chain([&finished]);

            if let Some(newer) = newer.find(|newer| !has_ended(newer)) {
                lines.push(Line::parse(&(with_secrets_of(client, newer).line(name) + line.comment()))?.into());
            }
            logins.push(name.clone());
        }

        Ok((List::from_lines(lines)?, logins))
    }
}

/// The name in a TLS certificate is no secret.
fn secrets_of(client: &Client) -> impl Iterator<Item = String> + use<> {
    let secrets = client.credentials().filter(|credential| !matches!(credential, Credential::Tls(_)));
    secrets.map(|credential| credential.to_string())
}

fn with_secrets_of(client: &Client, newer: &Client) -> Client {
    if client.credential.is_like(&newer.credential) {
        return Client { credential: newer.credential, rotation: newer.rotation.clone(), ..client.clone() };
    }

    // `user` and `plain` fit only some kinds of login.
    Client { role: client.role.clone(), rules: client.rules.clone(), ..newer.clone() }
}

impl List {
    /// Whether it accepts a password or key of a client that `other` does not.
    pub fn has_more_secrets_than(&self, other: &Self) -> bool {
        !self.secrets().is_subset(&other.secrets())
    }

    /// Adds the revocations of a later list, except those of the logins, nodes and invites in `confirmed`. Also returns
    /// the names of those that it has added.
    pub fn with_later_revocations(&self, later: &Self, confirmed: &[String]) -> Result<(Self, Vec<String>), Error> {
        let mut kept = Vec::new();
        let mut names = BTreeSet::new();

        for line in &later.lines {
            let Entry::Revoked(subject) = &line.entry else { continue };
            let name = self.name_of(subject, line);
            if !self.revoked.contains(subject) && !confirmed.contains(&name) {
                kept.push(line);
                names.insert(name);
            }
        }

        Ok((self.with_revocations(kept)?, names.into_iter().collect()))
    }

    fn name_of(&self, subject: &Revoked, revocation: &Line) -> String {
        let own = match subject {
            Revoked::Key(key) => self.by_key(*key).and_then(|(number, _)| self.line(number)),
            Revoked::Name(_) => None,
        };
        let Some(id) = own.map(|line| &line.id).or(revocation.was.as_ref()) else { return subject.to_string() };

        let name = ["clients.", "nodes.", "invites."].iter().find_map(|section| id.strip_prefix(section));
        name.unwrap_or(id).to_owned()
    }

    fn clients(&self) -> impl Iterator<Item = (&Name, &Client)> {
        self.entries().filter_map(|(_, entry)| match entry {
            Entry::Client(name, client) => Some((name, client)),
            _ => None,
        })
    }

    fn secrets(&self) -> BTreeSet<String> {
        self.clients().flat_map(|(_, client)| secrets_of(client)).collect()
    }

    fn revokes(&self, name: &Name, client: &Client) -> bool {
        client.ids(name).into_iter().any(|id| self.revoked.contains(&Revoked::Key(id)))
    }
}
