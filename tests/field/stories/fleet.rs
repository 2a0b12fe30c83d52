//! What one robot's trouble costs it and the others, in a fleet whose dispatcher alone views and calls.

use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use sinew_client::{Client, Response, Service};
use tokio::time::sleep;

use super::thin::costs;
use crate::kernel::{self, clock::now};
use crate::log::note;
use crate::network::{HostId, Link, NatKind};
use crate::plan::Plan;
use crate::realm::Realm;
use crate::runner::scripted;
use crate::truth::{Phase, truth};

const NODES: usize = 30;

/// The robot that the dispatcher calls. It changes nothing.
const FAR: HostId = NODES - 1;

/// Together the other robots change their state four times a second.
const UPDATE_INTERVAL: Duration = Duration::from_secs(7);

/// When each of the dispatcher's calls has ended, and whether it has succeeded.
static CALLS: Mutex<Vec<(Duration, bool)>> = Mutex::new(Vec::new());

fn dispatch(client: Client) -> BoxFuture<'static, ()> {
    let work = async move {
        let _view = client.presence("online.").await.expect("is allowed");
        loop {
            let result = client.calling("robots.far").deadline(Duration::from_secs(5)).send("").await;
            CALLS.lock().push((now(), result.is_ok()));
            sleep(Duration::from_secs(1)).await;
        }
    };
    work.boxed()
}

fn serve(client: Client) -> BoxFuture<'static, ()> {
    let work = async move {
        let answer = |_| async { Ok(Response::new("here")) };
        let _provider = client.serve("robots.far").handler(answer).await.expect("is allowed");
        std::future::pending().await
    };
    work.boxed()
}

fn update(client: Client) -> BoxFuture<'static, ()> {
    let work = async move {
        let host = kernel::with(|kernel| kernel.current_host()).expect("runs on a host");
        let announcement = client.announce(Service::new(format!("online.{host}"))).await.expect("is allowed");
        for number in 0.. {
            sleep(UPDATE_INTERVAL).await;
            announcement.update([("task", format!("pallet {number}"))]).await.expect("is allowed");
        }
    };
    work.boxed()
}

/// With a view of retained values, a robot needs a link to each of its neighbours.
fn report(client: Client) -> BoxFuture<'static, ()> {
    let work = async move {
        let host = kernel::with(|kernel| kernel.current_host()).expect("runs on a host");
        let _settings = client.retained("config.>").await.expect("is allowed");
        loop {
            client.publish(format!("telemetry.{host}"), vec![0; 150]).await.expect("is allowed");
            sleep(Duration::from_secs(1)).await;
        }
    };
    work.boxed()
}

fn supervise(client: Client) -> BoxFuture<'static, ()> {
    let work = async move {
        client.message("config.speed").payload("2").retain().publish().await.expect("is allowed");
        let telemetry = client.subscribe("telemetry.>").await.expect("is allowed");
        telemetry.count().await;
    };
    work.boxed()
}

/// The robots of one network find each other by multicast DNS.
fn depot(nodes: usize) -> Plan {
    Plan { bootstrap: Vec::new(), ..Plan::local(nodes) }
}

/// The last host is the far robot. Such a story cannot end with `Realm::finish`.
fn fleet(plan: Plan) -> Realm {
    let far = plan.hosts.len() - 1;
    let mut realm = Realm::new(Plan { is_idle: true, ..plan });
    truth().phase = Phase::Ending;

    for host in 0..=far {
        realm.start_all([host]);
        realm.run_on(host, if host == far { serve } else { update });
    }
    realm.run_on(0, dispatch);
    realm.wait(60);
    realm
}

fn thin_fleet(mut plan: Plan, kilobits_per_second: u64) -> Realm {
    plan.hosts[FAR].link = Link::radio(kilobits_per_second);
    fleet(plan)
}

/// The outcomes of the calls that have ended since then.
fn calls_since(time: Duration) -> Vec<(Duration, bool)> {
    CALLS.lock().iter().copied().filter(|(ended, _)| *ended >= time).collect()
}

/// Runs for a minute, at whose end calls must work. Returns for how long they have failed, and each host's bytes.
fn recovery(realm: &mut Realm) -> (Duration, Vec<u64>) {
    let begun = now();
    let bytes = costs(realm, |realm| realm.wait(60));

    let calls = calls_since(begun);
    let working = calls.rsplit(|(_, is_answered)| !is_answered).next().and_then(<[_]>::first);
    (working.expect("calls work after a minute").0 - begun, bytes)
}

/// What the median bystander has needed beyond its usual bytes.
fn extra(bytes: &[u64], usual: &[u64]) -> u64 {
    let mut extra: Vec<_> = (1..FAR).map(|host| bytes[host].saturating_sub(usual[host])).collect();
    extra.sort_unstable();
    extra[extra.len() / 2]
}

