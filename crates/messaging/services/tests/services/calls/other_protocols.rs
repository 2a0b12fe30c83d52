//! Calls on behalf of clients that have no call frames.

use std::time::Duration;

use futures::FutureExt;
use sinew_access::Permit;
use sinew_services::calls::{CallsConfig, UnaryOptions};
use sinew_wire::call::{CallFrame, DataFlags, Flags, Status};
use sinew_wire::{Headers, Limit, Procedure, Refusal};

use super::support::{World, both, data, peer, soon};
use crate::permits::permit;

#[test]
fn a_result_in_several_frames_is_joined_up_to_the_limit() {
    both(async |mut world, there| {
        let provider = world.provider(there, "a", Procedure::default());
        for (limit, status) in [(90_001, Status::Ok), (90_000, Status::Unknown)] {
            let caller = world.nodes[0].calls.unary_caller(peer(7), Permit::unrestricted(), limit);
            let reply = caller.call("a", Headers::default(), b"in", Duration::ZERO);
            let frame = world.next(provider).await;
            let request = frame.request();
            assert_eq!((request.caller, request.body), (peer(7), &b"in"[..]));
            (0..3).for_each(|_| world.send(provider, &data(request.call, DataFlags::default(), &[1; 30_000])));
            world.answer(provider, request.call, Status::Ok, &[1]);
            world.pump();
            let reply = soon("the reply", reply).await;
            assert_eq!((reply.status, reply.body == vec![1; 90_001]), (status, status == Status::Ok));
        }
        world.assert_clean();
    });
}

#[test]
fn a_stream_gives_credit_only_for_what_is_read() {
    both(async |mut world, there| {
        let provider = world.provider(there, "a", Procedure::default());
        let caller = world.nodes[0].calls.unary_caller(peer(7), Permit::unrestricted(), 10);
        let mut options = UnaryOptions::default();
        options.priority = 7;
        options.idempotent = true;

        let mut answers = caller.stream("a", &options, b"in");
        let frame = world.next(provider).await;
        let request = frame.request();
        let call = request.call;
        assert_eq!((request.priority, request.flags), (7, Flags::ITEMS_OUT.with(Flags::IDEMPOTENT)));

        world.send(provider, &data(call, DataFlags::default(), b"on"));
        world.pump();
        assert!(answers.next().now_or_never().is_none());
        assert_eq!(world.next(provider).await.frame(), CallFrame::Credit { call, caller: true, bytes: 2 });

        world.send(provider, &data(call, DataFlags::END_ITEM, b"e"));
        world.send(provider, &data(call, DataFlags::END_ITEM, b"never read"));
        world.pump();
        assert_eq!(answers.next().await, Ok("one".into()));
        assert_eq!(world.next(provider).await.frame(), CallFrame::Credit { call, caller: true, bytes: 1 });

        drop(answers);
        assert_eq!(world.next(provider).await.frame(), CallFrame::Cancel { call });
        world.assert_clean();
    });
}

#[tokio::test]
async fn calls_are_checked_limited_cancelled_and_timed_out() {
    let mut world = World::new(1, &CallsConfig { max_calls_per_client: 1, ..CallsConfig::default() });
    let provider = world.provider(0, "a", Procedure::default());
    let (client, refusals) = permit("call = ['a']");
    let caller = world.nodes[0].calls.unary_caller(peer(7), client, 100);
    let start = |name, ms| caller.call(name, Headers::default(), b"", Duration::from_millis(ms));
    assert!(matches!(start("b", 0).await.refusal, Some(Refusal::Denied(_))));
    assert_eq!(*refusals.0.lock(), ["call b: line 3 does not allow it"]);
    let open = start("a", 0);
    let call = world.next(provider).await.request().call;
    assert_eq!(soon("the deadline of a waiting call", start("a", 20)).await.status, Status::TimedOut);
    let waiting: Vec<_> = (0..16).map(|_| start("a", 0)).collect();
    assert_eq!(start("a", 0).await.refusal, Some(Refusal::Limit { limit: Limit::CallsPerClient, allowed: 1 }));
    drop((waiting, open));
    assert_eq!(world.next(provider).await.frame(), CallFrame::Cancel { call });
    assert_eq!(soon("the deadline", start("a", 50)).await.status, Status::TimedOut);
    world.assert_clean();
}

#[tokio::test(start_paused = true)]
async fn a_waiting_call_that_finds_its_provider_too_busy_keeps_its_slot_and_tries_again() {
    let mut world = World::new(1, &CallsConfig { max_calls_per_client: 2, ..CallsConfig::default() });
    let provider = world.provider(0, "a", Procedure { concurrency: 1, ..Procedure::default() });
    let caller = world.nodes[0].calls.unary_caller(peer(7), Permit::unrestricted(), 100);
    let start = |seconds| tokio::spawn(caller.call("a", Headers::default(), b"", Duration::from_secs(seconds)));
    let calls = [60, 60, 10, 10, 10].map(start);

    // After this answer, the provider seems too slow for the waiting calls.
    let slow = world.next(provider).await.request().call;
    tokio::time::sleep(Duration::from_secs(4)).await;
    world.answer(provider, slow, Status::Ok, b"");
    world.pump();
    tokio::time::sleep(Duration::from_millis(10)).await;
    assert_eq!(calls.iter().filter(|call| call.is_finished()).count(), 1);

    for _ in 1..calls.len() {
        let call = world.next(provider).await.request().call;
        world.answer(provider, call, Status::Ok, b"");
        world.pump();
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    for call in calls {
        assert_eq!(call.await.expect("does not panic").status, Status::Ok);
    }
}
