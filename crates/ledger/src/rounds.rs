//! The rounds of one height. Malachite's driver says how to vote. This file signs, records and passes on what it says.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_malachitebft_core_driver::{Driver, Input, Output as Told};
use arc_malachitebft_core_types::{
    NilOrVal, PolkaCertificate, PolkaSignature, Round, SignedMessage, ThresholdParams, Timeout, TimeoutKind, Validity,
    VoteType,
};

use crate::batch::{Batch, Decided, Tip};
use crate::context::{Context, Number, Operators, Proposed, Vote};
use crate::fast::forced;
use crate::hash::Hash;
use crate::journal::{Output, Record, Step, Timer};
use crate::message::{Message, Proposal};
use crate::roster::{Roster, Signer};
use crate::statement::{Certificate, Kind, Signed, Statement};
use crate::tally::Tally;

#[derive(Debug)]
pub(crate) struct Rounds {
    roster: Arc<Roster>,
    signer: Signer,
    pub(crate) tip: Tip,
    driver: Driver<Context>,
    pub(crate) tally: Tally,
    pub(crate) proposals: Vec<Proposal>,
    /// What this operator has signed. Nothing else is signed for these places, whatever the driver says.
    signed: BTreeMap<(u32, Kind), Statement>,
    /// All records of this height.
    pub(crate) journal: Vec<Record>,
    /// The timers of the current round that the driver has asked for, until the operator takes them.
    pub(crate) timers: Vec<Timer>,
    /// The round in which the driver waits for a batch to propose.
    wanted: Option<u32>,
    /// The first set of votes that decides.
    pub(crate) certificate: Option<Certificate>,
    fast_path: bool,
}

impl Rounds {
    pub(crate) fn new(roster: Arc<Roster>, signer: Signer, tip: Tip, fast_path: bool) -> Self {
        let (operators, me) = (Operators((0..roster.size() as u64).map(Number).collect()), signer.number().into());
        let driver =
            Driver::new(Context(tip.clone()), Number(tip.height), operators, Number(me), ThresholdParams::default());
        Self {
            roster,
            signer,
            tip,
            driver,
            tally: Tally::default(),
            proposals: Vec::new(),
            signed: BTreeMap::new(),
            journal: Vec::new(),
            timers: Vec::new(),
            wanted: None,
            certificate: None,
            fast_path,
        }
    }

    /// Repeats the steps of this height after a restart. That restores the round and the lock.
    pub(crate) fn replay(&mut self, journal: &[Record], out: &mut Output) {
        let height = self.tip.height;
        self.journal = journal.iter().filter(|record| record.height() == Some(height)).cloned().collect();
        let records = self.journal.clone();
        for record in &records {
            if let Record::Signed(statement) = record {
                self.signed.insert((statement.round, statement.kind), *statement);
            }
        }
        for record in records {
            if let Record::Step(_, step) = record {
                self.apply(step, out);
            }
        }
    }

    /// `None` while the height is idle.
    pub(crate) fn round(&self) -> Option<u32> {
        self.driver.round().as_u32()
    }

    pub(crate) fn start(&mut self, out: &mut Output) {
        if self.round().is_none() {
            self.enter(0, out);
        }
    }

    pub(crate) fn step(&mut self, step: Step, out: &mut Output) {
        self.record(Record::Step(self.tip.height, step.clone()), out);
        self.apply(step, out);
    }

    fn record(&mut self, record: Record, out: &mut Output) {
        self.journal.push(record.clone());
        out.records.push(record);
    }

    fn apply(&mut self, step: Step, out: &mut Output) {
        self.start(out);
        match step {
            Step::Votes(votes) => votes.into_iter().for_each(|vote| self.count(vote, out)),
            Step::Proposal(proposal) => self.consider(*proposal, out),
            Step::Propose(proposal) => self.propose(proposal.signed.statement, proposal.votes, proposal.batch, out),
            Step::Timeout(timer, round) => {
                let kind = match timer {
                    Timer::Propose => TimeoutKind::Propose,
                    Timer::Prevote => TimeoutKind::Prevote,
                    Timer::Precommit => TimeoutKind::Precommit,
                };
                self.drive(Input::TimeoutElapsed(Timeout::new(Round::new(round), kind)), out);
            }
        }
    }

