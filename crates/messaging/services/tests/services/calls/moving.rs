//! A call that has not started goes to the provider that first has a free slot.

use std::time::Duration;

use sinew_services::calls::CallsConfig;
use sinew_wire::call::{
    CallFrame, DataFlags, ENDLESS, Flags, INITIAL_WINDOW, Notice, Reply, Request, Status, Strategy, not_sent,
};
use sinew_wire::{Procedure, ProviderHealth};

use super::support::{World, both, data, request};

const NAME: &str = "model";

fn one_slot() -> Procedure {
    Procedure { concurrency: 1, ..Procedure::default() }
}

/// Lets the timers and the task that moves calls run several times.
async fn settle(world: &mut World) {
    for _ in 0..30 {
        world.calm().await;
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

fn large(call: u64, flags: Flags) -> Request<'static> {
    Request { flags: flags.with(Flags::MORE), body: b"head", ..request(call, NAME) }
}

fn endless(call: u64) -> Request<'static> {
    Request { flags: Flags::ITEMS_OUT, answers: ENDLESS, ..request(call, NAME) }
}

const LAST: DataFlags = DataFlags::CALLER.with(DataFlags::END);

/// Expects the node's request for the argument, and sends `rest` after some data of the previous upload.
async fn send_again(world: &mut World, caller: usize, call: u64, rest: &[u8]) {
    assert_eq!(world.next(caller).await.frame(), data(call, DataFlags::AGAIN, b""));
    world.send(caller, &data(call, DataFlags::CALLER, b"stale"));
    world.send(caller, &data(call, DataFlags::AGAIN.with(DataFlags::CALLER), b""));
    world.send(caller, &data(call, LAST, rest));
}

/// Reads a request and its data frames, and returns its number and its whole argument.
async fn read_argument(world: &mut World, provider: usize) -> (u64, Vec<u8>) {
    let mut argument = Vec::new();
    loop {
        for frame in world.some(provider).await {
            match frame.frame() {
                CallFrame::Request(request) => {
                    assert!(!request.flags.contains(Flags::MOVABLE), "an older provider would close its link");
                    argument.extend(request.body);
                }
                CallFrame::Data(data) => {
                    argument.extend(data.body);
                    if data.flags.contains(DataFlags::END) {
                        return (data.call, argument);
                    }
                }
                other => panic!("{other:?} is no part of an argument"),
            }
        }
    }
}

#[tokio::test]
async fn waiting_calls_go_in_order_to_a_provider_that_appears_later() {
    for (busy_node, new_node) in [(0, 0), (0, 1), (1, 0), (1, 1), (1, 2)] {
        let mut world = World::new(3, &CallsConfig::default());
        let caller = world.client(0);
        let busy = world.provider(busy_node, NAME, one_slot());
        let long = world.asked(caller, request(1, NAME), busy).await;
        for call in 2..6 {
            world.call(caller, call, NAME, &[call as u8]);
        }
        settle(&mut world).await;

        let added = world.provider(new_node, NAME, one_slot());
        for call in 2..6 {
            let moved = world.next(added).await;
            assert_eq!(moved.request().body, [call as u8]);
            world.answer(added, moved.request().call, Status::Ok, b"");
            assert_eq!(world.next(caller).await.reply().call, call);
        }

        world.answer(busy, long, Status::Ok, b"");
        assert_eq!(world.next(caller).await.reply().call, 1);
        assert!(world.got(busy).await.is_empty(), "no call runs twice");
        world.assert_clean();
    }
}

#[tokio::test]
async fn a_call_that_starts_during_its_recall_stays_and_the_next_call_takes_the_slot() {
    let mut world = World::new(2, &CallsConfig::default());
    let caller = world.client(0);
    let busy = world.provider(1, NAME, one_slot());
    let long = world.asked(caller, request(1, NAME), busy).await;
    world.call(caller, 2, NAME, b"second");
    world.call(caller, 3, NAME, b"third");
    settle(&mut world).await;

    // The link delivers nothing, so the recall of the second call is still on its way.
    let added = world.provider(0, NAME, one_slot());
    tokio::time::sleep(Duration::from_millis(150)).await;
    world.answer(busy, long, Status::Ok, b"");

    assert_eq!(world.next(busy).await.request().body, b"second");
    assert_eq!(world.next(added).await.request().body, b"third");
}

