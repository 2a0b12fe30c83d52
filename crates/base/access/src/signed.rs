//! Lists and single lines with a verified signature.

use std::fmt;
use std::sync::Arc;

use crate::MAX_PROOF_BYTES;
use crate::crypto::Hash;
use crate::entry::{Entry, Line};
use crate::error::{Error, within};
use crate::head::Head;
use crate::list::{List, check_size};
use crate::realm::Realm;
use crate::text::{exactly, lines};
use crate::tree::{Tree, root_of};

/// A list that matches its verified `access.sig`.
#[derive(Debug)]
pub struct SignedList {
    head: Arc<Head>,
    list: List,
    tree: Tree,
}

impl SignedList {
    /// Checks `text` against `head`, and only then parses it.
    pub fn verify(head: Head, text: &str) -> Result<Self, Error> {
        check_size(lines(text))?;
        let tree = Tree::new(lines(text));
        if tree.root() != head.root {
            return Err(Error::NotAuthentic("access list"));
        }
        let list: List = text.parse()?;
        if (list.realm(), list.version(), list.lines.len())
            != (head.signer.realm.name(), head.version().list, head.lines)
        {
            return Err(Error::NotAuthentic("access list"));
        }
        Ok(Self { head: Arc::new(head), list, tree })
    }

    /// Pairs an unsigned list with this head. The result must stay inside a `Preview`.
    pub(crate) fn with_unsigned(&self, list: List) -> Self {
        Self { head: self.head.clone(), tree: Tree::new(list.texts()), list }
    }

    /// The content of `access.sig`.
    pub fn head(&self) -> &Head {
        &self.head
    }

    /// The content of `access.toml`.
    pub fn list(&self) -> &List {
        &self.list
    }

    /// A proof of the line with this number, if it exists.
    pub fn prove(&self, number: usize) -> Option<LineProof> {
        let line = self.list.line(number)?.clone();
        Some(LineProof { head: self.head.clone(), number, path: self.tree.path(number - 1), line })
    }
}

/// One line of a signed list, verified without the other lines.
///
/// Written as `proof NUMBER HASH HASH ...` (the line number and the RFC 6962 audit path), then the line itself, then
/// `access.sig`.
#[derive(Debug, Clone)]
pub struct LineProof {
    head: Arc<Head>,
    number: usize,
    path: Vec<Hash>,
    pub(crate) line: Arc<Line>,
}

impl LineProof {
    /// Parses `text` and checks it against `realm`. The list that it comes from may be outdated.
    pub fn verify(realm: &Realm, text: &str) -> Result<Self, Error> {
        within("bytes in a proof", text.len(), MAX_PROOF_BYTES)?;
        let parse = || {
            let [first, line, head] = exactly(text.splitn(3, '\n'))?;
            let mut words = first.strip_prefix("proof ")?.split(' ');
            let number = words.next()?.parse::<usize>().ok().filter(|number| *number > 0)?;
            Some((number, words.map(Hash::parse).collect::<Option<Vec<_>>>()?, line, head))
        };
        let (number, path, line, head) = parse().ok_or(Error::Damaged("proof"))?;
        let head = Head::verify(realm, head)?;
        if root_of(line, number - 1, head.lines, &path) != Some(head.root) {
            return Err(Error::NotAuthentic("proof"));
        }
        Ok(Self { head: Arc::new(head), number, path, line: Arc::new(Line::parse(line)?) })
    }

    /// The `access.sig` of the list that has the line.
    pub fn head(&self) -> &Head {
        &self.head
    }

    /// The proven line.
    pub fn entry(&self) -> &Entry {
        &self.line.entry
    }
}

impl fmt::Display for LineProof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "proof {}{}\n{}\n{}", self.number, Hash::join(&self.path), self.line.text, self.head)
    }
}
