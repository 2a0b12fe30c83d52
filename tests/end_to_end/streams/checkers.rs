//! The checkers of the workload accept correct histories and find each kind of violation.

use sinew_tests::workload::Action::{Conflict, Get, Put};
use sinew_tests::workload::Outcome::{Failed, Stored, Unknown};
use sinew_tests::workload::{Action, KeyOperation, Received, check_key, check_messages};

#[track_caller]
fn finds(result: anyhow::Result<()>, violation: &str) {
    let found = format!("{:#}", result.expect_err(violation));
    assert!(found.contains(violation), "{found}");
}

fn stream(numbers: &[usize]) -> Vec<Received> {
    (1..).zip(numbers).map(|(seq, &number)| Received { seq, publisher: 0, number }).collect()
}

#[test]
fn the_message_checker_finds_each_violation() {
    let published = [vec![Stored(1), Failed, Stored(2), Unknown, Unknown]];
    let check = |numbers: &[usize]| check_messages(&published, &[stream(numbers)]);
    for numbers in [&[0, 2][..], &[0, 2, 4], &[0, 2, 3, 4]] {
        check(numbers).unwrap();
    }
    finds(check(&[0]), "lost");
    finds(check(&[0, 3]), "lost");
    finds(check(&[0, 2, 3, 3]), "repeated");
    finds(check(&[0, 2, 4, 3]), "reordered");
    finds(check(&[0, 1, 2]), "reported as not stored");
    finds(check(&[0, 2, 5]), "never published");
    finds(check_messages(&published, &[stream(&[0, 2]).split_off(1)]), "gap");
    finds(check_messages(&published, &[stream(&[0, 2, 3]), stream(&[0, 2, 4])]), "disagree");
    finds(check_messages(&published, &[]), "nobody");
}

#[test]
fn the_key_checker_finds_each_violation() {
    // The key has the value 10 at revision 1 before each case.
    let check = |operations: &[(u64, u64, Action)], history: &[(u64, u64)]| {
        let all = [(1, 2, Put(10, Some(0), Stored(1)))].iter().chain(operations);
        let all: Vec<_> = all.map(|&(start, end, action)| KeyOperation { start, end, action }).collect();
        check_key(&all, &[&[(1, 10)], history].concat())
    };
    let (put, unknown, second) = (Put(20, None, Stored(2)), Put(20, None, Unknown), [(2, 20)]);
    check(&[(3, 9, put), (4, 5, Get(1, 10)), (6, 7, Get(2, 20)), (8, 10, Conflict(1, 2))], &second).unwrap();
    check(&[(3, 4, unknown), (5, 6, Get(1, 10)), (7, 8, Get(2, 20))], &second).unwrap();
    check(&[(3, 4, unknown), (5, 6, Get(1, 10))], &[]).unwrap();

    finds(check(&[(3, 4, Get(0, 0))], &[]), "real time");
    finds(check(&[(3, 4, put), (5, 6, Conflict(2, 1))], &second), "real time");
    finds(check(&[(3, 4, unknown), (5, 6, Get(2, 20)), (7, 8, Get(1, 10))], &second), "real time");
    finds(check(&[(3, 4, Get(2, 20)), (5, 6, unknown)], &second), "real time");
    finds(check(&[(3, 4, Put(30, None, Stored(3))), (5, 6, put)], &[(2, 20), (3, 30)]), "real time");
    finds(check(&[(3, 4, put)], &[]), "lost");
    finds(check(&[(3, 4, unknown), (5, 6, Get(2, 20))], &[]), "never had");
    finds(check(&[(3, 4, unknown)], &[(2, 20), (3, 20)]), "twice");
    finds(check(&[(3, 4, Put(20, None, Failed))], &second), "was executed");
    finds(check(&[(3, 4, Put(20, Some(0), Stored(2)))], &second), "false condition");
    finds(check(&[(3, 4, Conflict(1, 1))], &[]), "true condition");
    finds(check(&[], &second), "nobody wrote");
}
