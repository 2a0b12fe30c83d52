//! What a running operator reports: in the file `status.json` of its directory, which works while its node is down.

use std::fmt;
use std::fs;
use std::time::Duration;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use sinew_ledger::{Counts, Hash};
use tokio::sync::watch;

use crate::directory::Directory;
use crate::documents::SignedTwice;
use crate::mirror::{Copied, stream_of};

/// A running operator's report is never this old.
const STALE: Duration = Duration::from_secs(10);

#[derive(Serialize, Deserialize)]
pub(crate) struct Status {
    pub(crate) version: u32,
    pub(crate) ledger: String,
    pub(crate) operator: String,
    /// Why nothing can be decided.
    pub(crate) stopped: Option<String>,
    pub(crate) entries: u64,
    pub(crate) batches: u64,
    /// The hash of the last batch.
    pub(crate) head: Hash,
    pub(crate) round: Option<u32>,
    pub(crate) waiting: usize,
    pub(crate) refused: u64,
    pub(crate) decided: Counts,
    pub(crate) stream: Copied,
    pub(crate) operators: Vec<Row>,
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Row {
    pub(crate) name: String,
    /// As it claims.
    pub(crate) entries: u64,
    pub(crate) silent_secs: Option<u64>,
    /// Why messages cannot reach it, or come from it.
    pub(crate) link_problem: Option<String>,
    pub(crate) invalid: u64,
    pub(crate) last_invalid: Option<String>,
    pub(crate) dropped: u64,
    pub(crate) unsent: u64,
    pub(crate) signed_twice: Option<SignedTwice>,
}

impl Status {
    /// Removes the last process's report, and writes each new one in the background, so that no vote waits for it.
    pub(crate) fn publish(directory: &Directory) -> watch::Sender<Vec<u8>> {
        let (draft, path) = (directory.path.join("status.new"), directory.path.join("status.json"));
        let _none_there = fs::remove_file(&path);
        let (reports, mut newest) = watch::channel(Vec::new());
        let runtime = tokio::runtime::Handle::current();
        std::thread::spawn(move || {
            while runtime.block_on(newest.changed()).is_ok() {
                let json = newest.borrow_and_update().clone();
                if fs::write(&draft, json).and_then(|()| fs::rename(&draft, &path)).is_err() {
                    // No report is better than an old one.
                    let _none_there = fs::remove_file(&path);
                }
            }
        });
        reports
    }

    pub(crate) fn read(directory: &Directory) -> Result<Self> {
        let path = directory.path.join("status.json");
        let json = fs::read(&path).with_context(|| {
            format!("cannot read {}; has `sinew-ledger run` started, and reached its node?", path.display())
        })?;
        let mut status: Self =
            serde_json::from_slice(&json).with_context(|| format!("cannot use {}", path.display()))?;
        if directory.try_lock()?.is_some() {
            status.stopped = Some("`sinew-ledger run` is not running here, and this was its last report".to_owned());
        } else if let Some(age) = fs::metadata(&path)?.modified()?.elapsed().ok().filter(|age| *age > STALE) {
            status.stopped = Some(format!("`sinew-ledger run` hangs: this report is {} s old", age.as_secs()));
        }
        Ok(status)
    }

    /// What a person should know, one line each. A line stays the same while its cause lasts.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut lines: Vec<_> = self.stopped.iter().map(|reason| format!("stopped: {reason}")).collect();
        let stream = stream_of(&self.ledger);
        lines.extend(self.stream.problem.iter().map(|problem| format!("cannot copy entries into {stream}: {problem}")));
        if 3 * self.operators.iter().filter(|row| row.invalid > 0).count() >= self.operators.len() {
            lines.push(
                "more operators seem to lie than the ledger tolerates: check that all have the same names and keys \
                 in their file `operators`"
                    .to_owned(),
            );
        }
        for Row { name, link_problem, last_invalid, signed_twice, .. } in &self.operators {
            lines.extend(link_problem.iter().map(|problem| format!("no link with {name}: {problem}")));
            lines.extend(last_invalid.iter().map(|problem| format!("{name} has sent an invalid message: {problem}")));
            lines.extend(signed_twice.iter().map(|proof| proof.describe(name)));
        }
        lines
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self { ledger, operator, entries, batches, waiting, .. }, Counts { fast, ordinary, fetched }) =
            (self, self.decided);
        writeln!(f, "{ledger} at {operator}: {entries} entries in {batches} batches, {waiting} waiting")?;
        writeln!(f, "last batch: {}", self.head)?;
        writeln!(f, "batches since the start: {fast} fast, {ordinary} ordinary, {fetched} fetched")?;
        writeln!(f, "entries in the stream {}: {}\n", stream_of(ledger), self.stream.entries)?;
        let width = self.operators.iter().map(|row| row.name.len()).fold(8, usize::max);
        writeln!(
            f,
            "{:width$}  {:>10}  {:>8}  {:>8}  {:>8}  STATE",
            "OPERATOR", "ENTRIES", "INVALID", "DROPPED", "UNSENT"
        )?;
        for row in &self.operators {
            let state = match row.silent_secs {
                _ if row.signed_twice.is_some() => "SIGNED TWICE".to_owned(),
                Some(secs) => format!("silent for {secs} s"),
                None if row.link_problem.is_some() => "no link".to_owned(),
                None if row.entries < *entries => format!("{} behind", entries - row.entries),
                None => "ok".to_owned(),
            };
            let Row { name, entries, invalid, dropped, unsent, .. } = row;
            writeln!(f, "{name:width$}  {entries:>10}  {invalid:>8}  {dropped:>8}  {unsent:>8}  {state}")?;
        }
        self.warnings().iter().try_for_each(|warning| write!(f, "\n{warning}\n"))
    }
}
