//! The body of the fuzz target, which a test runs too.

use bytes::Bytes;

use crate::batch::{Batch, Bundle, Decided, Entry, Tip};
use crate::journal::Record;
use crate::message::{Message, Proposal};
use crate::operator::Operator;
use crate::roster::Roster;
use crate::statement::{Certificate, Kind, Statement};

/// Feeds `input` to the decoders, and reads it as a script of what three liars send to one operator. Each four bytes are
/// a correctly signed message, which may then be damaged. Panics if the operator does, or if it signs twice.
pub fn fuzz_messages(input: &[u8]) {
    let bytes = Bytes::copy_from_slice(input);
    assert!(Message::decode(bytes.clone()).ok().is_none_or(|message| message.encode() == input));
    assert!(Record::decode(bytes.clone()).ok().is_none_or(|record| record.encode() == input));
    assert!(Decided::decode(bytes.clone()).ok().is_none_or(|decided| decided.encode() == input));

    let (roster, signers) = Roster::simulated(4, None);
    let mut operator = Operator::new(roster.clone(), signers[0].clone(), Tip::new(&roster), &[], true, 0);
    let _counted = operator.receive(1, Message::decode(bytes), 0);
    let (mut now, mut signed) = (0, Vec::<Statement>::new());
    for command in input.chunks_exact(4).take(200) {
        let (what, who, place, damage) = (command[0], command[1], command[2], command[3]);
        let (tip, from) = (operator.tip().clone(), 1 + who % 3);
        let (height, round) = (tip.height + u64::from(place >> 7), u32::from(place % 4));
        let entry = Entry { id: String::new(), payload: vec![what >> 7].into() };
        let bundle = Bundle::new(&signers[1], tip.next_bundle[1], vec![entry]);
        let batch = Batch::new(&tip, vec![bundle.clone()]);
        let value = Some(batch.hash).filter(|_| what & 64 == 0);
        let votes = |kind, round| {
            let voters = signers[1..].iter().filter(|signer| who >> 2 & 1 << signer.number() == 0);
            voters.map(|signer| Statement::new(kind, height, round, value).sign(signer)).collect::<Vec<_>>()
        };
        let message = match what % 8 {
            0 | 1 => Message::Votes(votes(Kind::Prevote, round)),
            2 => Message::Votes(votes(Kind::Precommit, round)),
            3 | 4 if tip.proposer(round) != 0 => {
                let polka_round = round.checked_sub(1).filter(|_| what % 8 == 4);
                let statement = Statement { polka_round, ..Statement::new(Kind::Proposal, height, round, value) };
                let votes = if round == 0 { Vec::new() } else { votes(Kind::Prevote, polka_round.unwrap_or(0)) };
                let signed = statement.sign(&signers[usize::from(tip.proposer(round))]);
                Message::Proposal(Box::new(Proposal { signed, votes, batch }))
            }
            5 => Message::Bundle(bundle),
            6 => Message::Page(vec![Decided { batch, certificate: Certificate(votes(Kind::Precommit, round)) }]),
            _ => Message::Status { height, entries: 0, caught: who.into() },
        };
        let mut bytes = message.encode().to_vec();
        if let Some(byte) = bytes.get_mut(usize::from(damage)).filter(|_| damage % 2 == 1 && place & 64 != 0) {
            *byte ^= who;
        }
        now += u64::from(place & 48) * 20;
        let _counted = operator.receive(from, Message::decode(bytes.into()), now);
        for (_, message) in operator.poll(now).messages {
            for own in message.statements().filter(|signed| signed.signer == 0).map(|signed| signed.statement) {
                assert!(signed.iter().all(|earlier| earlier.place() != own.place() || *earlier == own), "signed twice");
                signed.extend((!signed.contains(&own)).then_some(own));
            }
        }
    }
}
