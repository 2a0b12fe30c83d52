//! The verified statements of one height.

use std::collections::BTreeMap;

use crate::hash::Hash;
use crate::statement::{Kind, Proof, Signed, Statement};

#[derive(Debug, Default)]
pub(crate) struct Tally(BTreeMap<(u32, Kind), Vec<Signed>>);

impl Tally {
    pub(crate) fn at(&self, round: u32, kind: Kind) -> &[Signed] {
        self.0.get(&(round, kind)).map_or(&[], Vec::as_slice)
    }

    /// The statements of the same operator for the same place.
    pub(crate) fn beside(&self, signed: &Signed) -> impl Iterator<Item = &Signed> {
        self.at(signed.statement.round, signed.statement.kind).iter().filter(|other| other.signer == signed.signer)
    }

    pub(crate) fn proof_against(&self, signed: &Signed) -> Option<Proof> {
        self.beside(signed).find(|other| other.contradicts(signed)).map(|other| Proof(Box::new([*other, *signed])))
    }

    /// Returns whether the statement is new.
    pub(crate) fn insert(&mut self, signed: Signed) -> bool {
        let is_new = self.beside(&signed).all(|other| other.statement != signed.statement);
        if is_new {
            self.0.entry((signed.statement.round, signed.statement.kind)).or_default().push(signed);
        }
        is_new
    }

    /// The signatures under a statement, in the order of the operators. A liar counts for all that it has signed.
    pub(crate) fn supporting(&self, statement: &Statement) -> Vec<Signed> {
        let all = self.at(statement.round, statement.kind).iter();
        let mut votes: Vec<_> = all.filter(|vote| vote.statement == *statement).copied().collect();
        votes.sort_by_key(|vote| vote.signer);
        votes
    }

    pub(crate) fn count(&self, round: u32, kind: Kind, value: Option<Hash>) -> usize {
        self.at(round, kind).iter().filter(|vote| vote.statement.value == value).count()
    }

    /// The first statement of each operator for a place.
    pub(crate) fn one_each(&self, round: u32, kind: Kind) -> impl Iterator<Item = Signed> {
        let mut seen = 0_u16;
        self.at(round, kind).iter().copied().filter(move |vote| {
            let before = seen;
            seen |= 1 << vote.signer;
            seen != before
        })
    }

    pub(crate) fn said_by(&self, signer: u8, round: u32, kind: Kind) -> Option<Signed> {
        self.at(round, kind).iter().find(|vote| vote.signer == signer).copied()
    }
}
