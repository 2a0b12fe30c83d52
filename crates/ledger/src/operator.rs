//! One operator: it checks what the others send, keeps the time of the rounds, and moves from height to height.

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;

use crate::Millis;
use crate::batch::{Bundle, Decided, Entry, Tip};
use crate::codec::{Invalid, require};
use crate::fast::check_justification;
use crate::journal::{Output, Record, Step, Timer};
use crate::message::{Message, Proposal};
use crate::peers::{Peer, Peers};
use crate::pool::{Overloaded, Pool};
use crate::roster::{Bug, Roster, Signer};
use crate::rounds::Rounds;
use crate::statement::{Kind, Proof, Signed};
use crate::tally::Tally;

/// The time between heartbeats, and between repeats of an undecided round.
const BEAT: Millis = 250;
/// How many rounds or heights a message may be ahead. As many past heights are kept, to catch a second signature.
const AHEAD: u32 = 10;
/// Statements or batches kept of one operator for one place. Two prove a lie.
const PER_PLACE: usize = 2;

/// The batches decided since the start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Counts {
    pub fast: u64,
    pub ordinary: u64,
    /// Decided by the others, and fetched from them.
    pub fetched: u64,
}

/// Call [`Operator::poll`] after any inputs and at [`Operator::next_poll`], and carry out what it returns.
#[derive(Debug)]
pub struct Operator {
    roster: Arc<Roster>,
    signer: Signer,
    fast_path: bool,
    rounds: Rounds,
    /// The statements of the last heights, newest first.
    past: VecDeque<Tally>,
    pool: Pool,
    peers: Peers,
    timers: Vec<(Timer, u32, Millis)>,
    next_beat: Millis,
    next_repeat: Option<Millis>,
    counts: Counts,
    out: Output,
}

impl Operator {
    /// Continues from what was stored. Without `fast_path` it waits for precommits, for comparison.
    pub fn new(
        roster: Arc<Roster>,
        signer: Signer,
        tip: Tip,
        journal: &[Record],
        fast_path: bool,
        now: Millis,
    ) -> Self {
        let (mut out, mut peers) = (Output::default(), Peers::new(roster.size(), now));
        let pool = Pool::new(signer.clone(), &tip, journal);
        let mut rounds = Rounds::new(Arc::clone(&roster), signer.clone(), tip, fast_path);
        rounds.replay(journal, &mut out);
        for record in journal {
            if let Record::Proof(proof) = record {
                peers.all[usize::from(proof.liar())].proof = Some(proof.clone());
            }
        }
        let (past, timers, counts) = Default::default();
        Self {
            roster,
            signer,
            fast_path,
            rounds,
            past,
            pool,
            peers,
            timers,
            next_beat: now,
            next_repeat: None,
            counts,
            out,
        }
    }

    pub const fn tip(&self) -> &Tip {
        &self.rounds.tip
    }

    /// `None` while there is nothing to decide.
    pub fn round(&self) -> Option<u32> {
        self.rounds.round()
    }

    /// All operators by number, including this one.
    pub fn peers(&self) -> &[Peer] {
        &self.peers.all
    }

    pub const fn counts(&self) -> Counts {
        self.counts
    }

    /// The number of entries that this operator has accepted and that are undecided.
    pub const fn waiting(&self) -> usize {
        self.pool.waiting()
    }

    /// Whether entries gather for a bundle, which is signed within a few milliseconds.
    pub fn is_gathering(&self) -> bool {
        self.pool.next_seal().is_some()
    }

    pub fn waiting_entries(&self) -> impl Iterator<Item = &Entry> {
        self.pool.own_entries()
    }

    /// The records that are still needed. After an [`Output`] is stored, they may replace the journal.
    pub fn journal(&self) -> Vec<Record> {
        let proofs = self.peers.all.iter().filter_map(|peer| peer.proof.clone()).map(Record::Proof);
        proofs.chain(self.pool.own_bundles().cloned().map(Record::Bundle)).chain(self.rounds.journal.clone()).collect()
    }

    /// Accepts an entry, which must be within [`MAX_ENTRY`](crate::MAX_ENTRY) and [`MAX_ID`](crate::MAX_ID).
    pub fn submit(&mut self, entry: Entry) -> Result<(), Overloaded> {
        self.pool.submit(entry)
    }

