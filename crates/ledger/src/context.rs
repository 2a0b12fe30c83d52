//! The ledger's types as Malachite's driver needs them. It sees only the hashes of batches, and no signatures: all that
//! it gets has been checked, and certificates are built from the tally.

use std::convert::Infallible;
use std::fmt;

use arc_malachitebft_core_types as library;
use library::{NilOrVal, Round, SignedExtension, VoteType};

use crate::batch::Tip;
use crate::hash::Hash;

/// An operator's number, or a height.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Number(pub(crate) u64);

impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl library::Address for Number {}

impl library::Height for Number {
    const ZERO: Self = Self(0);
    const INITIAL: Self = Self(1);

    fn increment_by(&self, n: u64) -> Self {
        Self(self.0 + n)
    }
    fn decrement_by(&self, n: u64) -> Option<Self> {
        self.0.checked_sub(n).map(Self)
    }
    fn as_u64(&self) -> u64 {
        self.0
    }
}

impl library::Validator<Context> for Number {
    fn address(&self) -> &Self {
        self
    }
    fn public_key(&self) -> &() {
        &()
    }
    fn voting_power(&self) -> u64 {
        1
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Operators(pub(crate) Vec<Number>);

impl library::ValidatorSet<Context> for Operators {
    fn count(&self) -> usize {
        self.0.len()
    }
    fn total_voting_power(&self) -> u64 {
        self.0.len() as u64
    }
    fn get_by_address(&self, address: &Number) -> Option<&Number> {
        self.0.get(address.0 as usize)
    }
    fn get_by_index(&self, index: usize) -> Option<&Number> {
        self.0.get(index)
    }
}

impl library::Value for Hash {
    type Id = Self;

    fn id(&self) -> Self {
        *self
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Proposed {
    pub(crate) height: Number,
    pub(crate) round: Round,
    pub(crate) value: Hash,
    pub(crate) polka_round: Round,
    pub(crate) proposer: Number,
}

impl library::Proposal<Context> for Proposed {
    fn height(&self) -> Number {
        self.height
    }
    fn round(&self) -> Round {
        self.round
    }
    fn value(&self) -> &Hash {
        &self.value
    }
    fn take_value(self) -> Hash {
        self.value
    }
    fn pol_round(&self) -> Round {
        self.polka_round
    }
    fn validator_address(&self) -> &Number {
        &self.proposer
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Vote {
    pub(crate) kind: VoteType,
    pub(crate) height: Number,
    pub(crate) round: Round,
    pub(crate) value: NilOrVal<Hash>,
    pub(crate) voter: Number,
}

impl library::Vote<Context> for Vote {
    fn height(&self) -> Number {
        self.height
    }
    fn round(&self) -> Round {
        self.round
    }
    fn value(&self) -> &NilOrVal<Hash> {
        &self.value
    }
    fn take_value(self) -> NilOrVal<Hash> {
        self.value
    }
    fn vote_type(&self) -> VoteType {
        self.kind
    }
    fn validator_address(&self) -> &Number {
        &self.voter
    }
    fn extension(&self) -> Option<&SignedExtension<Context>> {
        None
    }
    fn take_extension(&mut self) -> Option<SignedExtension<Context>> {
        None
    }
    fn extend(self, _: SignedExtension<Context>) -> Self {
        self
    }
}

/// Stands for the features of the library that the ledger does without.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Unused;

impl library::ProposalPart<Context> for Unused {
    fn is_first(&self) -> bool {
        true
    }
    fn is_last(&self) -> bool {
        true
    }
}

impl library::SigningScheme for Unused {
    type DecodingError = Infallible;
    type Signature = ();
    type PublicKey = ();
    type PrivateKey = ();

    fn decode_signature(_: &[u8]) -> Result<(), Infallible> {
        Ok(())
    }
    fn encode_signature((): &()) -> Vec<u8> {
        Vec::new()
    }
    fn decode_public_key(_: &[u8]) -> Result<(), Infallible> {
        Ok(())
    }
    fn encode_public_key((): &()) -> Vec<u8> {
        Vec::new()
    }
}

/// The context of the height that follows this tip.
#[derive(Debug, Clone)]
pub(crate) struct Context(pub(crate) Tip);

impl library::Context for Context {
    type Address = Number;
    type Height = Number;
    type ProposalPart = Unused;
    type Proposal = Proposed;
    type Validator = Number;
    type ValidatorSet = Operators;
    type Timeouts = library::LinearTimeouts;
    type Value = Hash;
    type Vote = Vote;
    type Extension = ();
    type SigningScheme = Unused;

    fn select_proposer<'a>(&self, operators: &'a Operators, _: Number, round: Round) -> &'a Number {
        &operators.0[usize::from(self.0.proposer(round.as_u32().unwrap_or(0)))]
    }
    fn new_proposal(
        &self,
        height: Number,
        round: Round,
        value: Hash,
        polka_round: Round,
        proposer: Number,
    ) -> Proposed {
        Proposed { height, round, value, polka_round, proposer }
    }
    fn new_prevote(&self, height: Number, round: Round, value: NilOrVal<Hash>, voter: Number) -> Vote {
        Vote { kind: VoteType::Prevote, height, round, value, voter }
    }
    fn new_precommit(&self, height: Number, round: Round, value: NilOrVal<Hash>, voter: Number) -> Vote {
        Vote { kind: VoteType::Precommit, height, round, value, voter }
    }
}
