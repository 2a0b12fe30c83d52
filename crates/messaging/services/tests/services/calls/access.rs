//! Permissions of callers and providers, and changes to them while calls are open.

use sinew_access::SharedAccess;
use sinew_services::calls::CallsConfig;
use sinew_wire::call::{CallFrame, Flags, Request, Status, Strategy};
use sinew_wire::{Procedure, Refusal};

use super::extras::{cached, echo};
use super::support::{Frame, World, both, idempotent, request};
use crate::permits::{access, permit};

fn restrict(world: &World, client: usize, rules: &str) {
    let client = &world.clients[client];
    client.permit.replace(permit(rules).0.permissions());
    world.nodes[client.node].calls.recheck();
}

#[track_caller]
fn assert_denied(frame: &Frame, reason: &str) {
    assert!(
        matches!(frame.reply().refusal(), Ok(Refusal::Denied(text)) if text.contains(reason)),
        "{:?}",
        frame.reply()
    );
}

#[test]
fn a_denied_call_reaches_neither_a_provider_nor_the_cache() {
    both(async |mut world, there| {
        let (provider, caller) = (world.provider(there, "a", cached(60_000)), world.client(0));
        world.call(caller, 1, "a", b"");
        assert_eq!(echo(&mut world, provider).await, 1);
        assert_eq!(world.next(caller).await.reply().status, Status::Ok);
        restrict(&world, caller, "call = ['b']");
        let plain = request(2, "a");
        for request in [plain, Request { strategy: Strategy::All, ..plain }, Request { flags: Flags::MORE, ..plain }] {
            world.ask(caller, request);
            assert_denied(&world.next(caller).await, "line 3");
        }
        assert_eq!(world.got(provider).await, []);
        world.assert_clean();
    });
}

#[test]
fn a_result_is_cached_for_its_login_only() {
    both(async |mut world, there| {
        let provider = world.provider(there, "a.hall", cached(60_000));
        let (hall, other) = (world.client(0), world.client(0));
        restrict(&world, hall, "call = ['a.{name}']");

        for (number, (caller, executions)) in (1..).zip([(other, 1), (hall, 1), (hall, 0), (other, 0)]) {
            world.call(caller, number, "a.hall", b"");
            assert_eq!(echo(&mut world, provider).await, executions, "call {number}");
            world.next(caller).await;
        }
    });
}

#[test]
fn open_calls_end_when_the_caller_loses_its_permission() {
    both(async |mut world, there| {
        let provider = world.provider(there, "a", Procedure::default());
        for strategy in [Strategy::Balanced, Strategy::All] {
            let caller = world.client(0);
            let call = world.asked(caller, Request { strategy, ..request(1, "a") }, provider).await;
            restrict(&world, caller, "call = ['a']");
            assert_eq!(world.got(caller).await, []);
            restrict(&world, caller, "call = ['b']");
            assert_eq!(world.next(caller).await.reply().status, Status::Unknown);
            assert_eq!(world.next(provider).await.frame(), CallFrame::Cancel { call });
        }
        world.assert_clean();
    });
}

#[test]
fn a_call_that_waits_for_a_denied_identical_one_is_executed() {
    both(async |mut world, there| {
        let (provider, denied, allowed) =
            (world.provider(there, "a", cached(60_000)), world.client(0), world.client(0));
        world.asked(denied, request(1, "a"), provider).await;
        world.ask(allowed, request(1, "a"));
        restrict(&world, denied, "call = ['b']");
        assert_eq!(echo(&mut world, provider).await, 1);
        assert_eq!(world.next(allowed).await.reply().status, Status::Ok);
        world.assert_clean();
    });
}

#[test]
fn the_reply_of_a_denied_provider_is_ignored_and_the_call_retried() {
    both(async |mut world, there| {
        let (denied, caller) = (world.provider(there, "a", idempotent()), world.client(0));
        let call = world.asked(caller, Request { body: b"right", ..request(1, "a") }, denied).await;
        let other = world.provider(there, "a", idempotent());
        world.nodes[there].calls.withdraw(world.clients[denied].session, 1).expect("is held");
        restrict(&world, denied, "serve = ['b']");
        world.answer(denied, call, Status::Ok, b"wrong");
        assert_eq!(echo(&mut world, other).await, 1);
        assert_eq!(world.next(caller).await.reply().body, b"right");
        world.assert_clean();
    });
}

#[tokio::test]
async fn a_revoked_caller_is_refused_although_its_node_has_an_older_list() {
    let mut world = World::new(2, &CallsConfig::default());
    let (provider, caller) = (world.provider(1, "a", Procedure::default()), world.client(0));
    let call = world.asked(caller, request(1, "a"), provider).await;
    let line =
        format!("revoked.{} = {{ was = 'clients.x', at = 2026-12-18T17:40:11Z }}", world.clients[caller].owner.peer);
    world.nodes[1].calls.access_changed(&SharedAccess::new(access(&line)));
    assert_eq!(world.next(caller).await.reply().status, Status::Unknown);
    world.ask(caller, request(2, "a"));
    assert_denied(&world.next(caller).await, "revoked");
    assert_eq!(world.next(provider).await.frame(), CallFrame::Cancel { call });
    world.assert_clean();
}