    /// Takes what [`Message::decode`] made of the bytes from another operator. An error is also counted in its [`Peer`].
    pub fn receive(&mut self, from: u8, message: Result<Message, Invalid>, now: Millis) -> Result<(), Invalid> {
        let from = usize::from(from);
        self.peers.all[from].heard = now;
        let handled = message.and_then(|message| self.handle(from, message, now));
        self.advance(now);
        handled.inspect_err(|problem| self.peers.all[from].blame(*problem))
    }

    fn handle(&mut self, from: usize, message: Message, now: Millis) -> Result<(), Invalid> {
        message.check_form()?;
        match message {
            Message::Status { height, entries, caught } => {
                (self.peers.all[from].height, self.peers.all[from].entries) = (height, entries);
                let proofs = self.peers.all.iter().filter_map(|peer| peer.proof.as_ref());
                let news = proofs.filter(|proof| caught & (1 << proof.liar()) == 0);
                self.out.messages.extend(news.map(|proof| (Some(from as u8), Message::Proof(proof.clone()))));
            }
            Message::Bundle(bundle) => self.on_bundle(from, bundle)?,
            Message::Proposal(_) | Message::Votes(_) => self.on_statements(from, message)?,
            Message::Fetch(height) => self.peers.all[from].wants = Some(height.max(1)),
            Message::Page(batches) => self.on_page(from, batches, now)?,
            Message::Proof(proof) => self.on_proof(proof)?,
        }
        Ok(())
    }

    fn on_bundle(&mut self, from: usize, bundle: Arc<Bundle>) -> Result<(), Invalid> {
        require(usize::from(bundle.origin) == from, "an operator has sent a bundle of another")?;
        if !Pool::has_room(&bundle, self.tip()) {
            self.peers.all[from].dropped += 1;
        } else if bundle.number >= self.tip().next_bundle[from] && self.pool.at(&bundle).is_none() {
            bundle.verify(&self.roster)?;
            self.pool.insert(bundle);
        }
        Ok(())
    }

    fn on_page(&mut self, from: usize, batches: Vec<Decided>, now: Millis) -> Result<(), Invalid> {
        let before = self.tip().height;
        for decided in batches.into_iter().skip_while(|decided| decided.batch.header.height < before) {
            let tip = self.tip().after(&decided.batch)?;
            decided.certificate.verify(&self.roster, self.tip().height, decided.batch.hash)?;
            self.look_for_lies(&decided.certificate.0)?;
            self.counts.fetched += 1;
            self.decide(decided, tip, now);
        }
        self.peers.on_page(from, self.tip().height > before, now);
        Ok(())
    }

    fn on_proof(&mut self, proof: Proof) -> Result<(), Invalid> {
        let liar = self.peers.all.get_mut(usize::from(proof.liar())).ok_or(Invalid("a proof names no operator"))?;
        if liar.proof.is_none() {
            proof.verify(&self.roster)?;
            liar.proof = Some(proof.clone());
            self.out.records.push(Record::Proof(proof));
        }
        Ok(())
    }

    fn look_for_lies(&mut self, statements: &[Signed]) -> Result<(), Invalid> {
        for signed in statements {
            let tally = match self.tip().height.checked_sub(signed.statement.height) {
                Some(0) => Some(&self.rounds.tally),
                age => age.and_then(|age| self.past.get(age as usize - 1)),
            };
            if let Some(proof) = tally.and_then(|tally| tally.proof_against(signed)) {
                self.on_proof(proof)?;
            }
        }
        Ok(())
    }

    fn on_statements(&mut self, from: usize, message: Message) -> Result<(), Invalid> {
        let statements: Vec<_> = message.statements().copied().collect();
        let height = statements[0].statement.height;
        self.peers.all[from].height = self.peers.all[from].height.max(height);
        if height < self.tip().height {
            self.look_for_lies(&statements)?;
        } else if height > self.tip().height + u64::from(AHEAD) {
            self.peers.all[from].dropped += 1;
        } else {
            let is_known = |signed: &&Signed| self.rounds.tally.beside(signed).any(|known| known == *signed);
            statements.iter().filter(|signed| !is_known(signed)).try_for_each(|signed| signed.verify(&self.roster))?;
            if height == self.tip().height {
                return self.admit(from, message);
            }
            self.peers.all[from].keep_for(height, message);
        }
        Ok(())
    }

