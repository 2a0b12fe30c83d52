//! A simulated ledger: the real operators in virtual time, with a bad network, crashes and liars.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sinew_ledger::{
    Bug, Decided, Entry, Kind, Message, Millis, Operator, Output, PAGE_BATCHES, Record, Roster, Signer, Statement, Tip,
};

use crate::adversary::{Adversary, Dice};

/// Until then messages are late or lost, and operators crash. The liars never stop.
const TROUBLE: Millis = 20_000;
const END: Millis = 300_000;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Setting {
    pub(crate) size: u8,
    pub(crate) bug: Option<Bug>,
    /// A planted bug of the program: it sends without syncing the journal.
    pub(crate) skips_sync: bool,
    /// Each hop takes this long, and nothing goes wrong.
    pub(crate) calm: Option<Millis>,
    pub(crate) fast_path: bool,
    pub(crate) entries: usize,
}

impl Setting {
    pub(crate) const fn of(size: u8) -> Self {
        Self { size, bug: None, skips_sync: false, calm: None, fast_path: true, entries: 5 }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    TwoValues,
    SignedTwice,
    /// An honest operator has found a message of another invalid, or has a proof against it.
    Blamed,
    StoredTwice,
    Undecided,
}

#[derive(Debug, Default)]
pub(crate) struct Outcome {
    pub(crate) chain: Vec<Decided>,
    pub(crate) crashes: usize,
    pub(crate) proofs: usize,
    /// From each append to its decision at the same operator.
    pub(crate) latencies: Vec<Millis>,
}

enum Event {
    Deliver(u8, Message),
    Poll,
    Append,
    Restart,
}

struct Host {
    signer: Signer,
    operator: Option<Operator>,
    chain: Vec<Decided>,
    journal: Vec<Record>,
    synced: usize,
    next_poll: Millis,
}

pub(crate) struct World {
    setting: Setting,
    roster: Arc<Roster>,
    hosts: BTreeMap<u8, Host>,
    adversary: Adversary,
    dice: Dice,
    now: Millis,
    events: BTreeMap<(Millis, u64), (u8, Event)>,
    scheduled: u64,
    signed: BTreeMap<(u8, (u64, u32, Kind)), Statement>,
    appended: BTreeMap<String, Millis>,
    /// Entries that are in a journal, and not yet decided.
    owed: BTreeSet<String>,
    ids: BTreeSet<String>,
    /// The last height at which an ambush may go on, and its end.
    ambush: (u64, Millis),
    outcome: Outcome,
}

impl World {
    pub(crate) fn run(setting: Setting, seed: u64) -> Result<Outcome, Failure> {
        let ((roster, mut signers), mut dice) = (Roster::simulated(setting.size, setting.bug), Dice(seed));
        let liars = if setting.calm.is_some() { 0 } else { roster.tolerated() };
        let mut liars: Vec<_> = (0..liars).map(|_| signers.remove(dice.below(signers.len() as u64) as usize)).collect();
        liars.sort_by_key(Signer::number);
        let honest: Vec<_> = signers.iter().map(Signer::number).collect();
        let host =
            |signer| Host { signer, operator: None, chain: Vec::new(), journal: Vec::new(), synced: 0, next_poll: 0 };
        let mut world = Self {
            setting,
            adversary: Adversary::new(Arc::clone(&roster), liars, honest.clone(), seed),
            roster,
            hosts: signers.into_iter().map(|signer| (signer.number(), host(signer))).collect(),
            dice,
            now: 0,
            events: BTreeMap::new(),
            scheduled: 0,
            signed: BTreeMap::new(),
            appended: BTreeMap::new(),
            owed: BTreeSet::new(),
            ids: BTreeSet::new(),
            ambush: (0, 0),
            outcome: Outcome::default(),
        };
        honest.iter().for_each(|host| world.schedule(0, *host, Event::Restart));
        world.schedule(1, honest[0], Event::Append);
        while world.now < END && !world.is_done() {
            let ((at, _), (host, event)) = world.events.pop_first().expect("operators always have a next poll");
            world.now = at;
            world.handle(host, event)?;
        }
        for operator in world.hosts.values().filter_map(|host| host.operator.as_ref()) {
            let blamed = |number: &u8| &operator.peers()[usize::from(*number)];
            if honest.iter().map(blamed).any(|peer| peer.proof.is_some() || peer.invalid > 0) {
                return Err(Failure::Blamed);
            }
            world.outcome.proofs += operator.peers().iter().filter(|peer| peer.proof.is_some()).count();
        }
        if world.is_done() { Ok(world.outcome) } else { Err(Failure::Undecided) }
    }

