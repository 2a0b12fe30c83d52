//! Four calls run for a long time without a sign, while their link moves or their provider's node fails.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use sinew_client::{CallError, Client, Executed, Request, Response};
use sinew_peers::Path;
use tokio::time::sleep;

use crate::network::{HostId, NatKind};
use crate::plan::Plan;
use crate::realm::Realm;
use crate::runner::scripted;
use crate::truth::truth;

const CALLER: HostId = 1;
const PROVIDER: HostId = 2;

const CALLS: usize = 4;

/// The deadline leaves no time for two calls in a row.
const WORK: u8 = 45;
const DEADLINE: Duration = Duration::from_secs(80);

/// Each story has a process of its own.
static STARTED: AtomicUsize = AtomicUsize::new(0);
static OUTCOMES: Mutex<Vec<Result<(), Executed>>> = Mutex::new(Vec::new());

/// The argument is the time of the work, in seconds.
fn serve(client: Client) -> BoxFuture<'static, ()> {
    let render = |request: Request| async move {
        STARTED.fetch_add(1, Relaxed);
        sleep(Duration::from_secs(request.body[0].into())).await;
        Ok(Response::new(""))
    };

    let serving = async move {
        let serving = client.serve("render").handler(render).await.expect("serves");
        serving.ended().await;
    };
    serving.boxed()
}

async fn call(client: Client, seconds: u8) {
    let result = client.calling("render").deadline(DEADLINE).patient().send(vec![seconds]).await;
    OUTCOMES.lock().push(result.as_ref().map(drop).map_err(CallError::executed));
}

fn path() -> Option<Path> {
    let truth = truth();
    let (_, run) = truth.members().find(|(_, run)| run.host == CALLER)?;
    run.paths.get(&PROVIDER).copied()
}

/// Starts the programs, and makes one short call, which opens the link.
fn linked(mut realm: Realm, expected: Path) -> Realm {
    realm.start_all(0..3);
    realm.run_on(PROVIDER, serve);
    realm.wait(20);

    realm.run_on(CALLER, |client| call(client, 0).boxed());
    realm.wait(20);
    assert_eq!((std::mem::take(&mut *OUTCOMES.lock()), STARTED.swap(0, Relaxed)), (vec![Ok(())], 1));
    assert_eq!(path(), Some(expected));
    realm
}

fn in_one_network() -> Realm {
    Realm::new(Plan { is_idle: true, ..Plan::local(3) })
}

/// Only the first host connects the other two.
fn with_a_firewall() -> Realm {
    let mut realm = in_one_network();
    realm.cut(&[CALLER], &[PROVIDER]);
    linked(realm, Path::Relayed)
}

fn begin_calls(realm: &mut Realm) {
    (0..CALLS).for_each(|_| realm.run_on(CALLER, |client| call(client, WORK).boxed()));
    realm.wait(3);
}

#[track_caller]
fn expect_after(realm: &mut Realm, seconds: u64, outcome: Result<(), Executed>) {
    realm.wait(seconds);
    let outcomes = std::mem::take(&mut *OUTCOMES.lock());
    assert_eq!((outcomes, STARTED.swap(0, Relaxed)), (vec![outcome; CALLS], CALLS));
}

#[test]
fn long_calls_go_on_when_their_link_moves_to_a_direct_path() {
    scripted(|| {
        let mut realm = with_a_firewall();
        begin_calls(&mut realm);

        realm.heal();
        realm.wait(40);
        assert_eq!(path(), Some(Path::Quic));
        expect_after(&mut realm, 5, Ok(()));
    });
}

/// The calls cannot be sent at first, which opens the provider's circuit breaker. One of them then becomes its probe.
#[test]
fn long_calls_that_have_waited_for_a_path_all_start_when_there_is_one() {
    scripted(|| {
        let mut realm = linked(in_one_network(), Path::Quic);
        realm.cut(&[CALLER], &[PROVIDER]);
        begin_calls(&mut realm);

        realm.wait(12);
        realm.heal();
        expect_after(&mut realm, 60, Ok(()));
    });
}

/// A process that runs out of memory often stalls before it is killed, so its link has ended by then.
#[test]
fn calls_end_soon_after_their_provider_is_killed() {
    scripted(|| {
        let mut realm = linked(in_one_network(), Path::Quic);
        begin_calls(&mut realm);

        realm.freeze(PROVIDER, true);
        realm.wait(3);
        realm.kill(PROVIDER);
        expect_after(&mut realm, 7, Err(Executed::Maybe));
    });
}

fn outlast_a_freeze_and_a_partition(mut realm: Realm) {
    begin_calls(&mut realm);
    realm.freeze(PROVIDER, true);
    realm.wait(20);
    realm.freeze(PROVIDER, false);
    expect_after(&mut realm, 50, Ok(()));

    begin_calls(&mut realm);
    realm.partition(&[PROVIDER]);
    realm.wait(20);
    realm.heal();
    expect_after(&mut realm, 50, Ok(()));
}

#[test]
fn calls_wait_for_a_silent_node() {
    scripted(|| outlast_a_freeze_and_a_partition(linked(in_one_network(), Path::Quic)));
}

#[test]
fn calls_wait_for_a_silent_node_behind_a_relay() {
    scripted(|| {
        let plan = Plan { is_idle: true, ..Plan::behind(&[NatKind::Symmetric; 2]) };
        outlast_a_freeze_and_a_partition(linked(Realm::new(plan), Path::Relayed));
    });
}
