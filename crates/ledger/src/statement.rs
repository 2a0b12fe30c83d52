//! What operators sign about a batch, and what sets of such signatures prove.

use bytes::BufMut;
use serde::{Deserialize, Serialize};

use crate::codec::{Invalid, Reader, Wire, encode, require, write_list};
use crate::hash::Hash;
use crate::roster::{Bug, MAX_OPERATORS, Roster, Signature, Signer};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    Proposal = 0,
    Prevote = 1,
    Precommit = 2,
}

impl Kind {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Proposal => "proposal",
            Self::Prevote => "prevote",
            Self::Precommit => "precommit",
        }
    }
}

/// A proposal or a vote. An honest operator signs at most one for each *place*: height, round and kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Statement {
    pub kind: Kind,
    /// The number of the batch, from 1.
    pub height: u64,
    /// The attempt at this height, from 0.
    pub round: u32,
    /// The batch's hash. A vote for no batch is called *nil*.
    pub value: Option<Hash>,
    /// In a repeated proposal, the earlier round in which the batch had a *polka*: 2f+1 prevotes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub polka_round: Option<u32>,
}

impl Statement {
    pub const fn new(kind: Kind, height: u64, round: u32, value: Option<Hash>) -> Self {
        Self { kind, height, round, value, polka_round: None }
    }

    pub const fn place(&self) -> (u64, u32, Kind) {
        (self.height, self.round, self.kind)
    }

    pub fn sign(self, signer: &Signer) -> Signed {
        Signed { statement: self, signer: signer.number(), signature: signer.sign(self.kind.name(), &encode(&self)) }
    }
}

impl Wire for Statement {
    fn write(&self, out: &mut Vec<u8>) {
        out.put_u8(self.kind as u8);
        out.put_u64(self.height);
        out.put_u32(self.round);
        out.put_u8(self.value.is_some().into());
        self.value.inspect(|hash| out.put_slice(&hash.0));
        out.put_u8(self.polka_round.is_some().into());
        self.polka_round.inspect(|round| out.put_u32(*round));
    }

    fn read(input: &mut Reader) -> Result<Self, Invalid> {
        let kinds = [Kind::Proposal, Kind::Prevote, Kind::Precommit];
        Ok(Self {
            kind: *kinds.get(usize::from(input.u8()?)).ok_or(Invalid("a statement is of an unknown kind"))?,
            height: input.u64()?,
            round: input.u32()?,
            value: input.optional(Reader::array)?.map(Hash),
            polka_round: input.optional(Reader::u32)?,
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Signed {
    pub statement: Statement,
    pub signer: u8,
    pub signature: Signature,
}

impl Signed {
    pub fn verify(&self, roster: &Roster) -> Result<(), Invalid> {
        let genuine = roster.verify(self.signer, self.statement.kind.name(), &encode(&self.statement), &self.signature);
        require(genuine, "a signature is wrong")
    }

    pub(crate) fn contradicts(&self, other: &Self) -> bool {
        self.signer == other.signer
            && self.statement.place() == other.statement.place()
            && self.statement != other.statement
    }
}

impl Wire for Signed {
    fn write(&self, out: &mut Vec<u8>) {
        self.statement.write(out);
        out.put_u8(self.signer);
        out.put_slice(&self.signature);
    }

    fn read(input: &mut Reader) -> Result<Self, Invalid> {
        Ok(Self { statement: Statement::read(input)?, signer: input.u8()?, signature: input.array()? })
    }
}

/// The votes that make a batch final: 2f+1 precommits of one round, or all 3f+1 prevotes of the first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Certificate(pub Vec<Signed>);

impl Certificate {
    /// How many signatures under this statement decide. `None` if no number does.
    pub(crate) fn needed(statement: &Statement, roster: &Roster) -> Option<usize> {
        statement.value?;
        match (statement.kind, statement.round) {
            (Kind::Precommit, _) => Some(roster.quorum()),
            (Kind::Prevote, 0) if roster.has_bug(Bug::FastOnQuorum) => Some(roster.quorum()),
            (Kind::Prevote, 0) => Some(roster.size()),
            _ => None,
        }
    }

    pub fn is_fast(&self) -> bool {
        self.0.first().is_some_and(|vote| vote.statement.kind == Kind::Prevote)
    }

    /// Checks that the votes decide this batch at this height.
    pub fn verify(&self, roster: &Roster, height: u64, batch: Hash) -> Result<(), Invalid> {
        let statement = self.0.first().ok_or(Invalid("a certificate has no signatures"))?.statement;
        let fits = statement == Statement::new(statement.kind, height, statement.round, Some(batch));
        require(fits && self.0.iter().all(|vote| vote.statement == statement), "the votes are for another batch")?;
        require(self.0.is_sorted_by(|a, b| a.signer < b.signer), "the signers repeat or are out of order")?;
        let enough = Self::needed(&statement, roster).is_some_and(|needed| self.0.len() >= needed);
        require(enough, "too few operators have signed")?;
        self.0.iter().try_for_each(|vote| vote.verify(roster))
    }
}

impl Wire for Certificate {
    fn write(&self, out: &mut Vec<u8>) {
        write_list(&self.0, out);
    }

    fn read(input: &mut Reader) -> Result<Self, Invalid> {
        input.list(MAX_OPERATORS).map(Self)
    }
}

/// Two statements of one operator for one place.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proof(pub Box<[Signed; 2]>);

impl Proof {
    pub fn liar(&self) -> u8 {
        self.0[0].signer
    }

    pub fn verify(&self, roster: &Roster) -> Result<(), Invalid> {
        require(self.0[0].contradicts(&self.0[1]), "the two statements do not contradict each other")?;
        self.0.iter().try_for_each(|signed| signed.verify(roster))
    }
}

impl Wire for Proof {
    fn write(&self, out: &mut Vec<u8>) {
        self.0.iter().for_each(|signed| signed.write(out));
    }

    fn read(input: &mut Reader) -> Result<Self, Invalid> {
        Ok(Self(Box::new([Signed::read(input)?, Signed::read(input)?])))
    }
}