    fn is_done(&self) -> bool {
        let has_all = |host: &Host| {
            host.chain.len() == self.outcome.chain.len() && host.operator.as_ref().is_some_and(|one| one.waiting() == 0)
        };
        self.appended.len() == self.setting.entries && self.owed.is_empty() && self.hosts.values().all(has_all)
    }

    fn schedule(&mut self, delay: Millis, host: u8, event: Event) {
        self.scheduled += 1;
        self.events.insert((self.now + delay, self.scheduled), (host, event));
    }

    fn in_trouble(&self) -> bool {
        self.setting.calm.is_none() && self.now < TROUBLE
    }

    fn handle(&mut self, number: u8, event: Event) -> Result<(), Failure> {
        let (now, host) = (self.now, self.hosts.get_mut(&number).expect("events are for honest hosts"));
        match (event, &mut host.operator) {
            (Event::Restart, _) => {
                let after = |tip: Tip, decided: &Decided| tip.after(&decided.batch).unwrap();
                let tip = host.chain.iter().fold(Tip::new(&self.roster), after);
                let journal: Vec<_> =
                    host.journal.iter().map(|one| Record::decode(one.encode().into()).unwrap()).collect();
                let (roster, signer) = (Arc::clone(&self.roster), host.signer.clone());
                host.operator = Some(Operator::new(roster, signer, tip, &journal, self.setting.fast_path, now));
                (host.synced, host.next_poll) = (host.journal.len(), 0);
            }
            (Event::Append, operator) => {
                if let Some(operator) = operator {
                    let id = self.appended.len().to_string();
                    operator.submit(Entry { id: id.clone(), payload: "entry".into() }).unwrap();
                    self.appended.insert(id, now);
                }
                if self.appended.len() < self.setting.entries {
                    let anybody = self.dice.pick(&self.hosts.keys().copied().collect::<Vec<_>>());
                    let (delay, next) =
                        if self.setting.calm.is_some() { (300, number) } else { (self.dice.below(1_500), anybody) };
                    self.schedule(delay, next, Event::Append);
                }
            }
            (Event::Deliver(from, message), Some(operator)) => _ = operator.receive(from, Ok(message), now),
            (Event::Poll, Some(_)) if host.next_poll == now => {}
            _ => return Ok(()),
        }
        self.turn(number)
    }

    /// Polls, stores and sends, and may crash in between.
    fn turn(&mut self, number: u8) -> Result<(), Failure> {
        let in_trouble = self.in_trouble();
        let host = self.hosts.get_mut(&number).expect("events are for honest hosts");
        let Some(operator) = &mut host.operator else { return Ok(()) };
        let output = operator.poll(self.now);
        let (next_poll, tip, round) =
            (operator.next_poll().max(self.now + 1), operator.tip().clone(), operator.round());
        let crash = in_trouble && (output.must_sync() || !output.decided.is_empty()) && self.dice.below(25) == 0;
        let steps = if crash { self.dice.below(4) } else { 3 };
        if steps >= 1 {
            host.chain.extend(output.decided.iter().cloned());
        }
        if steps >= 2 {
            host.journal.extend(output.records.iter().cloned());
            if self.dice.below(10) == 0 && !self.setting.skips_sync {
                host.journal = operator.journal();
                host.synced = host.journal.len();
            } else if output.must_sync() && !self.setting.skips_sync {
                host.synced = host.journal.len();
            }
        }
        if crash {
            let kept = host.synced + self.dice.below((host.journal.len() - host.synced + 1) as u64) as usize;
            host.journal.truncate(kept);
            (host.operator, self.outcome.crashes) = (None, self.outcome.crashes + 1);
            let delay = self.dice.pick(&[1, 100, 3_000]);
            self.schedule(delay, number, Event::Restart);
        } else if next_poll < host.next_poll || host.next_poll <= self.now {
            host.next_poll = next_poll;
            self.schedule(next_poll - self.now, number, Event::Poll);
        }
        if steps >= 1 {
            output.decided.iter().try_for_each(|decided| self.check(number, decided))?;
        }
        if steps >= 3 {
            round.inspect(|round| self.adversary.on_round(&tip, *round));
            self.send_all(number, output)?;
        }
        Ok(())
    }

