//! The f liars of a simulation. They act together, see all that honest operators send, and can cut one of those off.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sinew_ledger::{
    Batch, Bundle, Certificate, Decided, Entry, Hash, Kind, Message, Millis, Proposal, Roster, Signed, Signer,
    Statement, Tip,
};

/// SplitMix64, so that a seed means the same run in every version.
#[derive(Debug)]
pub(crate) struct Dice(pub(crate) u64);

impl Dice {
    pub(crate) fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        (mixed ^ (mixed >> 31)) % limit
    }

    pub(crate) fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.below(items.len() as u64) as usize].clone()
    }
}

/// What the liars do at one height.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Plan {
    Silence,
    /// Tell each operator something else.
    Confuse,
    /// Help the victim to decide in the first round, keep that from the others, and lead them to another batch. With
    /// `own`, only to one that a liar proposes.
    Ambush {
        victim: u8,
        own: bool,
    },
}

#[derive(Debug)]
struct Height {
    tip: Tip,
    plan: Plan,
    /// The liars' two batches.
    batches: [Arc<Batch>; 2],
    prevotes: Vec<Signed>,
    opened: BTreeSet<u32>,
    answered: BTreeSet<u32>,
}

/// From, to, delay and content.
pub(crate) type Letter = (u8, u8, Millis, Message);

#[derive(Debug)]
pub(crate) struct Adversary {
    roster: Arc<Roster>,
    liars: Vec<Signer>,
    honest: Vec<u8>,
    dice: Dice,
    heights: BTreeMap<u64, Height>,
    pub(crate) letters: Vec<Letter>,
}

impl Adversary {
    pub(crate) fn new(roster: Arc<Roster>, liars: Vec<Signer>, honest: Vec<u8>, seed: u64) -> Self {
        Self { roster, liars, honest, dice: Dice(!seed), heights: BTreeMap::new(), letters: Vec::new() }
    }

    /// The operator whose messages are lost while the others work on this height.
    pub(crate) fn victim_at(&self, height: u64) -> Option<u8> {
        if let Plan::Ambush { victim, .. } = self.heights.get(&height)?.plan { Some(victim) } else { None }
    }

    /// An honest operator has reached this round.
    pub(crate) fn on_round(&mut self, tip: &Tip, round: u32) {
        let Some(liar) = self.liars.first() else { return };
        let height = self.heights.entry(tip.height).or_insert_with(|| {
            let ambush = Plan::Ambush { victim: self.dice.pick(&self.honest), own: self.dice.below(2) == 0 };
            let batches = [0, 1].map(|which| {
                let entry = Entry { id: format!("lie {} {which}", tip.height), payload: "lie".into() };
                Batch::new(tip, vec![Bundle::new(liar, tip.next_bundle[usize::from(liar.number())], vec![entry])])
            });
            let plan = self.dice.pick(&[Plan::Silence, Plan::Confuse, Plan::Confuse, Plan::Confuse, ambush, ambush]);
            Height {
                tip: tip.clone(),
                plan,
                batches,
                prevotes: Vec::new(),
                opened: BTreeSet::new(),
                answered: BTreeSet::new(),
            }
        });
        if height.plan == Plan::Silence || !height.opened.insert(round) {
            return;
        }
        self.chatter(tip.height);
        if let Some(proposer) = self.liars.iter().find(|liar| liar.number() == tip.proposer(round)).cloned() {
            self.propose(tip.height, round, &proposer);
        }
    }

    /// An honest operator has sent this.
    pub(crate) fn on_statement(&mut self, signed: Signed) {
        let said = signed.statement;
        let Some(height) = self.heights.get_mut(&said.height) else { return };
        if said.kind == Kind::Prevote {
            height.prevotes.push(signed);
        }
        self.vote(said.height, said.round, said.value, false);
    }