    fn drive(&mut self, input: Input<Context>, out: &mut Output) {
        let told = self.driver.process(input).expect("the height has started, and inputs are by its operators");
        for told in told {
            match told {
                Told::NewRound(_, round) => self.enter(number(round), out),
                Told::GetValue(_, round, _) => self.wanted = round.as_u32(),
                Told::Propose(proposed) => self.propose_again(&proposed, out),
                Told::Vote(Vote { kind, round, value, .. }) => {
                    let kind = if kind == VoteType::Prevote { Kind::Prevote } else { Kind::Precommit };
                    self.vote(kind, number(round), value.map(Some).value_or_default(), out);
                }
                Told::ScheduleTimeout(timeout) if timeout.round == self.driver.round() => match timeout.kind {
                    TimeoutKind::Propose => self.timers.push(Timer::Propose),
                    TimeoutKind::Prevote => self.timers.push(Timer::Prevote),
                    TimeoutKind::Precommit => self.timers.push(Timer::Precommit),
                    TimeoutKind::Rebroadcast | TimeoutKind::FinalizeHeight(_) => {}
                },
                // The tally has the same precommits, with their signatures.
                Told::Decide(..) | Told::ScheduleTimeout(_) => {}
            }
        }
    }

    fn enter(&mut self, round: u32, out: &mut Output) {
        self.timers.clear();
        self.wanted = None;
        let proposer = Number(self.tip.proposer(round).into());
        self.drive(Input::NewRound(Number(self.tip.height), Round::new(round), proposer), out);
        if round > 0 {
            // Rule 3 of the fast path.
            if self.tally.said_by(self.signer.number(), 0, Kind::Prevote).is_none() {
                self.vote(Kind::Prevote, 0, None, out);
            }
            self.brief_proposer(round, out);
        }
    }

    fn sign(&mut self, statement: Statement, out: &mut Output) -> Option<Signed> {
        let earlier = self.signed.get(&(statement.round, statement.kind)).copied();
        if earlier.is_none() {
            self.signed.insert((statement.round, statement.kind), statement);
            self.record(Record::Signed(statement), out);
        }
        earlier.is_none_or(|earlier| earlier == statement).then(|| statement.sign(&self.signer))
    }

    fn vote(&mut self, kind: Kind, round: u32, value: Option<Hash>, out: &mut Output) {
        let Some(vote) = self.sign(Statement::new(kind, self.tip.height, round, value), out) else { return };
        let proposal = self.proposal_of(round, value);
        let seen = proposal.filter(|_| kind == Kind::Prevote).map(|proposal| proposal.signed);
        out.messages.push((None, Message::Votes([vote].into_iter().chain(seen).collect())));
        // Liars can show a polka to one operator alone, whose lock then spoils the next rounds. Once that may have
        // happened, the others get all that led to a lock.
        if let Some(proposal) = proposal.filter(|_| kind == Kind::Precommit && round as usize > self.roster.tolerated())
        {
            out.messages.push((None, Message::Votes(self.polka(round, value))));
            out.messages.push((None, Message::Proposal(Box::new(proposal.clone()))));
        }
        self.count(vote, out);
    }

    fn count(&mut self, signed: Signed, out: &mut Output) {
        let (said, height) = (signed.statement, Number(self.tip.height));
        if !self.tally.insert(signed) || said.kind == Kind::Proposal {
            return;
        }
        let support = self.tally.count(said.round, said.kind, said.value);
        let decides = Certificate::needed(&said, &self.roster).is_some_and(|needed| support >= needed);
        if decides && self.certificate.is_none() && (self.fast_path || said.kind == Kind::Precommit) {
            self.certificate = Some(Certificate(self.tally.supporting(&said)));
        }
        let kind = if said.kind == Kind::Prevote { VoteType::Prevote } else { VoteType::Precommit };
        let (round, value) = (Round::new(said.round), said.value.map_or(NilOrVal::Nil, NilOrVal::Val));
        let vote = Vote { kind, height, round, value, voter: Number(signed.signer.into()) };
        self.drive(Input::Vote(SignedMessage::new(vote, ())), out);
        // The driver counts only one vote of a liar, so it can miss a polka that others have seen.
        if let Some(value_id) = said.value.filter(|_| said.kind == Kind::Prevote && support >= self.roster.quorum())
            && self.driver.polka_certificate(round, &value_id).is_none()
        {
            let votes = self.tally.supporting(&said);
            let polka_signatures =
                votes.iter().map(|vote| PolkaSignature::new(Number(vote.signer.into()), ())).collect();
            self.drive(Input::PolkaCertificate(PolkaCertificate { height, round, value_id, polka_signatures }), out);
        }
    }

    fn consider(&mut self, proposal: Proposal, out: &mut Output) {
        let said = proposal.signed.statement;
        let proposed = Proposed {
            height: Number(said.height),
            round: Round::new(said.round),
            value: proposal.batch.hash,
            polka_round: said.polka_round.into(),
            proposer: Number(proposal.signed.signer.into()),
        };
        self.tally.insert(proposal.signed);
        self.proposals.push(proposal);
        self.drive(Input::Proposal(SignedMessage::new(proposed, ()), Validity::Valid), out);
    }