fn sent(host: HostId) -> u64 {
    kernel::with(|kernel| kernel.network.ports[host].bytes().0)
}

#[test]
#[ignore = "slow"]
fn a_robot_returns_and_reboots_at_little_cost_to_the_others() {
    scripted(|| {
        let mut realm = thin_fleet(depot(NODES), 128);
        let usual = costs(&mut realm, |realm| realm.wait(60));
        let updates = (NODES as u64 - 1) * 60 / UPDATE_INTERVAL.as_secs();
        let per_update = usual[FAR] / updates;

        realm.set_in_range(FAR, false);
        realm.wait(30);
        realm.set_in_range(FAR, true);
        let before = sent(FAR);
        let (outage, bytes) = recovery(&mut realm);
        let offered = sent(FAR) - before;
        let of_return = extra(&bytes, &usual);

        realm.cut_power(FAR);
        realm.wait(30);
        realm.start(FAR);
        realm.run_on(FAR, serve);
        let (start, bytes) = recovery(&mut realm);
        let of_reboot = extra(&bytes, &usual);

        note(format_args!("figures: the robot has {per_update} bytes for each update of the others"));
        note(format_args!(
            "figures: a return takes {outage:?} and {offered} bytes, and {of_return} of each other node"
        ));
        note(format_args!("figures: a reboot takes {start:?}, and {of_reboot} bytes of each other node"));

        // The figures vary with the timing of each build. `benches/mesh/own-traffic` has the aims.
        assert!(per_update <= 1_000, "{per_update} bytes for each update");
        assert!(outage <= Duration::from_secs(30) && offered <= 600_000, "{outage:?} and {offered} bytes");
        assert!(of_return <= 30_000 && of_reboot <= 60_000, "{of_return} and {of_reboot} bytes");
    });
}

#[test]
#[ignore = "slow"]
fn a_link_that_has_degraded_carries_every_call_while_others_return() {
    scripted(|| degrade_while_others_return(21, 4));
}

/// Here every node has a connection and a link to every other.
#[test]
#[ignore = "slow"]
fn a_link_that_has_degraded_in_a_small_realm_carries_every_call_while_others_return() {
    scripted(|| degrade_while_others_return(8, 2));
}

fn degrade_while_others_return(nodes: usize, absent: usize) {
    let far = nodes - 1;
    let mut realm = fleet(depot(nodes));
    (1..=far).for_each(|host| realm.run_on(host, report));
    realm.run_on(0, supervise);
    realm.wait(20);

    realm.set_link(far, Link::radio(128));
    let (begun, before) = (now(), sent(far));
    for is_in_range in [false, true] {
        (1..=absent).for_each(|host| realm.set_in_range(host, is_in_range));
        realm.wait(20);
    }
    realm.wait(40);
    let offered = sent(far) - before;
    realm.set_link(far, Link::CABLE);
    realm.wait(10);

    let calls = calls_since(begun);
    let failed = calls.iter().filter(|(_, is_answered)| !is_answered).count();
    note(format_args!("figures: the robot offers {offered} bytes, and fails {failed} of {} calls", calls.len()));
    assert!(calls.len() >= 60 && calls.iter().all(|(_, is_answered)| *is_answered), "{calls:?}");
}

#[test]
#[ignore = "slow"]
fn a_robot_with_64_kilobits_joins_and_answers() {
    scripted(|| expect_answers(&mut thin_fleet(Plan::local(NODES), 64), 60));
}

/// The answers of multicast DNS fill its link before its first handshake.
#[test]
#[ignore = "slow"]
fn a_robot_reboots_with_64_kilobits_and_answers() {
    scripted(|| {
        let mut realm = fleet(depot(NODES));
        realm.cut_power(FAR);
        realm.set_link(FAR, Link::radio(64));
        realm.wait(20);
        realm.start(FAR);
        realm.run_on(FAR, serve);
        let (start, _) = recovery(&mut realm);
        note(format_args!("figures: a reboot takes {start:?}"));
        expect_answers(&mut realm, 30);
    });
}

/// Nine calls in ten must be answered.
fn expect_answers(realm: &mut Realm, seconds: u64) {
    let begun = now();
    realm.wait(seconds);

    let calls = calls_since(begun);
    let answered = calls.iter().filter(|(_, is_answered)| *is_answered).count();
    assert!(10 * answered >= 9 * calls.len(), "{answered} of {} calls", calls.len());
}

#[test]
#[ignore = "slow"]
fn a_robot_on_a_thin_link_answers_at_its_new_address() {
    scripted(|| {
        let mut plan = Plan::behind(&[NatKind::HomeRouter, NatKind::HomeRouter, NatKind::Symmetric]);
        plan.hosts[3].link = Link::radio(128);

        let mut realm = fleet(plan);
        realm.renumber(3);
        let (outage, _) = recovery(&mut realm);
        note(format_args!("figures: calls work {outage:?} after a new address"));
    });
}
