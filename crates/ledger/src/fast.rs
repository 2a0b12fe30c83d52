//! What makes the fast path safe. A *first vote* is a prevote of round 0.
//!
//! 1. First votes of all 3f+1 operators for one batch decide it (`Certificate::needed`).
//! 2. After round 0, a fresh proposal carries exactly 2f+1 first votes, nil or not. If f+1 of them name a batch, only
//!    that batch may be proposed.
//! 3. An operator that leaves round 0 without a first vote signs nil for it, so 2f+1 first votes always come to exist
//!    (`Rounds::enter`).
//!
//! If anybody decided by rule 1, every honest first vote is for that batch. Any 2f+1 first votes then include f+1 for it,
//! so no honest operator prevotes a fresh proposal of another batch. A repeated proposal needs a polka, which no other
//! batch can get without honest prevotes.

use crate::codec::{Invalid, require};
use crate::hash::Hash;
use crate::message::Proposal;
use crate::roster::{Bug, Roster};
use crate::statement::Signed;

/// The only batch that these 2f+1 first votes allow, or `None` if they allow any.
pub(crate) fn forced(first_votes: &[Signed], roster: &Roster) -> Option<Hash> {
    let values = || first_votes.iter().filter_map(|vote| vote.statement.value);
    let forced = values().find(|value| values().filter(|other| other == value).count() > roster.tolerated());
    forced.filter(|_| !roster.has_bug(Bug::NoJustification))
}

/// Checks rule 2, or the polka of a repeated proposal. The form of the message has been checked, so the votes are
/// prevotes of the right round by different operators.
///
/// This holds for one proposal, not for its batch: the same batch needs a new justification in each round.
pub(crate) fn check_justification(proposal: &Proposal, roster: &Roster) -> Result<(), Invalid> {
    let (said, votes) = (proposal.signed.statement, &proposal.votes);
    if said.round == 0 {
        return require(votes.is_empty(), "a proposal of the first round carries votes");
    }
    require(votes.len() == roster.quorum(), "a proposal does not carry 2f+1 votes")?;
    if said.polka_round.is_some() {
        require(votes.iter().all(|vote| vote.statement.value == said.value), "a polka is for another batch")
    } else {
        let allowed = forced(votes, roster).is_none_or(|only| only == proposal.batch.hash);
        require(allowed, "a proposal passes over a batch that may be decided")
    }
}