    /// Takes a message of the current height whose signatures are right.
    fn admit(&mut self, from: usize, message: Message) -> Result<(), Invalid> {
        self.look_for_lies(&message.statements().copied().collect::<Vec<_>>())?;
        match message {
            Message::Votes(votes) => self.admit_votes(from, &votes),
            Message::Proposal(proposal) => {
                let said = proposal.signed;
                require(said.signer == self.tip().proposer(said.statement.round), "a proposal is out of turn")?;
                self.admit_votes(from, &proposal.votes);
                self.admit_votes(from, &[said]);
                let admitted = self.admit_proposal(proposal);
                // The proposer itself has sent nonsense, so it is not worth waiting for.
                if admitted.is_err() && usize::from(said.signer) == from && self.round() == Some(said.statement.round) {
                    self.timers.push((Timer::Propose, said.statement.round, 0));
                }
                admitted?;
            }
            _ => {}
        }
        if self.rounds.certificate.is_some() && self.rounds.decision().is_none() {
            self.peers.all[from].height = self.peers.all[from].height.max(self.tip().height + 1);
        }
        Ok(())
    }

    fn is_too_far(&self, round: u32) -> bool {
        round > self.round().unwrap_or(0) + AHEAD
    }

    fn admit_votes(&mut self, from: usize, list: &[Signed]) {
        let Some(round) = list.first().map(|first| first.statement.round) else { return };
        // More than f voters include an honest one, so their round is real however far it is.
        let voters = list.iter().filter(|vote| vote.statement.kind != Kind::Proposal);
        let voters = voters.fold(0_u16, |voters, vote| voters | 1 << vote.signer).count_ones() as usize;
        if self.is_too_far(round) && voters <= self.roster.tolerated() {
            self.peers.all[from].dropped += 1;
            return;
        }
        let tally = &self.rounds.tally;
        let is_new = |vote: &&Signed| tally.beside(vote).all(|known| known.statement != vote.statement);
        // A liar's third vote still counts as part of a quorum, of which a place has only one.
        let in_quorum =
            |vote: &Signed| list.iter().filter(|v| v.statement == vote.statement).count() >= self.roster.quorum();
        let has_room = |vote: &&Signed| tally.beside(vote).count() < PER_PLACE || in_quorum(vote);
        let news: Vec<_> = list.iter().filter(is_new).filter(has_room).copied().collect();
        if !news.is_empty() {
            self.rounds.step(Step::Votes(news), &mut self.out);
        }
    }

    fn admit_proposal(&mut self, proposal: Box<Proposal>) -> Result<(), Invalid> {
        let said = proposal.signed.statement;
        let rivals = || self.rounds.proposals.iter().filter(|other| other.signed.statement.round == said.round);
        // A liar's third batch is still needed once an honest operator has voted for it.
        let is_backed = self.rounds.tally.count(said.round, Kind::Prevote, said.value) > self.roster.tolerated()
            && rivals().all(|other| other.batch.hash != proposal.batch.hash);
        let has_room = rivals().count() < PER_PLACE || is_backed;
        if self.is_too_far(said.round) || !has_room || rivals().any(|other| other.signed.statement == said) {
            return Ok(());
        }
        if !(self.roster.has_bug(Bug::RememberedValidity) && self.rounds.batch(proposal.batch.hash).is_some()) {
            check_justification(&proposal, &self.roster)?;
        }
        self.tip().after(&proposal.batch)?;
        let is_known = |bundle: &&Arc<Bundle>| self.pool.at(bundle).is_some_and(|held| held.is_copy_of(bundle));
        proposal
            .batch
            .bundles
            .iter()
            .filter(|bundle| !is_known(bundle))
            .try_for_each(|new| new.verify(&self.roster))?;
        self.rounds.step(Step::Proposal(proposal), &mut self.out);
        Ok(())
    }

    /// Decides as many heights as the votes allow.
    fn advance(&mut self, now: Millis) {
        loop {
            if let Some(decided) = self.rounds.decision() {
                // This operator stops voting here, and the others may lack a vote that a liar gave only to it.
                self.out.messages.push((None, Message::Votes(decided.certificate.0.clone())));
                *if decided.certificate.is_fast() { &mut self.counts.fast } else { &mut self.counts.ordinary } += 1;
                let tip = self.tip().after(&decided.batch).expect("a proposal is kept only if it follows the tip");
                self.decide(decided, tip, now);
            }
            for from in 0..self.roster.size() {
                for message in self.peers.all[from].take_for(self.rounds.tip.height) {
                    self.admit(from, message).unwrap_or_else(|problem| self.peers.all[from].blame(problem));
                }
            }
            if self.rounds.decision().is_none() {
                return;
            }
        }
    }

