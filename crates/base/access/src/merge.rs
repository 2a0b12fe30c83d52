//! Diff and three-way merge of lists. Lines are matched by id, so moving a line is not a change.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use crate::edit::put;
use crate::entry::{Entry, Line};
use crate::error::Error;
use crate::list::List;
use crate::rules::{Effect, Rule, Rules};
use crate::text::Timestamp;

/// An entry that differs between two lists. `Display` writes a `-` line, a `+` line, or both.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Change<'a> {
    /// For example `clients.hall`.
    pub id: &'a str,
    /// The old line, unless the entry was added.
    pub before: Option<&'a str>,
    /// The new line, unless the entry was removed.
    pub after: Option<&'a str>,
}

impl fmt::Display for Change<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.before.iter().try_for_each(|line| writeln!(f, "- {line}"))?;
        self.after.iter().try_for_each(|line| writeln!(f, "+ {line}"))
    }
}

impl List {
    /// The entries that differ in `new`, apart from `version`. Comment lines are not compared.
    pub fn diff<'a>(&'a self, new: &'a Self) -> Vec<Change<'a>> {
        let added = new.lines.iter().filter(|line| self.get(&line.id).is_none());
        let ids = self.lines.iter().chain(added).map(|line| line.id.as_str()).filter(|id| *id != "version");
        let changes = ids.map(|id| Change { id, before: self.text(id), after: new.text(id) });
        changes.filter(|change| change.before != change.after).collect()
    }

    /// Whether `new` may deny something that this list allows. In case of doubt it does.
    pub fn loses_rights_in(&self, new: &Self) -> bool {
        self.diff(new).iter().any(|change| {
            let [before, after] = [self, new].map(|list| list.get(change.id).map_or(&Entry::Empty, |(_, entry)| entry));
            !only_adds(before, after)
        })
    }

    /// Merges two lists that are both derived from `base`. The result has the layout of `self`, the version of
    /// `newest` and the revocations of both.
    ///
    /// Fails with [`Error::Conflict`] if both changed an entry in different ways, and with another error if the
    /// combination is invalid, as when one side uses a role that the other removed.
    pub fn merge(&self, base: &Self, newest: &Self) -> Result<Self, Error> {
        let (mut lines, mut conflicts) = (self.lines.clone(), Vec::new());
        for Change { id, before, after } in base.diff(newest) {
            if id.starts_with("revoked.") || self.text(id) == after {
                continue;
            }
            match after {
                _ if self.text(id) != before => conflicts.push(id.to_owned()),
                Some(text) => put(&mut lines, Line::parse(text)?),
                None => lines.retain(|line| line.id != id),
            }
        }
        if !conflicts.is_empty() {
            return Err(Error::Conflict(conflicts));
        }
        let mut lines = Self::from_lines(lines)?.with_revocations(&newest.lines)?.lines;
        self.merge_comments(base, newest, &mut lines);
        Self::from_lines(lines)?.set("version", &newest.version().to_string())
    }

    /// Applies the comment changes between `base` and `newest` to `lines`. A new comment goes above the entry that
    /// follows it in `newest`, or at the end if `lines` has no such entry.
    fn merge_comments(&self, base: &Self, newest: &Self, lines: &mut Vec<Arc<Line>>) {
        let [ours, old, theirs] = [self, base, newest]
            .map(|list| list.texts().filter(|text| text.trim_start().starts_with('#')).collect::<BTreeSet<_>>());
        let (removed, added) = (&old - &theirs, &(&theirs - &old) - &ours);
        lines.retain(|line| !removed.contains(line.text.as_str()));
        for (index, comment) in newest.lines.iter().enumerate().filter(|(_, line)| added.contains(line.text.as_str())) {
            let next = newest.lines.iter().skip(index).find(|line| !line.id.is_empty());
            let at = next.and_then(|next| lines.iter().position(|line| line.id == next.id));
            lines.insert(at.unwrap_or(lines.len()), comment.clone());
        }
    }
}

fn only_adds(before: &Entry, after: &Entry) -> bool {
    let lasts_as_long =
        |old: &Option<Timestamp>, new: &Option<Timestamp>| new.is_none() || (old.is_some() && old <= new);

    match (before, after) {
        _ if before == after => true,
        (_, Entry::Revoked(_) | Entry::Unknown { .. }) => false,
        (Entry::Empty | Entry::Revoked(_), _) => true,
        (Entry::Open(old), Entry::Open(new)) => lasts_as_long(old, new),
        (Entry::Invite(_, old_key, old_scope, old), Entry::Invite(_, key, scope, new)) => {
            (old_key, old_scope) == (key, scope) && lasts_as_long(old, new)
        }
        (Entry::Role(_, old, was_plain), Entry::Role(_, new, is_plain)) => was_plain <= is_plain && widens(old, new),
        (Entry::Client(name, old), Entry::Client(_, new)) => {
            (old.id(name), &old.role, &old.user) == (new.id(name), &new.role, &new.user)
                && old.credentials().all(|credential| new.credentials().any(|kept| kept == credential))
                && old.plain <= new.plain
                && widens(&old.rules, &new.rules)
        }
        _ => false,
    }
}

fn widens(old: &Rules, new: &Rules) -> bool {
    let has_all = |rules: &Rules, of: &Rules, effect| {
        let is_kept = |rule: &Rule| rule.effect != effect || rules.patterns.contains(rule);
        of.patterns.iter().all(is_kept)
    };
    (&old.included, &old.terms) == (&new.included, &new.terms)
        && has_all(new, old, Effect::Allow)
        && has_all(old, new, Effect::Deny)
}