#[test]
fn a_provider_that_is_never_idle_relieves_one_that_is_stuck() {
    both(async |mut world, node| {
        let caller = world.client(0);
        let stuck = world.provider(node, NAME, one_slot());
        world.asked(caller, request(1, NAME), stuck).await;
        let busy = world.provider(node, NAME, one_slot());
        let mut running = world.asked(caller, request(2, NAME), busy).await;

        // Calls with the default strategy could go to either provider, so one of two waits at the stuck one.
        world.call(caller, 3, NAME, b"waits");
        world.call(caller, 4, NAME, b"waits");
        let only_busy = world.clients[busy].owner;
        let key = only_busy.peer.public_key();

        let mut relieved = 0;
        for call in 5..5_000 {
            let pinned = Request { flags: Flags::INSTANCE, target: only_busy.instance, key, ..request(call, NAME) };
            world.ask(caller, pinned);
            if call < 7 {
                continue;
            }

            // The queue stays short, but never runs empty.
            world.calm().await;
            world.answer(busy, running, Status::Ok, b"");
            let next = world.next(busy).await;
            running = next.request().call;
            relieved += usize::from(next.request().body == b"waits");
            if relieved == 2 {
                return;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        panic!("a call still waits for the stuck provider");
    });
}

#[tokio::test]
async fn a_call_that_cannot_wait_finds_the_idle_provider_among_many_that_are_busy() {
    let mut world = World::new(2, &CallsConfig::default());
    let (other_caller, caller) = (world.client(0), world.client(1));
    let providers: Vec<_> = (0..8).map(|_| world.provider(0, NAME, one_slot())).collect();

    // The providers' node learns that a call takes a second.
    (0..8).for_each(|call| world.call(other_caller, call, NAME, b""));
    world.calm().await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    for provider in &providers {
        let asked = world.next(*provider).await.request().call;
        world.answer(*provider, asked, Status::Ok, b"");
    }

    // The second node does not know of these calls.
    (8..15).for_each(|call| world.call(other_caller, call, NAME, b""));
    world.calm().await;
    let idle: Vec<_> = providers.into_iter().filter(|provider| world.got_now(*provider).is_empty()).collect();
    assert_eq!(idle.len(), 1);

    world.asked(caller, Request { deadline_ms: 2_000, ..request(1, NAME) }, idle[0]).await;
}

#[test]
fn calls_of_other_strategies_stay_with_their_provider() {
    both(async |mut world, node| {
        let caller = world.client(0);
        let busy = world.provider(node, NAME, one_slot());
        world.asked(caller, request(1, NAME), busy).await;
        for (call, strategy) in (2..).zip([Strategy::Fastest, Strategy::RoundRobin, Strategy::Sticky]) {
            world.ask(caller, Request { strategy, ..request(call, NAME) });
        }
        world.calm().await;

        let idle = world.provider(node, NAME, one_slot());
        settle(&mut world).await;
        assert!(world.got(idle).await.is_empty());
    });
}

#[test]
fn a_degraded_provider_takes_no_call_from_a_healthy_one() {
    both(async |mut world, node| {
        let caller = world.client(0);
        let busy = world.provider(node, NAME, one_slot());
        let degraded = world.provider(node, NAME, one_slot());
        let session = world.clients[degraded].session;
        world.nodes[node].calls.health(session, 1, ProviderHealth::Degraded).expect("is served");
        world.asked(caller, request(1, NAME), busy).await;
        world.call(caller, 2, NAME, b"");
        settle(&mut world).await;
        assert!(world.got(degraded).await.is_empty());

        world.nodes[node].calls.health(session, 1, ProviderHealth::Good).expect("is served");
        world.next(degraded).await.request();
    });
}

#[tokio::test]
async fn the_node_of_an_idle_provider_is_dialled() {
    let mut world = World::new(2, &CallsConfig::default());
    world.disconnect(0, 1);
    let caller = world.client(0);
    let busy = world.provider(0, NAME, one_slot());
    world.asked(caller, request(1, NAME), busy).await;
    world.call(caller, 2, NAME, b"");

    let idle = world.provider(1, NAME, one_slot());
    assert_eq!(super::support::soon("the dial", world.nodes[0].calls.wanted()).await, world.nodes[1].peer);
    world.connect(0, 1);
    world.next(idle).await.request();
}

#[test]
fn slots_that_ended_calls_still_hold_get_no_call() {
    both(async |mut world, node| {
        let caller = world.client(0);
        let provider = world.provider(node, NAME, one_slot());
        let first = world.asked(caller, request(1, NAME), provider).await;

        world.send_notice(provider, Notice::Held { lease: 1, slots: 1 }).expect("is a provider");
        let returned = Reply { code: not_sent::RETURNED, ..Reply::failure(first, Status::NotSent, "") };
        world.send(provider, &CallFrame::Reply(returned));
        assert!(world.got(provider).await.is_empty());

        world.send_notice(provider, Notice::Held { lease: 1, slots: 0 }).expect("is a provider");
        let again = world.next(provider).await;
        assert!(again.request().flags.contains(Flags::MOVABLE), "the provider may return it again");
        world.answer(provider, again.request().call, Status::Ok, b"");
        assert_eq!(world.next(caller).await.reply().status, Status::Ok);
        world.assert_clean();
    });
}

#[tokio::test]
async fn a_large_argument_is_sent_again_when_its_call_moves() {
    let mut world = World::new(2, &CallsConfig::default());
    let caller = world.client(0);
    let busy = world.provider(1, NAME, one_slot());
    world.asked(caller, request(1, NAME), busy).await;
    world.ask(caller, large(2, Flags::MOVABLE));
    world.send(caller, &data(2, DataFlags::CALLER, &[0; 1_000]));
    world.calm().await;

    let added = world.provider(1, NAME, one_slot());
    let rest = vec![7; INITIAL_WINDOW as usize];
    send_again(&mut world, caller, 2, &rest).await;
    assert_eq!(read_argument(&mut world, added).await.1, [b"head", &rest[..]].concat());
}

#[test]
fn a_large_idempotent_call_is_retried_only_if_its_caller_can_send_it_again() {
    for flags in [Flags::IDEMPOTENT.with(Flags::MOVABLE), Flags::IDEMPOTENT] {
        both(async |mut world, node| {
            let caller = world.client(0);
            let dying = world.provider(node, NAME, one_slot());
            world.ask(caller, large(1, flags));
            world.send(caller, &data(1, LAST, b"tail"));
            read_argument(&mut world, dying).await;

            let other = world.provider(node, NAME, one_slot());
            world.leave(dying);
            if flags.contains(Flags::MOVABLE) {
                send_again(&mut world, caller, 1, b"tail").await;
                assert_eq!(read_argument(&mut world, other).await.1, b"headtail");
            } else {
                assert_eq!(world.next(caller).await.reply().status, Status::Unknown);
            }
        });
    }
}

#[test]
fn a_large_call_is_hedged() {
    both(async |mut world, node| {
        let caller = world.client(0);
        let slow = world.provider(node, NAME, one_slot());
        // Hedging starts once the usual latency is known.
        for call in 100..140 {
            let asked = world.asked(caller, request(call, NAME), slow).await;
            world.answer(slow, asked, Status::Ok, b"");
            world.next(caller).await;
        }

        world.ask(caller, large(1, Flags::IDEMPOTENT.with(Flags::HEDGE).with(Flags::MOVABLE)));
        let (first, second) = (world.some(slow).await[0].request().call, world.provider(node, NAME, one_slot()));
        world.send(caller, &data(1, LAST, b"tail"));
        world.next(slow).await.data();

        send_again(&mut world, caller, 1, b"tail").await;
        let (hedge, argument) = read_argument(&mut world, second).await;
        assert_eq!(argument, b"headtail");

        // Only the provider that is reading the argument may grant credit for it.
        world.send(slow, &CallFrame::Credit { call: first, caller: false, bytes: 1 });
        world.send(second, &CallFrame::Credit { call: hedge, caller: false, bytes: 2 });
        assert_eq!(world.next(caller).await.frame(), CallFrame::Credit { call: 1, caller: false, bytes: 2 });

        world.answer(second, hedge, Status::Ok, b"result");
        assert_eq!(world.next(caller).await.reply().body, b"result");
        assert_eq!(world.next(slow).await.frame(), CallFrame::Cancel { call: first });
        world.assert_clean();
    });
}

#[tokio::test]
async fn clients_cannot_send_what_only_nodes_may_send() {
    let mut world = World::new(1, &CallsConfig::default());
    let caller = world.client(0);
    let provider = world.provider(0, NAME, one_slot());
    let asked = world.asked(caller, large(1, Flags::MOVABLE), provider).await;

    let want = Notice::Want { instance: 1, calls: 1, waited_ms: 0 };
    world.send_notice(caller, want).expect_err("is no node");
    world.try_send(caller, &data(1, DataFlags::AGAIN.with(DataFlags::CALLER), b"")).expect_err("was not asked");
    world.try_send(provider, &data(asked, DataFlags::AGAIN, b"")).expect_err("is no node");
    assert_eq!(world.next(caller).await.reply().status, Status::Unknown);
}

#[test]
fn endless_streams_fill_every_provider_before_one_is_refused() {
    both(async |mut world, node| {
        // Each caller's node knows only of its own streams.
        let callers = [world.client(0), world.client(node)];
        let providers: Vec<_> = (0..20).map(|_| world.provider(node, NAME, one_slot())).collect();

        for call in 0..20 {
            let caller = callers[call as usize % 2];
            world.ask(caller, endless(call));
            world.calm().await;
            for provider in &providers {
                for frame in world.got_now(*provider) {
                    world.send(*provider, &data(frame.request().call, DataFlags::ACCEPTED, b""));
                }
            }
            assert_eq!(world.next(caller).await.frame(), data(call, DataFlags::ACCEPTED, b""));
        }

        world.ask(callers[0], endless(20));
        assert_eq!(world.next(callers[0]).await.reply().status, Status::Overloaded);

        // An ordinary call waits for the first stream to end.
        world.call(callers[0], 21, NAME, b"plain");
        world.calm().await;
        world.send(callers[0], &CallFrame::Cancel { call: 0 });
        let mut started = false;
        for _ in 0..100 {
            settle(&mut world).await;
            let mut got = providers.iter().flat_map(|provider| world.got_now(*provider));
            started = got.any(|frame| matches!(frame.frame(), CallFrame::Request(_)));
            if started {
                break;
            }
        }
        assert!(started);
    });
}

#[test]
fn a_declined_stream_tries_the_other_providers_and_then_fails_with_the_reason() {
    both(async |mut world, node| {
        let caller = world.client(0);
        let providers = [world.provider(node, NAME, one_slot()), world.provider(node, NAME, one_slot())];

        // The breakers open on the way, and the providers are still asked.
        for call in 0..10 {
            world.ask(caller, endless(call));
            let mut asked = 0;
            for provider in providers.repeat(2) {
                for frame in world.got(provider).await {
                    let failure = Reply::failure(frame.request().call, Status::NotSent, "connection refused");
                    world.send(provider, &CallFrame::Reply(Reply { code: not_sent::DECLINED, ..failure }));
                    asked += 1;
                }
            }

            let answer = world.next(caller).await;
            assert_eq!((asked, answer.reply().status), (2, Status::NotSent));
            assert_eq!(answer.reply().body, b"connection refused");
        }
        world.assert_clean();
    });
}
