//! An attempt on a silent provider stays open beside its retry.

use sinew_wire::Procedure;
use sinew_wire::call::{CallFrame, DataFlags, Flags, Request, Status};

use super::support::{World, both, data, idempotent, request};

const NAME: &str = "convert";

/// Returns the caller, and each of two providers with its number for the same call. The first provider is silent.
async fn repeated(world: &mut World, node: usize) -> (usize, [(usize, u64); 2]) {
    let caller = world.client(0);
    let slow = world.provider(node, NAME, idempotent());
    let first = world.asked(caller, request(1, NAME), slow).await;

    let other = world.provider(node, NAME, idempotent());
    world.silence(slow);
    let second = world.next(other).await.request().call;
    (caller, [(slow, first), (other, second)])
}

#[test]
fn the_first_answer_counts_and_cancels_the_other_attempt() {
    for winner in [0, 1] {
        both(async |mut world, node| {
            let (caller, attempts) = repeated(&mut world, node).await;
            let (loser, call) = attempts[1 - winner];
            assert!(world.got(loser).await.is_empty());

            world.answer(attempts[winner].0, attempts[winner].1, Status::Ok, b"pdf");
            assert_eq!(world.next(caller).await.reply().body, b"pdf");
            assert_eq!(world.next(loser).await.frame(), CallFrame::Cancel { call });

            let view = world.nodes[0].calls.view();
            assert!(view.procedures[0].instances.iter().all(|one| one.failed == 0), "{view:?}");
            world.assert_clean();
        });
    }
}

#[test]
fn the_parts_of_two_answers_never_mix() {
    for winner in [0, 1] {
        both(async |mut world, node| {
            let (caller, attempts) = repeated(&mut world, node).await;
            let (provider, call) = attempts[winner];
            let (loser, lost) = attempts[1 - winner];

            world.send(provider, &data(call, DataFlags::default(), b"head"));
            world.send(loser, &data(lost, DataFlags::default(), b"other"));
            world.answer(loser, lost, Status::Ok, b"other");
            assert_eq!(world.next(caller).await.data().body, b"head");

            world.answer(provider, call, Status::Ok, b"tail");
            assert_eq!(world.next(caller).await.reply().body, b"tail");
            world.assert_clean();
        });
    }
}

#[test]
fn a_refused_retry_does_not_end_the_call() {
    both(async |mut world, node| {
        let (caller, [(slow, first), (other, second)]) = repeated(&mut world, node).await;
        world.answer(other, second, Status::Overloaded, b"");
        assert!(world.got(caller).await.is_empty());

        world.answer(slow, first, Status::Ok, b"pdf");
        assert_eq!(world.next(caller).await.reply().body, b"pdf");
        world.assert_clean();
    });
}

#[test]
fn nothing_is_left_when_the_silent_provider_and_the_caller_leave() {
    both(async |mut world, node| {
        let (caller, [(slow, _), (other, call)]) = repeated(&mut world, node).await;
        world.leave(slow);
        assert!(world.got(caller).await.is_empty() && world.got(other).await.is_empty());

        world.leave(caller);
        assert_eq!(world.next(other).await.frame(), CallFrame::Cancel { call });
        world.assert_clean();
    });
}

#[test]
fn the_only_provider_gets_a_large_argument_once() {
    both(async |mut world, node| {
        let caller = world.client(0);
        let slow = world.provider(node, NAME, idempotent());
        let large = Request { flags: Flags::MORE.with(Flags::MOVABLE), ..request(1, NAME) };
        let call = world.asked(caller, large, slow).await;
        let rest = data(1, DataFlags::CALLER.with(DataFlags::END), b"rest");
        world.send(caller, &rest);
        world.next(slow).await;

        world.silence(slow);
        assert_eq!(world.next(caller).await.frame(), data(1, DataFlags::AGAIN, b""));
        world.send(slow, &data(call, DataFlags::default(), b"head"));
        assert_eq!(world.next(caller).await.data().body, b"head");

        world.send(caller, &data(1, DataFlags::AGAIN.with(DataFlags::CALLER), b""));
        world.send(caller, &rest);
        assert!(world.got(slow).await.is_empty());

        world.answer(slow, call, Status::Ok, b"tail");
        assert_eq!(world.next(caller).await.reply().body, b"tail");
        world.assert_clean();
    });
}

#[test]
fn a_call_that_is_not_idempotent_is_not_repeated() {
    both(async |mut world, node| {
        let caller = world.client(0);
        let slow = world.provider(node, NAME, Procedure::default());
        world.asked(caller, request(1, NAME), slow).await;

        let other = world.provider(node, NAME, Procedure::default());
        world.silence(slow);
        assert!(world.got(other).await.is_empty() && world.got(caller).await.is_empty());
    });
}