    fn check(&mut self, number: u8, decided: &Decided) -> Result<(), Failure> {
        let own = decided.batch.entries().filter(|(_, origin, _)| *origin == number);
        self.outcome.latencies.extend(own.map(|(_, _, entry)| self.now - self.appended[&entry.id]));
        if let Some(other) = self.outcome.chain.get(decided.batch.header.height as usize - 1) {
            return if other.batch.hash == decided.batch.hash { Ok(()) } else { Err(Failure::TwoValues) };
        }
        for (_, _, entry) in decided.batch.entries() {
            self.owed.remove(&entry.id);
            if !self.ids.insert(entry.id.clone()) {
                return Err(Failure::StoredTwice);
            }
        }
        self.outcome.chain.push(decided.clone());
        Ok(())
    }

    fn send_all(&mut self, from: u8, output: Output) -> Result<(), Failure> {
        let chain = &self.hosts[&from].chain;
        let page =
            |height: u64| Message::Page(chain.iter().skip(height as usize - 1).take(PAGE_BATCHES).cloned().collect());
        let pages: Vec<_> = output.pages.iter().map(|(to, height)| (Some(*to), page(*height))).collect();
        for (to, message) in output.messages.into_iter().chain(pages) {
            for own in message.statements().filter(|signed| signed.signer == from) {
                match self.signed.insert((from, own.statement.place()), own.statement) {
                    None => self.adversary.on_statement(*own),
                    Some(earlier) if earlier != own.statement => return Err(Failure::SignedTwice),
                    Some(_) => {}
                }
            }
            if let Message::Bundle(bundle) = &message {
                self.owed
                    .extend(bundle.entries.iter().map(|entry| entry.id.clone()).filter(|id| !self.ids.contains(id)));
            }
            for other in (0..self.setting.size).filter(|other| *other != from && to.is_none_or(|to| to == *other)) {
                self.send(from, other, &message);
            }
        }
        for (from, to, delay, message) in std::mem::take(&mut self.adversary.letters) {
            self.schedule(delay, to, Event::Deliver(from, message));
        }
        Ok(())
    }

    fn send(&mut self, from: u8, to: u8, message: &Message) {
        let Some(height) = self.hosts.get(&to).map(|host| host.chain.len() as u64 + 1) else { return };
        let victim = self.adversary.victim_at(height).filter(|_| self.in_trouble());
        if victim.is_some() && self.ambush.0 < height {
            self.ambush = (height, self.now + 12_000);
        }
        // The victim's proposal still goes out, or there would be nothing to decide.
        let is_cut_off = victim == Some(from) && self.now < self.ambush.1 && !matches!(message, Message::Proposal(_));
        let delay = match self.setting.calm {
            Some(hop) => hop,
            None if is_cut_off => return,
            None if !self.in_trouble() || victim.is_some() => 1 + self.dice.below(20),
            None if self.dice.below(10) == 0 => return,
            None => {
                let longest = self.dice.pick(&[10, 10, 10, 250, 250, 1_500]);
                1 + self.dice.below(longest)
            }
        };
        self.schedule(delay, to, Event::Deliver(from, message.clone()));
    }
}
