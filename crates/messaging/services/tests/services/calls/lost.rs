//! Calls whose providers are lost: queued and idempotent calls are retried until their deadlines.

use std::time::{Duration, Instant};

use sinew_services::calls::CallsConfig;
use sinew_wire::call::{CallFrame, Request, Status};
use sinew_wire::{Procedure, Refusal};

use super::support::{TIMEOUT, World, both, idempotent, request};

const CALLS: u64 = 50;

fn one_at_once(procedure: Procedure) -> Procedure {
    Procedure { concurrency: 1, ..procedure }
}

/// The requests that a provider has got.
async fn asked(world: &mut World, provider: usize) -> Vec<u64> {
    let got = world.got(provider).await;
    let requests = got.iter().filter_map(|frame| match frame.frame() {
        CallFrame::Request(request) => Some(request.call),
        _ => None,
    });
    requests.collect()
}

/// Answers all requests until the caller has the expected number of replies, and returns their statuses.
async fn work(world: &mut World, provider: usize, caller: usize, mut wanted: usize) -> Vec<(u64, Status)> {
    let (mut ends, begun) = (Vec::new(), Instant::now());
    while wanted > 0 {
        assert!(begun.elapsed() < TIMEOUT, "waited too long for {wanted} answers");
        for call in asked(world, provider).await {
            world.answer(provider, call, Status::Ok, b"");
        }
        let got = world.got(caller).await;
        wanted -= got.len();
        ends.extend(got.iter().map(|frame| (frame.reply().call, frame.reply().status)));
        tokio::task::yield_now().await;
    }
    ends
}

#[test]
fn calls_that_only_waited_survive_any_number_of_providers() {
    both(async |mut world, at| {
        let mut provider = world.provider(at, "a", one_at_once(Procedure::default()));
        let caller = world.client(0);
        for number in 0..CALLS {
            world.call(caller, number, "a", b"");
        }
        // Each provider is lost with one call.
        let mut unknown = 0;
        while unknown < 20 {
            assert_eq!(world.some(provider).await.len(), 1);
            let next = world.provider(at, "a", one_at_once(Procedure::default()));
            world.leave(provider);
            let ended = world.next(caller).await;
            assert_eq!(ended.reply().status, Status::Unknown);
            (provider, unknown) = (next, unknown + 1);
        }
        let ends = work(&mut world, provider, caller, CALLS as usize - unknown).await;
        assert!(ends.iter().all(|(_, status)| *status == Status::Ok), "{ends:?}");
        world.assert_clean();
    });
}

#[test]
fn calls_wait_for_the_only_provider_to_come_back() {
    both(async |mut world, at| {
        let caller = world.client(0);
        for (name, procedure, lost) in [("once", Procedure::default(), 1), ("twice", idempotent(), 0)] {
            let provider = world.provider(at, name, one_at_once(procedure.clone()));
            for number in 0..5 {
                world.call(caller, number, name, b"");
            }
            world.next(provider).await;
            world.leave(provider);
            let ended = world.got(caller).await;
            assert_eq!(ended.len(), lost, "{ended:?}");
            // A new call finds no provider.
            world.call(caller, 9, name, b"");
            assert_eq!(world.next(caller).await.reply().status, Status::NoProvider);
            let back = world.provider(at, name, one_at_once(procedure));
            let ends = work(&mut world, back, caller, 5 - lost).await;
            assert!(ends.iter().all(|(_, status)| *status == Status::Ok), "{ends:?}");
        }
        world.assert_clean();
    });
}

#[test]
fn new_calls_wait_for_a_provider_that_restarts_and_no_longer() {
    both(async |mut world, at| {
        let caller = world.client(0);
        world.realm.expect_back(TIMEOUT);
        let provider = world.provider(at, "a", Procedure::default());
        world.leave(provider);
        for number in 0..5 {
            world.call(caller, number, "a", b"");
        }
        assert!(world.got(caller).await.is_empty(), "they wait");
        let back = world.provider(at, "a", Procedure::default());
        let ends = work(&mut world, back, caller, 5).await;
        assert!(ends.iter().all(|(_, status)| *status == Status::Ok), "{ends:?}");
        // No provider returns within the restart time, or before the deadline.
        world.leave(back);
        world.ask(caller, Request { deadline_ms: 100, ..request(6, "a") });
        assert_eq!(world.next(caller).await.reply().status, Status::NoProvider);
        world.realm.expect_back(Duration::from_millis(300));
        world.call(caller, 7, "a", b"");
        assert_eq!(world.next(caller).await.reply().status, Status::NoProvider);
        world.call(caller, 8, "never.there", b"");
        assert_eq!(world.got(caller).await[0].reply().status, Status::NoProvider);
        world.assert_clean();
    });
}