    /// Makes a fresh proposal, if it is this operator's turn and rule 2 of the fast path allows one yet.
    pub(crate) fn offer(&mut self, fresh: impl FnOnce(&Tip) -> Arc<Batch>, out: &mut Output) {
        let Some(round) = self.wanted.filter(|_| self.driver.step_is_propose()) else { return };
        let needed = if round == 0 { 0 } else { self.roster.quorum() };
        let votes: Vec<_> = self.tally.one_each(0, Kind::Prevote).take(needed).collect();
        if votes.len() < needed {
            return;
        }
        let batch = forced(&votes, &self.roster).map_or_else(|| Some(fresh(&self.tip)), |only| self.batch(only));
        if let Some(batch) = batch {
            let signed = Statement::new(Kind::Proposal, self.tip.height, round, Some(batch.hash)).sign(&self.signer);
            self.step(Step::Propose(Box::new(Proposal { signed, votes, batch })), out);
        }
    }

    fn propose_again(&mut self, proposed: &Proposed, out: &mut Output) {
        let (value, polka_round) = (Some(proposed.value), proposed.polka_round.as_u32());
        let statement = Statement::new(Kind::Proposal, self.tip.height, number(proposed.round), value);
        let batch = self.batch(proposed.value).expect("the driver knows a value only from a stored proposal");
        let votes = self.polka(number(proposed.polka_round), value);
        self.propose(Statement { polka_round, ..statement }, votes, batch, out);
    }

    fn propose(&mut self, statement: Statement, votes: Vec<Signed>, batch: Arc<Batch>, out: &mut Output) {
        self.wanted = None;
        if let Some(signed) = self.sign(statement, out) {
            let proposal = Proposal { signed, votes, batch };
            out.messages.push((None, Message::Proposal(Box::new(proposal.clone()))));
            self.consider(proposal, out);
        }
    }

    fn polka(&self, round: u32, value: Option<Hash>) -> Vec<Signed> {
        let mut votes = self.tally.supporting(&Statement::new(Kind::Prevote, self.tip.height, round, value));
        votes.truncate(self.roster.quorum());
        votes
    }

    fn proposal_of(&self, round: u32, value: Option<Hash>) -> Option<&Proposal> {
        self.proposals.iter().find(|one| one.signed.statement.round == round && Some(one.batch.hash) == value)
    }

    pub(crate) fn batch(&self, hash: Hash) -> Option<Arc<Batch>> {
        self.proposals.iter().find(|proposal| proposal.batch.hash == hash).map(|proposal| Arc::clone(&proposal.batch))
    }

    pub(crate) fn decision(&self) -> Option<Decided> {
        let certificate = self.certificate.as_ref()?;
        Some(Decided { batch: self.batch(certificate.0.first()?.statement.value?)?, certificate: certificate.clone() })
    }

    /// Sends a round's proposer what rule 2 may need: this operator's first vote, and the batch that it names.
    fn brief_proposer(&self, round: u32, out: &mut Output) {
        let (me, proposer) = (self.signer.number(), self.tip.proposer(round));
        let Some(mine) = self.tally.said_by(me, 0, Kind::Prevote) else { return };
        if proposer == me || !self.tally.at(round, Kind::Proposal).is_empty() {
            return;
        }
        out.messages.push((Some(proposer), Message::Votes(vec![mine])));
        let has_it = self.tally.said_by(proposer, 0, Kind::Prevote).is_some_and(|its| its.statement == mine.statement);
        if let Some(proposal) = self.proposal_of(0, mine.statement.value).filter(|_| !has_it) {
            out.messages.push((Some(proposer), Message::Proposal(Box::new(proposal.clone()))));
        }
    }

    /// Sends again all that another operator needs to reach this round and to finish it.
    pub(crate) fn repeat(&self, out: &mut Output) {
        let Some(round) = self.round() else { return };
        for round in round.saturating_sub(1)..=round {
            let kinds = [Kind::Proposal, Kind::Prevote, Kind::Precommit].into_iter();
            let votes: Vec<_> = kinds.flat_map(|kind| self.tally.one_each(round, kind)).collect();
            out.messages.extend((!votes.is_empty()).then_some((None, Message::Votes(votes))));
        }
        if let Some(valid) = self.driver.valid_value().filter(|valid| number(valid.round) == round) {
            out.messages.push((None, Message::Votes(self.polka(round, Some(valid.value)))));
        }
        let mine = self.tally.said_by(self.signer.number(), round, Kind::Proposal);
        if let Some(proposal) = mine.and_then(|mine| self.proposal_of(round, mine.statement.value)) {
            let lacking =
                (0..self.roster.size() as u8).filter(|to| self.tally.said_by(*to, round, Kind::Prevote).is_none());
            out.messages.extend(lacking.map(|to| (Some(to), Message::Proposal(Box::new(proposal.clone())))));
        }
        if round > 0 {
            self.brief_proposer(round, out);
        }
    }
}

fn number(round: Round) -> u32 {
    round.as_u32().expect("the driver names no round before the first")
}
