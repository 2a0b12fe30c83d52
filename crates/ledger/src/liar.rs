//! An operator that lies on purpose, for the demo and for tests. It runs the honest protocol and twists what it sends.

use bytes::Bytes;

use crate::batch::{Batch, Bundle, Entry, Tip};
use crate::hash::Hash;
use crate::message::{Message, Proposal};
use crate::roster::Signer;
use crate::statement::{Kind, Signed, Statement};

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Lie {
    /// Propose one batch to some operators, and another to the rest
    TwoProposals,
    /// Show one operator other votes than the rest
    TwoVotes,
    /// Propose an entry in another operator's name
    ForgedEntry,
    /// Send nothing
    Silence,
    /// Send thousands of useless votes and requests a second, and garbage
    Flood,
}

#[derive(Debug)]
pub struct Liar {
    pub lie: Lie,
    pub signer: Signer,
}

impl Liar {
    /// What to send to operator `to` in place of `message`.
    pub fn twist(&self, to: u8, message: &Message, tip: &Tip) -> Vec<Bytes> {
        let me = self.signer.number();
        let victim = (me + 1) % tip.next_bundle.len() as u8;
        let twisted = match (self.lie, message) {
            (Lie::Silence, _) => return Vec::new(),
            (Lie::Flood, Message::Status { .. }) => return self.flood(message, tip),
            (Lie::TwoProposals, Message::Proposal(honest)) if honest.signed.signer == me && to == victim => {
                self.propose(honest, me, tip)
            }
            (Lie::ForgedEntry, Message::Proposal(honest)) if honest.signed.signer == me => {
                self.propose(honest, victim, tip)
            }
            (Lie::TwoVotes, Message::Votes(votes)) if to == victim => {
                let twist = |vote: &Signed| {
                    let other = Statement { value: Some(Hash::default()), ..vote.statement };
                    if vote.signer == me && other.kind != Kind::Proposal { other.sign(&self.signer) } else { *vote }
                };
                Message::Votes(votes.iter().map(twist).collect())
            }
            _ => message.clone(),
        };
        vec![twisted.encode()]
    }

    /// Proposes an entry that nobody has appended, in the name of `origin`.
    fn propose(&self, honest: &Proposal, origin: u8, tip: &Tip) -> Message {
        let entry = Entry { id: "made-up".to_owned(), payload: Bytes::from_static(b"made up by the proposer") };
        let bundle = Bundle::claiming(origin, &self.signer, tip.next_bundle[usize::from(origin)], vec![entry]);
        let batch = Batch::new(tip, vec![bundle]);
        let signed = Statement { value: Some(batch.hash), ..honest.signed.statement }.sign(&self.signer);
        Message::Proposal(Box::new(Proposal { signed, votes: honest.votes.clone(), batch }))
    }

    fn flood(&self, heartbeat: &Message, tip: &Tip) -> Vec<Bytes> {
        let far =
            |height, round| Message::Votes(vec![Statement::new(Kind::Prevote, height, round, None).sign(&self.signer)]);
        let noise = [far(tip.height, 1_000), far(tip.height + 5, 0), far(tip.height + 1_000, 0), Message::Fetch(1)];
        let noise = noise.map(|message| message.encode());
        let garbage = Bytes::from(vec![1; 64 << 10]);
        [heartbeat.encode()].into_iter().chain(noise.into_iter().cycle().take(500)).chain(vec![garbage; 8]).collect()
    }
}
