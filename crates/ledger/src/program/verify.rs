//! `sinew-ledger verify`: checks receipts, exports and proofs offline, each alone and against each other.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use data_encoding::BASE64;
use serde_json::Value;
use sinew_ledger::{Certificate, Hash, Header, Proof, Roster, Tree, leaf};

use crate::directory::read_roster;
use crate::documents::{Line, Receipt, Seal, SignedTwice, VERSION, number_of};
use crate::status::Status;

/// The most bytes of a line, or of a receipt. An entry's text can take six times its size as JSON.
const MAX_LINE: u64 = 1 << 20;

struct Check<'a> {
    operators: &'a Path,
    /// The batches of the files so far, by ledger and height, if there are several files.
    seen: Option<BTreeMap<(Hash, u64), (Header, Certificate)>>,
    /// The highest index of a receipt, and the lowest end of an export, by ledger.
    last_receipt: BTreeMap<Hash, u64>,
    first_end: BTreeMap<Hash, u64>,
    entry: Option<Hash>,
}

/// Returns a line for each file.
pub(crate) fn verify(files: &[PathBuf], operators: &Path, entry: Option<&Path>) -> Result<Vec<String>> {
    let entry =
        entry.map(|path| fs::read(path).with_context(|| format!("cannot read {}", path.display()))).transpose()?;
    let (seen, entry) = ((files.len() > 1).then(BTreeMap::new), entry.map(|entry| Hash::of(&[&entry])));
    let mut check = Check { operators, seen, last_receipt: BTreeMap::new(), first_end: BTreeMap::new(), entry };
    let mut found = Vec::new();
    for path in files {
        found.push(format!("{}: {}", path.display(), check.file(path).with_context(|| path.display().to_string())?));
    }
    for (ledger, index) in check.last_receipt {
        if let Some(end) = check.first_end.get(&ledger).filter(|end| **end < index) {
            bail!("a receipt proves entry {index}, but an export ends at entry {end}: it is older, or was cut short");
        }
    }
    Ok(found)
}

fn read_line(file: &mut impl BufRead, line: &mut Vec<u8>) -> Result<bool> {
    line.clear();
    Ok(file.take(MAX_LINE).read_until(b'\n', line)? > 0)
}

