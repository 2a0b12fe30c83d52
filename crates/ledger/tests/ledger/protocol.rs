//! The bounds and checks of one operator, and the formats.

use sinew_ledger::{
    Batch, Bundle, Certificate, Decided, Entry, Hash, Invalid, Kind, MAX_ENTRY, Message, Operator, Overloaded, Proof,
    Proposal, Record, Roster, Signed, Signer, Statement, Tip, Tree, fuzz_messages,
};

use crate::adversary::Dice;

/// Operator 3, with the keys of all. Operator 0 proposes first.
fn operator() -> (Operator, Vec<Signer>) {
    let (roster, signers) = Roster::simulated(4, None);
    (Operator::new(roster.clone(), signers[3].clone(), Tip::new(&roster), &[], true, 0), signers)
}

fn entry(bytes: usize) -> Entry {
    Entry { id: "id".to_owned(), payload: vec![7; bytes].into() }
}

fn votes(signers: &[Signer], kind: Kind, height: u64, round: u32, value: Option<Hash>) -> Vec<Signed> {
    signers.iter().map(|signer| Statement::new(kind, height, round, value).sign(signer)).collect()
}

fn proposal(signer: &Signer, batch: std::sync::Arc<Batch>) -> Message {
    let signed = Statement::new(Kind::Proposal, 1, 0, Some(batch.hash)).sign(signer);
    Message::Proposal(Box::new(Proposal { signed, votes: Vec::new(), batch }))
}

#[test]
fn what_no_honest_operator_sends_is_refused_with_its_reason() {
    let (tip, keys) = (operator().0.tip().clone(), operator().1);
    let bundle = |number| Bundle::new(&keys[1], number, vec![entry(1)]);
    let batch = Batch::new(&tip, vec![bundle(0)]);
    let page = |votes| Message::Page(vec![Decided { batch: batch.clone(), certificate: Certificate(votes) }]);
    let signed = |signers, kind, round| votes(signers, kind, 1, round, Some(batch.hash));
    let vote = signed(&keys[..1], Kind::Precommit, 0)[0];
    let forged = Bundle::claiming(1, &keys[0], 0, vec![entry(1)]);
    let huge = (0..5).map(|number| Bundle::new(&keys[1], number, vec![entry(60_000), entry(60_000)])).collect();
    for (message, reason) in [
        (proposal(&keys[0], Batch::new(&tip, vec![forged])), "entries are not signed by the operator that they name"),
        (proposal(&keys[0], Batch::new(&tip, vec![bundle(0), bundle(0)])), "a batch repeats or skips a bundle"),
        (proposal(&keys[0], Batch::new(&tip, vec![bundle(1)])), "a batch repeats or skips a bundle"),
        (proposal(&keys[0], Batch::new(&tip, huge)), "a batch is too large"),
        (proposal(&keys[1], batch.clone()), "a proposal is out of turn"),
        (Message::Bundle(bundle(0)), "an operator has sent a bundle of another"),
        (Message::Bundle(Bundle::new(&keys[0], 0, vec![entry(MAX_ENTRY + 1)])), "an entry is too large"),
        (Message::Votes(vec![Signed { signer: 1, ..vote }]), "a signature is wrong"),
        (Message::Votes(vec![Signed { signer: 9, ..vote }]), "a signature is wrong"),
        (Message::Votes(vec![vote, vote]), "a list has two votes of one operator"),
        (Message::Votes(Vec::new()), "a list of votes is empty"),
        (page(signed(&keys[..2], Kind::Precommit, 0)), "too few operators have signed"),
        (page(signed(&keys[..3], Kind::Prevote, 0)), "too few operators have signed"),
        (page(signed(&keys, Kind::Prevote, 1)), "too few operators have signed"),
        (page(vec![vote; 3]), "the signers repeat or are out of order"),
        (page(votes(&keys, Kind::Precommit, 1, 0, Some(Hash::default()))), "the votes are for another batch"),
        (Message::Proof(Proof(Box::new([vote, vote]))), "the two statements do not contradict each other"),
    ] {
        let mut operator = operator().0;
        assert_eq!(operator.receive(0, Message::decode(message.encode()), 0), Err(Invalid(reason)));
        let output = operator.poll(0);
        let own = output.messages.iter().flat_map(|(_, message)| message.statements()).filter(|own| own.signer == 3);
        assert!(
            own.map(|own| own.statement.value).all(|value| value.is_none()) && output.decided.is_empty(),
            "{reason}"
        );
        assert_eq!(operator.peers()[0].invalid, 1);
    }
}

