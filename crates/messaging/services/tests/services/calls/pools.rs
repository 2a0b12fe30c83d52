//! Pools of slow workers under load, and while a node drains.

use std::time::{Duration, Instant};

use sinew_services::calls::{CallsConfig, ProcedureLoad};
use sinew_services::choice::{BalanceConfig, Balancer, BreakerState, Candidate, Choice, InstanceId};
use sinew_wire::Procedure;
use sinew_wire::call::{CallFrame, Flags, Reply, Request, Status, Strategy};

use super::support::{World, both, peer, request};

const NAME: &str = "model";

fn one_slot() -> Procedure {
    Procedure { concurrency: 1, ..Procedure::default() }
}

fn within(call: u64, seconds: u32) -> Request<'static> {
    Request { deadline_ms: seconds * 1_000, ..request(call, NAME) }
}

fn ask_instance(world: &mut World, caller: usize, call: u64, provider: usize) {
    let owner = world.clients[provider].owner;
    let key = owner.peer.public_key();
    world.ask(caller, Request { flags: Flags::INSTANCE, target: owner.instance, key, ..within(call, 300) });
}

/// Adds a provider whose first call has seemed to take so long, and that runs a second one. Returns that call too.
async fn busy_worker(world: &mut World, node: usize, seconds: u64) -> (usize, u64) {
    let caller = world.client(node);
    let worker = world.provider(node, NAME, one_slot());
    ask_instance(world, caller, 1, worker);
    let reply = Reply::failure(world.next(worker).await.request().call, Status::Ok, "");
    world.send_at(worker, &CallFrame::Reply(reply), Instant::now() + Duration::from_secs(seconds));

    ask_instance(world, caller, 2, worker);
    (worker, world.next(worker).await.request().call)
}

#[test]
fn a_call_is_refused_only_when_no_worker_has_time() {
    both(async |mut world, node| {
        for _ in 0..20 {
            busy_worker(&mut world, node, 200).await;
        }
        busy_worker(&mut world, node, 40).await;

        let caller = world.client(0);
        world.ask(caller, within(1, 100));
        assert!(world.got(caller).await.is_empty());
        assert_eq!(world.nodes[node].calls.view().queued, 1);

        let attempts = |world: &World| -> u64 {
            world.nodes[0].calls.view().procedures[0].instances.iter().map(|one| one.started).sum()
        };
        let before = attempts(&world);
        for call in 2..102 {
            world.ask(caller, within(call, 100));
            assert_eq!(world.next(caller).await.reply().status, Status::Overloaded);
        }
        assert!(attempts(&world) - before < 300, "the search must not multiply the overload");
    });
}

#[test]
fn an_urgent_call_overtakes_a_batch_but_not_its_own_key() {
    both(async |mut world, node| {
        let (worker, mut running) = busy_worker(&mut world, node, 20).await;
        let caller = world.client(0);
        for (call, key) in (0..).zip([b"a", b"a", b"a", b"b", b"a"]) {
            world.ask(caller, Request { strategy: Strategy::Sticky, key, body: key, ..within(call, 300) });
        }
        let urgent = Request { strategy: Strategy::Sticky, key: b"b", body: b"!", priority: 255, ..within(9, 70) };
        world.ask(caller, urgent);
        assert!(world.got(caller).await.is_empty());

        for expected in b"b!aaaa" {
            world.answer(worker, running, Status::Ok, b"");
            let next = world.next(worker).await;
            assert_eq!((next.request().body, next.request().answers), (&[*expected][..], 0));
            running = next.request().call;
        }
    });
}

#[tokio::test]
async fn a_draining_node_hands_over_the_calls_that_can_move() {
    for callers_node in [0, 1] {
        let mut world = World::new(2, &CallsConfig::default());
        let (leaving, running) = busy_worker(&mut world, 1, 1).await;
        let caller = world.client(callers_node);
        for call in 0..3 {
            world.ask(caller, Request { strategy: Strategy::Sticky, body: &[call as u8], ..within(call, 300) });
        }
        ask_instance(&mut world, caller, 3, leaving);
        world.calm().await;

        let staying = world.provider(0, NAME, Procedure::default());
        world.nodes[1].calls.drain();
        let moved: Vec<_> = world.got(staying).await.iter().map(|frame| frame.request().body[0]).collect();
        assert_eq!(moved, [0, 1, 2]);

        world.answer(leaving, running, Status::Ok, b"");
        assert_eq!(world.next(leaving).await.request().body, b"", "the call that names this provider stays");
    }
}

#[tokio::test]
async fn after_the_hand_over_a_node_passes_new_calls_to_other_nodes() {
    let mut world = World::new(2, &CallsConfig::default());
    let (leaving, running) = busy_worker(&mut world, 1, 1).await;
    let caller = world.client(1);
    world.ask(caller, Request { strategy: Strategy::Sticky, body: b"queued", ..within(1, 300) });

    let staying = world.provider(0, NAME, Procedure::default());
    world.nodes[1].calls.hand_over();
    assert_eq!(world.next(staying).await.request().body, b"queued");

    world.answer(leaving, running, Status::Ok, b"");
    world.call(caller, 2, NAME, b"new");
    assert_eq!(world.next(staying).await.request().body, b"new");
    assert!(world.got(leaving).await.is_empty());
}

#[test]
fn a_draining_node_starts_the_calls_that_nobody_else_can_take() {
    both(async |mut world, node| {
        let (worker, running) = busy_worker(&mut world, node, 1).await;
        let caller = world.client(0);
        world.call(caller, 1, NAME, b"last");
        world.calm().await;

        world.nodes[node].calls.drain();
        world.calm().await;
        world.answer(worker, running, Status::Ok, b"");
        assert_eq!(world.next(worker).await.request().body, b"last");
    });
}

#[tokio::test]
async fn each_call_counts_in_the_load_of_one_node() {
    let mut world = World::new(2, &CallsConfig::default());
    let caller = world.client(0);
    for name in (0..300).map(|number| format!("typo{number}")).chain([NAME.to_owned()]) {
        world.call(caller, 1, &name, b"");
        assert_eq!(world.next(caller).await.reply().status, Status::NoProvider);
    }
    assert_eq!(world.nodes[0].calls.load().len(), 256);

    world.provider(1, NAME, one_slot());
    assert_eq!(world.nodes[1].calls.load()[NAME].free, 1);

    (0..3).for_each(|call| world.ask(caller, within(call, 300)));
    world.calm().await;
    assert_eq!(world.nodes[0].calls.load()[NAME], ProcedureLoad { no_provider: 1, ..ProcedureLoad::default() });
    assert_eq!(world.nodes[1].calls.load()[NAME], ProcedureLoad { running: 1, waiting: 2, ..ProcedureLoad::default() });
}

#[test]
fn only_timeouts_of_different_keys_open_a_breaker() {
    let now = Instant::now();
    let mut balancer = Balancer::new(BalanceConfig::default(), 1);
    balancer.set(&[Candidate::new(InstanceId { node: peer(1), id: 1 })], now);
    let mut time_out = |key| {
        let pick = balancer.choose(Choice::default(), &[], now).expect("there is one");
        balancer.started(&pick, now);
        balancer.key_timed_out(&pick, key, now);
        balancer.snapshot(now)[0].breaker
    };

    assert!((0..10).all(|_| time_out(7) == BreakerState::Closed));
    assert!(matches!(time_out(8), BreakerState::Open { .. }));
}