#[test]
fn calls_that_wait_for_a_provider_leave_a_node_that_drains() {
    both(async |mut world, at| {
        let caller = world.client(0);
        let provider = world.provider(at, "a", one_at_once(idempotent()));
        for number in 1..=2 {
            world.call(caller, number, "a", b"");
        }
        world.next(provider).await;
        world.leave(provider);
        assert!(world.got(caller).await.is_empty(), "they wait");
        world.nodes[0].calls.drain();
        let mut left = 2;
        while left > 0 {
            for ended in world.some(caller).await {
                assert_eq!(ended.reply().refusal(), Ok(Refusal::Draining));
                left -= 1;
            }
        }
        world.assert_clean();
    });
}

#[test]
fn a_call_that_kills_its_providers_comes_to_an_end() {
    both(async |mut world, at| {
        let caller = world.client(0);
        let mut provider = world.provider(at, "a", idempotent());
        world.call(caller, 1, "a", b"");
        let lost = CallsConfig::default().attempts.lost;
        for n in 1..=lost {
            assert_eq!(world.some(provider).await.len(), 1, "the {n}th has it");
            let next = world.provider(at, "a", idempotent());
            world.leave(provider);
            provider = next;
        }
        assert_eq!(world.next(caller).await.reply().status, Status::Unknown);
        assert!(world.got(provider).await.is_empty());
        world.assert_clean();
    });
}

#[test]
fn a_call_waits_for_a_provider_until_its_deadline() {
    both(async |mut world, at| {
        let caller = world.client(0);
        let provider = world.provider(at, "a", one_at_once(idempotent()));
        for number in 1..=2 {
            world.ask(caller, Request { deadline_ms: 100, ..request(number, "a") });
        }
        world.next(provider).await;
        world.leave(provider);
        let mut ends = Vec::new();
        while ends.len() < 2 {
            let got = world.some(caller).await;
            ends.extend(got.iter().map(|frame| (frame.reply().call, frame.reply().status)));
        }
        ends.sort_unstable_by_key(|(call, _)| *call);
        assert_eq!(ends, [(1, Status::Unknown), (2, Status::NotSent)]);
        world.assert_clean();
    });
}

/// How many queued calls are rejected once the provider's time per call is known.
async fn refused(world: &mut World, at: usize, answers: bool) -> usize {
    let provider = world.provider(at, "a", one_at_once(Procedure::default()));
    let caller = world.client(0);
    let deadline_ms = 2_000;
    for number in 0..CALLS {
        world.ask(caller, Request { deadline_ms, ..request(number, "a") });
    }
    let first = world.next(provider).await.request().call;
    tokio::time::sleep(Duration::from_millis(100)).await;
    if answers {
        world.answer(provider, first, Status::Ok, b"");
    }
    let (begun, mut refused) = (Instant::now(), 0);
    // It could do about twenty in time.
    while refused < 25 {
        assert!(begun.elapsed() < Duration::from_millis(deadline_ms.into()), "{refused} were refused in time");
        for ended in world.got(caller).await {
            let reply = ended.reply();
            refused += usize::from(reply.status == Status::Overloaded && reply.retry_after_ms > 500);
            assert!(matches!(reply.status, Status::Overloaded | Status::Ok), "{reply:?}");
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    world.leave(caller);
    refused
}

#[test]
fn calls_whose_turn_comes_too_late_are_refused_as_soon_as_that_is_known() {
    both(async |mut world, at| {
        let known_by_an_answer = refused(&mut world, at, true).await;
        assert!(known_by_an_answer < CALLS as usize - 5, "the first ones are served");
    });
    both(async |mut world, at| {
        refused(&mut world, at, false).await;
    });
}

#[tokio::test(start_paused = true)]
async fn a_procedure_is_forgotten_when_its_providers_have_gone_and_nobody_calls_it() {
    let mut world = World::new(2, &CallsConfig::default());
    let caller = world.client(0);
    for (number, (node, name)) in (1..).zip([(0, "here"), (1, "stays"), (0, "gone.here"), (1, "gone.there")]) {
        let provider = world.provider(node, name, idempotent());
        world.call(caller, number, name, b"");
        work(&mut world, provider, caller, 1).await;
        if name.starts_with("gone") {
            world.leave(provider);
        }
    }

    let kept_after = async |seconds| {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        let mut names: Vec<_> = world.nodes[0].calls.view().procedures.into_iter().map(|one| one.name).collect();
        names.sort();
        names
    };
    assert_eq!(kept_after(25).await, ["gone.here", "gone.there", "here", "stays"]);
    assert_eq!(kept_after(40).await, ["here", "stays"]);
}