#[test]
fn a_flood_of_signed_messages_is_not_kept() {
    let (mut operator, keys) = operator();
    let mut send = |message| operator.receive(0, Ok(message), 0).unwrap();
    for n in 0..1_000_u32 {
        let value = Some(Hash::of(&[&n.to_be_bytes()]));
        send(Message::Votes(votes(&keys[..1], Kind::Prevote, 1, 0, value)));
        send(Message::Votes(votes(&keys[..1], Kind::Precommit, 1, n, None)));
        send(Message::Votes(votes(&keys[..1], Kind::Prevote, 2, n, None)));
        send(Message::Votes(votes(&keys[..1], Kind::Prevote, 12 + u64::from(n), 0, None)));
        send(Message::Bundle(Bundle::new(&keys[0], n.into(), vec![entry(1)])));
    }
    // Kept: 11 rounds, 100 messages for the next height, and 128 bundles.
    assert_eq!(operator.peers()[0].dropped, 4_000 - 11 - 100 - 128);
    let steps = operator.journal().iter().filter(|record| matches!(record, Record::Step(..))).count();
    assert_eq!((steps, operator.round()), (2 + 11, Some(0)));
    assert!(operator.peers()[0].proof.is_some());
}

#[test]
fn votes_of_more_than_f_lead_to_a_far_round() {
    let (mut operator, keys) = operator();
    operator.receive(0, Ok(Message::Votes(votes(&keys[..2], Kind::Prevote, 1, 50, None))), 0).unwrap();
    assert_eq!(operator.round(), Some(50));
    let first_vote = Record::Signed(Statement::new(Kind::Prevote, 1, 0, None));
    assert!(operator.poll(0).records.contains(&first_vote), "rule 3");
}

fn hear_height(operator: &mut Operator, height: u64) {
    (0..3).for_each(|from| operator.receive(from, Ok(Message::Status { height, entries: 0, caught: 0 }), 0).unwrap());
}

#[test]
fn an_id_that_is_retried_while_its_operator_catches_up_is_not_signed_into_a_free_place() {
    let (mut operator, keys) = operator();
    let named = |id: &str| Entry { id: id.to_owned(), ..entry(1) };
    hear_height(&mut operator, 4);

    let mut records = Vec::new();
    for (id, now) in ["c", "new", "b", "a"].into_iter().zip((0..).step_by(100)) {
        operator.submit(named(id)).unwrap();
        records.extend(operator.poll(now).records);
    }

    for (id, number) in ["a", "b", "c"].into_iter().zip(0..) {
        let batch = Batch::new(operator.tip(), vec![Bundle::new(&keys[3], number, vec![named(id)])]);
        let certificate = Certificate(votes(&keys[..3], Kind::Precommit, number + 1, 0, Some(batch.hash)));
        operator.receive(0, Ok(Message::Page(vec![Decided { batch, certificate }])), 400).unwrap();
        records.extend(operator.poll(400).records);
    }

    let in_free_places = records.iter().flat_map(|record| match record {
        Record::Bundle(bundle) if bundle.number >= 3 => bundle.entries.clone(),
        _ => Vec::new(),
    });
    assert_eq!(in_free_places.collect::<Vec<_>>(), [named("new")]);
    assert_eq!(operator.waiting(), 1);
}

#[test]
fn waiting_entries_are_bounded_and_survive_a_restart() {
    for (bytes, most) in [(1, 10_000), (MAX_ENTRY, 255)] {
        let (mut operator, keys) = operator();
        hear_height(&mut operator, 1);
        assert_eq!((0..).take_while(|_| operator.submit(entry(bytes)).is_ok()).count(), most);
        let records = operator.poll(0).records;
        assert_eq!(operator.submit(entry(bytes)), Err(Overloaded));
        let roster = Roster::simulated(4, None).0;
        let again = Operator::new(roster, keys[3].clone(), operator.tip().clone(), &records, true, 0);
        assert_eq!(again.waiting(), if bytes == 1 { most } else { 64 });
    }
}

#[test]
fn a_path_fits_only_its_own_place() {
    for count in 1..20_u64 {
        let leaves: Vec<_> = (0..count).map(|n| Hash::of(&[&n.to_be_bytes()])).collect();
        let tree = Tree::new(leaves.clone());
        for (position, claimed) in (0..count as usize).flat_map(|position| (0..=count).map(move |at| (position, at))) {
            let root = Tree::climb(leaves[position], claimed, count, &tree.path(position));
            assert_eq!(root == Some(tree.root()), claimed == position as u64);
        }
    }
}

#[test]
fn messages_keep_their_layout() {
    let keys = operator().1;
    let status = Message::Status { height: 2, entries: 3, caught: 4 };
    assert_eq!(status.encode()[..], [1, 0, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 3, 0, 4]);
    assert_eq!(Message::Fetch(5).encode()[..], [1, 4, 0, 0, 0, 0, 0, 0, 0, 5]);
    let vote = votes(&keys[2..3], Kind::Precommit, 6, 7, None);
    let start = [1, 3, 0, 1, 2, 0, 0, 0, 0, 0, 0, 0, 6, 0, 0, 0, 7, 0, 0, 2];
    assert_eq!(Message::Votes(vote.clone()).encode(), [&start[..], &vote[0].signature].concat());
}

#[test]
fn the_fuzz_target_passes_on_random_scripts() {
    let mut dice = Dice(0);
    for _ in 0..200 {
        fuzz_messages(&(0..dice.below(400)).map(|_| dice.below(256) as u8).collect::<Vec<_>>());
    }
}
