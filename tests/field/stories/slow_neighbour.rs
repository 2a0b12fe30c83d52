//! A robot on a thin link has fallen behind on the retained values, and a robot on a fast link joins.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use futures::FutureExt;
use futures::future::BoxFuture;
use rand::RngExt;
use sinew_client::Client;

use crate::kernel;
use crate::log::note;
use crate::network::{HostId, Link};
use crate::plan::Plan;
use crate::realm::Realm;
use crate::runner::scripted;

const DISPATCHER: HostId = 0;
const SLOW: HostId = 1;
const FAST: HostId = 2;

const VALUES: usize = 2_000;

/// Each story has a process of its own.
static IS_COMPLETE: AtomicBool = AtomicBool::new(false);

/// Each value begins with its version.
fn set_all(client: Client, version: u8) -> BoxFuture<'static, ()> {
    let setting = async move {
        for number in 0..VALUES {
            // Random, so that compression does not shrink it.
            let mut payload = vec![version; 1_000];
            rand::rng().fill(&mut payload[1..]);
            client.message(format!("config.k{number}")).payload(payload).retain().publish().await.expect("publishes");
        }
        client.flush().await.expect("flushes");
    };
    setting.boxed()
}

fn await_all(client: Client, version: u8) -> BoxFuture<'static, ()> {
    let waiting = async move {
        let mut view = client.retained("config.>").await.expect("opens");
        while !view.is_complete() {
            view.next().await.expect("the view goes on");
        }

        let current = view.entries().iter().filter(|value| value.payload()[0] == version).count();
        assert_eq!(current, VALUES, "the complete view lacks values");
        IS_COMPLETE.store(true, Relaxed);

        while view.next().await.is_some() {}
    };
    waiting.boxed()
}

fn complete_within(realm: &mut Realm, limit: u64) {
    for seconds in 1..=limit {
        realm.wait(1);
        if IS_COMPLETE.swap(false, Relaxed) {
            return note(format_args!("the view is complete after {seconds} s"));
        }
    }
    panic!("the view is not complete after {limit} s");
}

fn sent_by(host: HostId) -> u64 {
    kernel::with(|kernel| kernel.network.ports[host].bytes()).0
}

#[test]
#[ignore = "slow"]
fn a_fast_robot_does_not_wait_for_the_outdated_values_of_a_slow_one() {
    scripted(|| {
        let mut realm = Realm::new(Plan { is_idle: true, ..Plan::local(3) });
        realm.start_all([DISPATCHER, SLOW]);
        realm.wait(10);
        realm.run_on(DISPATCHER, |client| set_all(client, 1));
        realm.wait(5);
        realm.run_on(SLOW, |client| await_all(client, 1));
        complete_within(&mut realm, 10);

        // The new values fill this link for more than two minutes.
        realm.set_link(SLOW, Link::radio(128));
        realm.run_on(DISPATCHER, |client| set_all(client, 2));
        realm.wait(3);

        let before = sent_by(SLOW);
        realm.start(FAST);
        realm.run_on(FAST, |client| await_all(client, 2));
        complete_within(&mut realm, 20);

        let sent = sent_by(SLOW) - before;
        note(format_args!("the slow robot has sent {sent} bytes"));
        assert!(sent < 200_000, "the slow robot has sent {sent} bytes");

        // The slow robot catches up too.
        realm.wait(330);
        realm.run_on(SLOW, |client| await_all(client, 2));
        complete_within(&mut realm, 20);
    });
}
