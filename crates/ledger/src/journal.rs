//! What an operator stores so that a restart cannot turn it into a liar, and what it sends after storing it.

use std::sync::Arc;

use bytes::{BufMut, Bytes};

use crate::batch::{Bundle, Decided};
use crate::codec::{Invalid, Reader, Wire, decode, encode, write_list};
use crate::message::{MAX_STATEMENTS, Message, Proposal};
use crate::statement::{Proof, Signed, Statement};

/// The three waits of a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Timer {
    Propose = 0,
    Prevote = 1,
    Precommit = 2,
}

/// A checked input to the rounds of one height. The same steps always lead to the same votes and locks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    Votes(Vec<Signed>),
    Proposal(Box<Proposal>),
    /// The operator's own fresh proposal.
    Propose(Box<Proposal>),
    Timeout(Timer, u32),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Record {
    /// A step at this height.
    Step(u64, Step),
    /// The operator has signed this.
    Signed(Statement),
    /// The operator's own bundle.
    Bundle(Arc<Bundle>),
    Proof(Proof),
}

impl Record {
    pub fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    pub fn decode(bytes: Bytes) -> Result<Self, Invalid> {
        decode(bytes)
    }

    /// The height after which the record is no longer needed, if it belongs to one.
    pub const fn height(&self) -> Option<u64> {
        match self {
            Self::Step(height, _) | Self::Signed(Statement { height, .. }) => Some(*height),
            Self::Bundle(_) | Self::Proof(_) => None,
        }
    }
}

impl Wire for Record {
    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Step(height, step) => {
                out.put_u8(match step {
                    Step::Votes(_) => 0,
                    Step::Proposal(_) => 1,
                    Step::Propose(_) => 2,
                    Step::Timeout(timer, _) => 3 + *timer as u8,
                });
                out.put_u64(*height);
                match step {
                    Step::Votes(votes) => write_list(votes, out),
                    Step::Proposal(proposal) | Step::Propose(proposal) => proposal.write(out),
                    Step::Timeout(_, round) => out.put_u32(*round),
                }
            }
            Self::Signed(statement) => {
                out.put_u8(6);
                statement.write(out);
            }
            Self::Bundle(bundle) => {
                out.put_u8(7);
                bundle.write(out);
            }
            Self::Proof(proof) => {
                out.put_u8(8);
                proof.write(out);
            }
        }
    }

    fn read(input: &mut Reader) -> Result<Self, Invalid> {
        Ok(match input.u8()? {
            0 => Self::Step(input.u64()?, Step::Votes(input.list(MAX_STATEMENTS)?)),
            1 => Self::Step(input.u64()?, Step::Proposal(Box::new(Wire::read(input)?))),
            2 => Self::Step(input.u64()?, Step::Propose(Box::new(Wire::read(input)?))),
            3 => Self::Step(input.u64()?, Step::Timeout(Timer::Propose, input.u32()?)),
            4 => Self::Step(input.u64()?, Step::Timeout(Timer::Prevote, input.u32()?)),
            5 => Self::Step(input.u64()?, Step::Timeout(Timer::Precommit, input.u32()?)),
            6 => Self::Signed(Wire::read(input)?),
            7 => Self::Bundle(Wire::read(input)?),
            8 => Self::Proof(Wire::read(input)?),
            _ => return Err(Invalid("a record is of an unknown kind")),
        })
    }
}

/// What to do for an operator, in the order of the fields. Safety depends on that order.
#[derive(Debug, Default)]
pub struct Output {
    /// Append these to the chain, and sync it.
    pub decided: Vec<Decided>,
    /// Append these to the journal, and sync it if [`Output::must_sync`].
    pub records: Vec<Record>,
    /// Send each to one operator, or to all others. Messages may be lost.
    pub messages: Vec<(Option<u8>, Message)>,
    /// Send each of these operators a page of the chain from this height.
    pub pages: Vec<(u8, u64)>,
}

impl Output {
    /// Steps alone may be lost: nobody has learnt of them until the operator signs something.
    pub fn must_sync(&self) -> bool {
        self.records.iter().any(|record| !matches!(record, Record::Step(..)))
    }
}
