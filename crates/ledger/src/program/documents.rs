//! Receipts, exports and proofs as JSON, version 1. With the operators' file, each can be checked offline.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io::Write;

use anyhow::{Context, Result};
use data_encoding::BASE64;
use serde::{Deserialize, Serialize};
use sinew_ledger::{Certificate, Decided, Entry, Hash, Header, Kind, Proof, Roster, Signed, Statement, Tree};

use crate::directory::Directory;

pub(crate) const VERSION: u32 = 1;

fn signed_by(roster: &Roster, name: &str, statement: Statement, signature: &str) -> Result<Signed> {
    let signature = BASE64.decode(signature.as_bytes()).ok().and_then(|bytes| bytes.try_into().ok());
    Ok(Signed {
        statement,
        signer: number_of(roster, name)?,
        signature: signature.with_context(|| format!("the signature of {name} is not 64 bytes in base64"))?,
    })
}

pub(crate) fn number_of(roster: &Roster, name: &str) -> Result<u8> {
    roster.number_of(name).with_context(|| format!("{name:?} is not an operator"))
}

/// A batch's header, and the votes that made it final.
#[derive(Serialize, Deserialize)]
pub(crate) struct Seal {
    #[serde(flatten)]
    pub(crate) header: Header,
    kind: Kind,
    round: u32,
    signatures: BTreeMap<String, String>,
}

impl Seal {
    fn of(decided: &Decided, roster: &Roster) -> Self {
        let votes = &decided.certificate.0;
        let Statement { kind, round, .. } = votes[0].statement;
        let signatures =
            votes.iter().map(|vote| (roster.name_of(vote.signer).to_owned(), BASE64.encode(&vote.signature)));
        Self { header: decided.batch.header, kind, round, signatures: signatures.collect() }
    }

    pub(crate) fn certificate(&self, roster: &Roster) -> Result<Certificate> {
        let statement = Statement::new(self.kind, self.header.height, self.round, Some(self.header.hash()));
        let votes = self.signatures.iter().map(|(name, signature)| signed_by(roster, name, statement, signature));
        votes.collect::<Result<_>>().map(Certificate)
    }
}

/// A receipt without its field `batch`, the [`Seal`].
#[derive(Serialize, Deserialize)]
pub(crate) struct Receipt<'a> {
    version: u32,
    ledger: Cow<'a, str>,
    pub(crate) index: u64,
    pub(crate) operator: Cow<'a, str>,
    pub(crate) id: Cow<'a, str>,
    pub(crate) sha256: Hash,
    pub(crate) path: Vec<Hash>,
}

/// What the receipts of one batch share.
pub(crate) struct Receipts {
    first: u64,
    tree: Tree,
    seal: Vec<u8>,
}

impl Receipts {
    pub(crate) fn of(decided: &Decided, roster: &Roster) -> Self {
        let seal = serde_json::to_vec(&Seal::of(decided, roster)).expect("a seal has only string keys");
        Self { first: decided.batch.header.first, tree: Tree::new(decided.batch.leaves()), seal }
    }

    pub(crate) fn write(&self, ledger: &str, operator: &str, index: u64, entry: &Entry) -> Vec<u8> {
        let (ledger, operator, id) = (ledger.into(), operator.into(), entry.id.as_str().into());
        let (sha256, path) = (Hash::of(&[&entry.payload]), self.tree.path((index - self.first) as usize));
        let receipt = Receipt { version: VERSION, ledger, index, operator, id, sha256, path };
        let mut json = Vec::with_capacity(1_024 + self.seal.len());
        serde_json::to_writer(&mut json, &receipt).expect("a receipt has only string keys");
        json.pop();
        [&b",\"batch\":"[..], &self.seal, b"}"].into_iter().for_each(|part| json.extend_from_slice(part));
        json
    }
}

#[derive(Serialize, Deserialize)]
struct SignedStatement {
    #[serde(flatten)]
    statement: Statement,
    signature: String,
}

/// The two statements of a [`Proof`].
#[derive(Serialize, Deserialize)]
pub(crate) struct SignedTwice([SignedStatement; 2]);

impl SignedTwice {
    pub(crate) fn of(proof: &Proof) -> Self {
        Self(proof.0.map(|one| SignedStatement { statement: one.statement, signature: BASE64.encode(&one.signature) }))
    }

    pub(crate) fn proof(&self, roster: &Roster, name: &str) -> Result<Proof> {
        let [first, second] = self.0.each_ref().map(|one| signed_by(roster, name, one.statement, &one.signature));
        Ok(Proof(Box::new([first?, second?])))
    }

    pub(crate) fn describe(&self, name: &str) -> String {
        let Statement { kind, height, round, .. } = self.0[0].statement;
        let lines = self.0.iter().map(|one| {
            let value = one.statement.value.map_or_else(|| "no batch".to_owned(), |hash| hash.to_string());
            format!("\n  for {value}, signature {}", one.signature)
        });
        format!("{name} signed two {}s in round {round} of batch {height}:{}", kind.name(), lines.collect::<String>())
    }
}

/// A line of an export: `export` first, then each `batch` with its entries, then `end`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase", deny_unknown_fields)]
pub(crate) enum Line {
    Export {
        version: u32,
        ledger: String,
    },
    /// The leaves let `verify` tell which entry is wrong.
    Batch {
        seal: Box<Seal>,
        leaves: Vec<Hash>,
    },
    Entry {
        index: u64,
        operator: String,
        id: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        text: Option<String>,
        /// The payload, if it is not UTF-8.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        base64: Option<String>,
    },
    End {
        entries: u64,
    },
}

pub(crate) fn export(directory: &Directory, out: &mut impl Write) -> Result<()> {
    let (roster, mut batches, mut entries) = (&directory.roster, directory.batches()?, 0);
    let mut write = |line: Line| -> Result<()> {
        serde_json::to_writer(&mut *out, &line).map_err(std::io::Error::from)?;
        Ok(out.write_all(b"\n")?)
    };
    write(Line::Export { version: VERSION, ledger: roster.name().to_owned() })?;
    while let Some(bytes) = batches.next()? {
        let decided = Decided::decode(bytes)?;
        write(Line::Batch { seal: Box::new(Seal::of(&decided, roster)), leaves: decided.batch.leaves() })?;
        for (index, origin, entry) in decided.batch.entries() {
            let text = str::from_utf8(&entry.payload).ok().map(str::to_owned);
            let base64 = text.is_none().then(|| BASE64.encode(&entry.payload));
            write(Line::Entry {
                index,
                operator: roster.name_of(origin).to_owned(),
                id: entry.id.clone(),
                text,
                base64,
            })?;
            entries = index;
        }
    }
    write(Line::End { entries })?;
    Ok(out.flush()?)
}