    fn decide(&mut self, decided: Decided, tip: Tip, now: Millis) {
        let next = Rounds::new(Arc::clone(&self.roster), self.signer.clone(), tip, self.fast_path);
        let mut tally = mem::replace(&mut self.rounds, next).tally;
        for vote in &decided.certificate.0 {
            tally.insert(*vote);
        }
        self.past.push_front(tally);
        self.past.truncate(AHEAD as usize);
        self.pool.remove(&decided.batch, now);
        self.peers.on_decision();
        self.timers.clear();
        self.next_repeat = None;
        // Once the batch is stored, this height is never voted on again.
        self.out.records.retain(|record| record.height().is_none());
        self.out.decided.push(decided);
    }

    /// How long to wait. The waits grow with the round, until they are long enough for any network.
    fn patience(&self, timer: Timer, round: u32, now: Millis) -> Millis {
        let proposer = self.tip().proposer(round);
        let is_silent =
            proposer != self.signer.number() && self.peers.all[usize::from(proposer)].silent_for(now).is_some();
        match timer {
            Timer::Propose if is_silent && (round as usize) < self.roster.size() => 0,
            Timer::Propose => 1_000 + 500 * Millis::from(round),
            Timer::Prevote | Timer::Precommit => 200 + 200 * Millis::from(round),
        }
    }

    /// Starts the timers that the rounds ask for, and returns one that is due.
    fn due_timer(&mut self, now: Millis) -> Option<Step> {
        let round = self.round()?;
        for timer in mem::take(&mut self.rounds.timers) {
            self.timers.push((timer, round, now + self.patience(timer, round, now)));
        }
        self.timers.retain(|(_, of, _)| *of == round);
        // After 2f+1 precommits for nil, no late vote can decide this round.
        let is_lost = self.rounds.tally.count(round, Kind::Precommit, None) >= self.roster.quorum();
        let due =
            self.timers.iter().position(|(timer, _, at)| *at <= now || (is_lost && *timer == Timer::Precommit))?;
        Some(Step::Timeout(self.timers.remove(due).0, round))
    }

    /// Whether it forms a quorum with the others that have told their height and are not ahead.
    fn is_level_with_quorum(&self) -> bool {
        let level = self.peers.all.iter().filter(|peer| (1..=self.tip().height).contains(&peer.height));
        level.count() + 1 >= self.roster.quorum()
    }

    pub fn poll(&mut self, now: Millis) -> Output {
        loop {
            self.advance(now);
            self.pool.has_caught_up |= self.is_level_with_quorum();
            self.pool.seal(&self.rounds.tip, now, &mut self.out);
            if self.pool.has_work(self.tip()) {
                self.rounds.start(&mut self.out);
            }
            self.rounds.offer(|tip| self.pool.batch(tip), &mut self.out);
            match self.due_timer(now) {
                Some(timeout) => self.rounds.step(timeout, &mut self.out),
                None if self.rounds.decision().is_none() => break,
                None => {}
            }
        }
        if self.round().is_some() && *self.next_repeat.get_or_insert(now + BEAT) <= now {
            self.next_repeat = Some(now + BEAT);
            self.rounds.repeat(&mut self.out);
        }
        if now >= self.next_beat {
            self.next_beat = now + BEAT;
            let Tip { height, entries, .. } = *self.tip();
            self.out.messages.push((None, Message::Status { height, entries, caught: self.peers.caught() }));
            self.pool.resend(now, &mut self.out);
        }
        self.peers.exchange_pages(self.rounds.tip.height, now, &mut self.out);
        mem::take(&mut self.out)
    }

    pub fn next_poll(&self) -> Millis {
        let others = [self.next_repeat, self.pool.next_seal(), self.peers.next_poll()].into_iter().flatten();
        self.timers.iter().map(|(_, _, at)| *at).chain(others).fold(self.next_beat, Millis::min)
    }
}