impl Check<'_> {
    fn roster(&self, version: Option<u64>, ledger: Option<&str>) -> Result<Roster> {
        let (version, ledger) = version.zip(ledger).context("it is no receipt, export or status")?;
        ensure!(version == u64::from(VERSION), "it has version {version}, and this program knows version {VERSION}");
        read_roster(ledger, self.operators)
    }

    fn file(&mut self, path: &Path) -> Result<String> {
        let (mut file, mut text) = (BufReader::new(File::open(path)?), Vec::new());
        read_line(&mut file, &mut text)?;
        if let Ok(Line::Export { version, ledger }) = serde_json::from_slice(&text) {
            ensure!(self.entry.is_none(), "--entry is for receipts");
            return self.export(&self.roster(Some(version.into()), Some(&ledger))?, file);
        }
        file.take(MAX_LINE).read_to_end(&mut text)?;
        let mut json: Value = serde_json::from_slice(&text).context("it is no receipt, export or status")?;
        let roster = self.roster(json["version"].as_u64(), json["ledger"].as_str())?;
        match json.get_mut("batch").map(Value::take) {
            Some(seal) => self.receipt(&roster, &serde_json::from_value(json)?, &serde_json::from_value(seal)?),
            None => proofs(&roster, &serde_json::from_value(json)?),
        }
    }

    fn seal(&mut self, roster: &Roster, seal: &Seal) -> Result<Certificate> {
        let (header, certificate) = (seal.header, seal.certificate(roster)?);
        let at = || format!("batch {}, from entry {}", header.height, header.first);
        if let Err(problem) = certificate.verify(roster, header.height, header.hash()) {
            let wrong = certificate.0.iter().filter(|vote| vote.verify(roster).is_err());
            let wrong: Vec<_> = wrong.map(|vote| roster.name_of(vote.signer)).collect();
            ensure!(wrong.is_empty(), "{}: it is not what {} signed in this ledger", at(), wrong.join(", "));
            bail!("{}: {problem}", at());
        }
        if let Some(seen) = &mut self.seen {
            let (other, its) =
                seen.entry((roster.id(), header.height)).or_insert_with(|| (header, certificate.clone()));
            let both =
                certificate.0.iter().flat_map(|a| its.0.iter().filter(|b| a.signer == b.signer).map(|b| [*b, *a]));
            let both = both.map(|pair| {
                let (name, proof) = (roster.name_of(pair[0].signer), Proof(Box::new(pair)));
                let signatures = pair.map(|vote| BASE64.encode(&vote.signature));
                match proof.verify(roster) {
                    Ok(()) => format!("\n{}", SignedTwice::of(&proof).describe(name)),
                    Err(_) => format!("\n{name} signed both in different steps: {}", signatures.join(" and ")),
                }
            });
            ensure!(
                *other == header,
                "{}: an earlier file has another final batch here{}",
                at(),
                both.collect::<String>()
            );
        }
        Ok(certificate)
    }

    fn receipt(&mut self, roster: &Roster, receipt: &Receipt<'_>, seal: &Seal) -> Result<String> {
        let (Receipt { index, operator, id, sha256, path, .. }, header) = (receipt, seal.header);
        let certificate = self.seal(roster, seal)?;
        let leaf = leaf(number_of(roster, operator)?, id, *sha256);
        let root = index.checked_sub(header.first).and_then(|at| Tree::climb(leaf, at, header.count.into(), path));
        ensure!(root == Some(header.root), "entry {index} is not the one that the operators signed");
        ensure!(self.entry.is_none_or(|entry| entry == *sha256), "entry {index} differs from the file of --entry");
        self.last_receipt.entry(roster.id()).and_modify(|last| *last = *index.max(last)).or_insert(*index);
        let signers: Vec<_> = certificate.0.iter().map(|vote| roster.name_of(vote.signer)).collect();
        Ok(format!(
            "entry {index} of {} is final, with SHA-256 {sha256}; signed by {}",
            roster.name(),
            signers.join(", ")
        ))
    }

    fn export(&mut self, roster: &Roster, mut file: impl BufRead) -> Result<String> {
        let (mut height, mut head, mut next) = (0, roster.id(), 1);
        let (mut text, mut expected) = (Vec::new(), Vec::new().into_iter());
        while read_line(&mut file, &mut text)? {
            let line =
                serde_json::from_slice(&text).with_context(|| format!("the line at entry {next} is malformed"))?;
            ensure!(matches!(line, Line::Entry { .. }) || expected.len() == 0, "entry {next} is missing");
            match line {
                Line::Entry { index, operator, id, text, base64 } => {
                    ensure!(index == next, "entry {next} is missing or out of place: entry {index} stands there");
                    let payload = match (text, base64) {
                        (Some(text), None) => Some(text.into_bytes()),
                        (None, Some(base64)) => BASE64.decode(base64.as_bytes()).ok(),
                        _ => None,
                    };
                    let found = roster
                        .number_of(&operator)
                        .zip(payload)
                        .map(|(by, payload)| leaf(by, &id, Hash::of(&[&payload])));
                    ensure!(
                        found.is_some() && found == expected.next(),
                        "entry {index} is not the one that the operators signed"
                    );
                    next += 1;
                }
                Line::Batch { seal, leaves } => {
                    let header = seal.header;
                    self.seal(roster, &seal)?;
                    let follows = (header.height, header.previous, header.first) == (height + 1, head, next);
                    ensure!(follows, "batch {}, from entry {next}, is missing or replaced", height + 1);
                    let fits = leaves.len() == header.count as usize && Tree::new(leaves.clone()).root() == header.root;
                    ensure!(
                        fits,
                        "batch {}, from entry {next}: its leaves are not those that were signed",
                        header.height
                    );
                    (height, head, expected) = (header.height, header.hash(), leaves.into_iter());
                }
                Line::End { entries } => {
                    ensure!(entries == next - 1, "entry {next} is missing: the export should have {entries}");
                    ensure!(!read_line(&mut file, &mut text)?, "a line follows the end of the export");
                    self.first_end.entry(roster.id()).and_modify(|end| *end = entries.min(*end)).or_insert(entries);
                    return Ok(format!(
                        "{entries} entries of {} are final; the last of {height} batches is {head}",
                        roster.name()
                    ));
                }
                Line::Export { .. } => bail!("another export starts at entry {next}"),
            }
        }
        bail!("the export is cut short before entry {next}")
    }
}

fn proofs(roster: &Roster, status: &Status) -> Result<String> {
    let mut lines = Vec::new();
    for (name, twice) in status.operators.iter().filter_map(|row| Some((&row.name, row.signed_twice.as_ref()?))) {
        twice.proof(roster, name)?.verify(roster).with_context(|| format!("the proof against {name} is false"))?;
        lines.push(format!("it is proven that {}", twice.describe(name)));
    }
    ensure!(!lines.is_empty(), "this status has no proof against anybody");
    Ok(lines.join("\n"))
}
