//! Earlier versions of the list, including those that lost against another operator's.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use sinew_access::{Change, EndedSecrets, Error, Head, List, SignedList};

use super::session::Session;
use crate::cli::Side;

/// The signatures of the lists that the nodes and the operator's machine still have.
pub(crate) struct History {
    /// Newest first.
    heads: Vec<Head>,
    /// The current list and those that it derives from, newest first.
    pub(crate) ancestry: Vec<Head>,
}

impl History {
    pub(crate) async fn fetch(session: &mut Session) -> Result<Self> {
        let texts: BTreeSet<_> = session.client().history().await?.into_iter().flat_map(|node| node.history).collect();
        let mut heads: Vec<_> =
            texts.iter().filter_map(|text| Head::verify(&session.connector.realm, text).ok()).collect();
        heads.extend(session.connector.archive.iter().flat_map(|archive| archive.heads()));
        heads.sort_by_cached_key(|head| std::cmp::Reverse((head.version(), head.id())));
        heads.dedup_by_key(|head| (head.version(), head.id()));
        let current = session.signed().head();
        heads.retain(|head| head.version() <= current.version());
        let mut ancestry = vec![current.clone()];
        for head in heads.iter().filter(|head| head.version() < current.version()) {
            if ancestry.iter().any(|later| later.includes(head)) {
                ancestry.push(head.clone());
            }
        }
        Ok(Self { heads, ancestry })
    }

    /// The list with this version number. Of several, the one that the current list derives from.
    pub(crate) async fn version(&self, session: &mut Session, version: u64) -> Result<List> {
        let head = self.ancestry.iter().chain(&self.heads).find(|head| head.version().list == version);
        let missing = || {
            let oldest = self.heads.iter().chain(&self.ancestry).map(|head| head.version().list).min().unwrap_or(0);
            format!(
                "version {version} is neither on a node nor in REALM.lists next to the realm key; the oldest is {oldest}"
            )
        };
        load(session, head.with_context(missing)?).await
    }

    /// Whether this version was signed only with a realm key that has since been replaced, perhaps by a thief.
    pub(crate) fn predates_recovery(&self, version: u64) -> bool {
        let signers = self.heads.iter().map(Head::version).filter(|found| found.list == version);
        let newest = signers.map(|found| found.signer).max();
        newest.zip(self.ancestry.first()).is_some_and(|(signer, current)| signer < current.version().signer)
    }

    /// The secrets whose end is recorded in a list that this machine or a node still has.
    pub(crate) async fn ended_secrets(&self, session: &mut Session) -> Result<EndedSecrets> {
        let current = session.signed().head().clone();
        let mut ended = EndedSecrets::default();

        for head in self.heads.iter().rev().filter(|head| head.id() != current.id()) {
            if let Some(list) = find(session, head).await? {
                ended.read(head, list);
            }
        }

        // The draft also has the revocations of the lists that have lost.
        ended.read(&current, session.access().draft()?);
        Ok(ended)
    }

    /// The last list of each branch that has lost and was not merged since.
    pub(crate) async fn lost(&self, session: &mut Session) -> Result<Vec<LostList>> {
        let signer = session.signed().head().version().signer;
        let (mut covered, mut lost): (Vec<_>, _) = (self.ancestry.iter().collect(), Vec::new());
        for head in self.heads.iter().filter(|head| head.version().signer == signer) {
            let is_covered =
                covered.iter().any(|later| later.includes(head) || later.note().action.contains(&head.id()));
            covered.push(head);
            if !is_covered && let Some(base) = self.fork_of(head) {
                let (base, list) = (load(session, base).await?, load(session, head).await?);
                lost.push(LostList { head: head.clone(), base, list });
            }
        }
        Ok(lost)
    }

    /// The newest list that both `lost` and the current list derive from.
    fn fork_of<'a>(&'a self, mut lost: &'a Head) -> Option<&'a Head> {
        loop {
            if let Some(fork) = self.ancestry.iter().find(|ancestor| lost.includes(ancestor)) {
                return Some(fork);
            }
            // A signature names only the latest ancestors, so a long branch takes several steps.
            lost = self.heads.iter().rfind(|earlier| earlier.version() < lost.version() && lost.includes(earlier))?;
        }
    }
}

/// The list that `head` signs, from the operator's machine or any node.
pub(crate) async fn load(session: &mut Session, head: &Head) -> Result<List> {
    find(session, head).await?.with_context(|| format!("no node has version {} of the list", head.version().list))
}

async fn find(session: &mut Session, head: &Head) -> Result<Option<List>> {
    if let Some(signed) = session.connector.archive.as_ref().and_then(|archive| archive.load(head)) {
        return Ok(Some(signed.list().clone()));
    }
    let Some(text) = session.client().stored(&head.to_string()).await? else { return Ok(None) };
    Ok(Some(SignedList::verify(head.clone(), &text)?.list().clone()))
}

/// Appends the ids of lost lists to an audit note, which marks them as merged.
pub(crate) fn merging(action: &str, ids: &[String]) -> String {
    if ids.is_empty() { action.to_owned() } else { format!("{action} (merges {})", ids.join(" ")) }
}

/// A version that was signed, but that the current list does not derive from.
pub(crate) struct LostList {
    pub(crate) head: Head,
    base: List,
    list: List,
}

impl LostList {
    /// Its changes that `current` lacks, each from the line in `current` to the lost line.
    pub(crate) fn missing<'a>(&'a self, current: &'a List) -> Vec<Change<'a>> {
        let changed = changed_ids(&self.base, &self.list);
        let mut changes = current.diff(&self.list);
        changes.retain(|change| changed.contains(change.id) && !change.id.starts_with("revoked."));
        changes
    }

    /// The secrets that it has ended. They may still be valid in the current list.
    pub(crate) fn ended_secrets(&self) -> EndedSecrets {
        let mut ended = EndedSecrets::default();
        ended.read_change(&self.base, &self.list);
        ended
    }

    /// `current` with the missing changes. Without `prefer`, fails if both sides have changed a line.
    pub(crate) fn restore(&self, current: &List, prefer: Option<Side>) -> Result<List, Error> {
        let changed = changed_ids(&self.base, current);
        let (conflicts, mut changes): (Vec<_>, Vec<_>) =
            self.missing(current).into_iter().partition(|change| changed.contains(change.id));
        match prefer {
            Some(Side::Lost) => changes.extend(conflicts),
            None if !conflicts.is_empty() => {
                return Err(Error::Conflict(conflicts.iter().map(|change| change.id.to_owned()).collect()));
            }
            _ => {}
        }
        let replaced: BTreeMap<_, _> =
            changes.iter().filter_map(|change| Some((change.before?, change.after))).collect();
        let added = changes.iter().filter(|change| change.before.is_none()).filter_map(|change| change.after);
        let text = current.to_string();
        let kept = text.lines().filter_map(|line| replaced.get(line).copied().unwrap_or(Some(line)));
        kept.chain(added).collect::<Vec<_>>().join("\n").parse()
    }
}

fn changed_ids<'a>(old: &'a List, new: &'a List) -> BTreeSet<&'a str> {
    old.diff(new).into_iter().map(|change| change.id).collect()
}
