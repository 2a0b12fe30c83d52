//! The messages between operators.

use std::sync::Arc;

use bytes::{BufMut, Bytes};

use crate::batch::{Batch, Bundle, Decided};
use crate::codec::{Invalid, Reader, Wire, decode, encode, require, write_list};
use crate::roster::MAX_OPERATORS;
use crate::statement::{Kind, Proof, Signed};

const VERSION: u8 = 1;
/// The most bytes of a message, which is also a node's default limit.
pub const MAX_MESSAGE: usize = 1 << 20;
/// A page ends with the batch that takes it to this size, so it stays below [`MAX_MESSAGE`].
pub const PAGE_BYTES: usize = 256 << 10;
/// The most batches in a page. It bounds the signatures that one message makes its receiver check.
pub const PAGE_BATCHES: usize = 64;
/// One statement of each kind from each operator.
pub(crate) const MAX_STATEMENTS: usize = 3 * MAX_OPERATORS;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proposal {
    pub signed: Signed,
    /// Why the batch may be proposed after the first round: its polka, or 2f+1 first votes.
    pub votes: Vec<Signed>,
    pub batch: Arc<Batch>,
}

impl Wire for Proposal {
    fn write(&self, out: &mut Vec<u8>) {
        self.signed.write(out);
        write_list(&self.votes, out);
        self.batch.write(out);
    }

    fn read(input: &mut Reader) -> Result<Self, Invalid> {
        Ok(Self { signed: Wire::read(input)?, votes: input.list(MAX_OPERATORS)?, batch: Wire::read(input)? })
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Message {
    /// The heartbeat: the sender's next height, its entries, and a bit for each operator against which it has a proof.
    Status {
        height: u64,
        entries: u64,
        caught: u16,
    },
    Bundle(Arc<Bundle>),
    Proposal(Box<Proposal>),
    /// Statements of one round, by any operators. The signatures of proposals travel along, to expose a second one.
    Votes(Vec<Signed>),
    /// Asks for a page that starts at this height.
    Fetch(u64),
    Page(Vec<Decided>),
    Proof(Proof),
}

impl Message {
    pub fn encode(&self) -> Bytes {
        encode(self).into()
    }

    pub fn decode(bytes: Bytes) -> Result<Self, Invalid> {
        require(bytes.len() <= MAX_MESSAGE, "a message is too large")?;
        decode(bytes)
    }

    /// The proposals and votes in it. The first one gives the height and round of the message.
    pub fn statements(&self) -> impl Iterator<Item = &Signed> {
        let (head, rest) = match self {
            Self::Proposal(proposal) => (Some(&proposal.signed), &proposal.votes[..]),
            Self::Votes(votes) => (None, &votes[..]),
            _ => (None, &[][..]),
        };
        head.into_iter().chain(rest)
    }

    /// Roughly the memory that it holds.
    pub(crate) fn size(&self) -> usize {
        let batch = if let Self::Proposal(proposal) = self { proposal.batch.size() } else { 0 };
        batch + self.statements().count() * size_of::<Signed>()
    }

    /// The checks that need neither a key nor any state.
    pub(crate) fn check_form(&self) -> Result<(), Invalid> {
        match self {
            Self::Votes(votes) => {
                require(!votes.is_empty(), "a list of votes is empty").and_then(|()| check_list(votes))
            }
            Self::Proposal(proposal) => {
                let (said, batch) = (proposal.signed.statement, &proposal.batch);
                let fits =
                    (said.kind, said.height, said.value) == (Kind::Proposal, batch.header.height, Some(batch.hash));
                require(fits, "a proposal is signed for another batch")?;
                require(
                    said.polka_round.is_none_or(|round| round < said.round),
                    "a polka is not from an earlier round",
                )?;
                let place = (said.height, said.polka_round.unwrap_or(0), Kind::Prevote);
                require(
                    proposal.votes.iter().all(|vote| vote.statement.place() == place),
                    "a proposal has stray votes",
                )?;
                check_list(&proposal.votes)
            }
            _ => Ok(()),
        }
    }
}

fn check_list(list: &[Signed]) -> Result<(), Invalid> {
    let mut seen = [0_u16; 3];
    for Signed { statement, signer, .. } in list {
        let first = &list[0].statement;
        require((statement.height, statement.round) == (first.height, first.round), "votes are of several rounds")?;
        require(statement.kind == Kind::Proposal || statement.polka_round.is_none(), "a vote names a polka")?;
        require(usize::from(*signer) < MAX_OPERATORS, "a vote names an unknown operator")?;
        let signers = &mut seen[statement.kind as usize];
        require(*signers & (1 << signer) == 0, "a list has two votes of one operator")?;
        *signers |= 1 << signer;
    }
    Ok(())
}

impl Wire for Message {
    fn write(&self, out: &mut Vec<u8>) {
        out.put_u8(VERSION);
        match self {
            Self::Status { height, entries, caught } => {
                out.put_u8(0);
                out.put_u64(*height);
                out.put_u64(*entries);
                out.put_u16(*caught);
            }
            Self::Bundle(bundle) => {
                out.put_u8(1);
                bundle.write(out);
            }
            Self::Proposal(proposal) => {
                out.put_u8(2);
                proposal.write(out);
            }
            Self::Votes(votes) => {
                out.put_u8(3);
                write_list(votes, out);
            }
            Self::Fetch(height) => {
                out.put_u8(4);
                out.put_u64(*height);
            }
            Self::Page(batches) => {
                out.put_u8(5);
                write_list(batches, out);
            }
            Self::Proof(proof) => {
                out.put_u8(6);
                proof.write(out);
            }
        }
    }

    fn read(input: &mut Reader) -> Result<Self, Invalid> {
        require(input.u8()? == VERSION, "a message is not of version 1")?;
        Ok(match input.u8()? {
            0 => Self::Status { height: input.u64()?, entries: input.u64()?, caught: input.u16()? },
            1 => Self::Bundle(Wire::read(input)?),
            2 => Self::Proposal(Box::new(Wire::read(input)?)),
            3 => Self::Votes(input.list(MAX_STATEMENTS)?),
            4 => Self::Fetch(input.u64()?),
            5 => Self::Page(input.list(PAGE_BATCHES)?),
            6 => Self::Proof(Wire::read(input)?),
            _ => return Err(Invalid("a message is of an unknown kind")),
        })
    }
}