    /// Heartbeats with false claims, a bundle for one operator alone, and a page that too few have signed.
    fn chatter(&mut self, at: u64) {
        let batch = Arc::clone(&self.heights[&at].batches[0]);
        for (liar, to) in self.liars.iter().flat_map(|liar| self.honest.iter().map(move |to| (liar.number(), *to))) {
            let status = Message::Status { height: at + self.dice.below(3), entries: 0, caught: 0 };
            self.letters.push((liar, to, 0, status));
        }
        let (liar, to) = (self.liars[0].number(), self.dice.pick(&self.honest));
        let votes = self.liars.iter().map(|liar| Statement::new(Kind::Precommit, at, 0, Some(batch.hash)).sign(liar));
        let page =
            Message::Page(vec![Decided { batch: Arc::clone(&batch), certificate: Certificate(votes.collect()) }]);
        let message = if self.dice.below(8) == 0 { Message::Bundle(Arc::clone(&batch.bundles[0])) } else { page };
        self.letters.push((liar, to, 0, message));
    }

    fn propose(&mut self, at: u64, round: u32, proposer: &Signer) {
        let (plan, batches) = (self.heights[&at].plan, self.heights[&at].batches.clone());
        for to in self.honest.clone() {
            let shown = match plan {
                // The second batch comes too late for a vote, but it is seen to be valid.
                Plan::Ambush { .. } if round == 0 => vec![(0, 1), (1, 50)],
                Plan::Ambush { .. } => vec![(1, 1)],
                _ => (0..self.dice.below(3)).map(|_| (self.dice.below(2) as usize, self.dice.below(1_200))).collect(),
            };
            for (which, delay) in shown {
                let polka_round = Some(self.dice.below(u64::from(round) + 1) as u32);
                let polka_round = polka_round.filter(|of| *of < round && plan == Plan::Confuse);
                let batch = Arc::clone(&batches[which]);
                let votes =
                    if round == 0 { Vec::new() } else { self.justify(at, polka_round.unwrap_or(0), batch.hash) };
                let statement =
                    Statement { polka_round, ..Statement::new(Kind::Proposal, at, round, Some(batch.hash)) };
                let proposal = Proposal { signed: statement.sign(proposer), votes, batch };
                self.letters.push((proposer.number(), to, delay, Message::Proposal(Box::new(proposal))));
            }
        }
        self.vote(at, round, Some(batches[usize::from(round > 0)].hash), true);
    }

    /// The 2f+1 prevotes of a round that speak best for this batch.
    fn justify(&self, at: u64, round: u32, batch: Hash) -> Vec<Signed> {
        let mut votes: Vec<_> =
            self.liars.iter().map(|liar| Statement::new(Kind::Prevote, at, round, Some(batch)).sign(liar)).collect();
        votes.extend(self.heights[&at].prevotes.iter().filter(|vote| vote.statement.round == round));
        votes.sort_by_key(|vote| vote.statement.value.map_or(1, |value| if value == batch { 0 } else { 2 }));
        votes.truncate(self.roster.quorum());
        votes
    }

    fn vote(&mut self, at: u64, round: u32, value: Option<Hash>, is_own: bool) {
        let height = self.heights.get_mut(&at).expect("the height has been opened");
        if height.plan == Plan::Silence || !height.answered.insert(round) {
            return;
        }
        let others = [None, value, value, value, Some(height.batches[0].hash), Some(height.batches[1].hash)];
        for (liar, &to) in self.liars.iter().flat_map(|liar| self.honest.iter().map(move |to| (liar, to))) {
            for kind in [Kind::Prevote, Kind::Precommit] {
                let votes = match height.plan {
                    Plan::Ambush { victim, .. } if round == 0 => vec![(value.filter(|_| to == victim), 5)],
                    Plan::Ambush { own, .. } => vec![(value.filter(|_| is_own || !own), 5)],
                    _ => (0..self.dice.below(4)).map(|_| (self.dice.pick(&others), self.dice.below(400))).collect(),
                };
                for (value, delay) in votes {
                    let vote = Statement::new(kind, height.tip.height, round, value).sign(liar);
                    self.letters.push((liar.number(), to, delay, Message::Votes(vec![vote])));
                }
            }
        }
    }
}
