//! A report counts the SDK subscribers of a node that has restarted or drained, until they are back.

use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use sinew_client::{Client, Event};
use tokio::time::sleep;

use crate::kernel;
use crate::network::HostId;
use crate::operator::REALM;
use crate::plan::Plan;
use crate::realm::Realm;
use crate::runner::scripted;

const PUBLISHER: HostId = 0;
const SERVER: HostId = 1;
/// It has a client of the node on [`SERVER`].
const MACHINE: HostId = 2;

/// Each story has a process of its own.
static STOPS: Mutex<Stops> = Mutex::new(Stops { complete: Vec::new(), received: Vec::new(), must_close: false });

struct Stops {
    /// For each message, whether its report is complete.
    complete: Vec<bool>,
    received: Vec<usize>,
    must_close: bool,
}

fn publish(client: Client) -> BoxFuture<'static, ()> {
    async move {
        for number in 0_usize.. {
            let report = client.message("stop").payload(number.to_string()).acked(Duration::from_millis(300)).await;
            STOPS.lock().complete.push(report.is_ok_and(|report| report.is_complete()));
            sleep(Duration::from_millis(100)).await;
        }
    }
    .boxed()
}

fn subscribe(_: Client) -> BoxFuture<'static, ()> {
    async {
        let address = kernel::with(|kernel| kernel.network.ports[SERVER].address);
        let builder = Client::builder().ignore_environment().server(format!("quic://{address}:4400")).realm(REALM);
        let client = builder.connect().await.unwrap();
        let mut stops = client.subscribe("stop").await.unwrap();

        while !STOPS.lock().must_close {
            if let Some(Event::Message(message)) = stops.next().await {
                STOPS.lock().received.push(str::from_utf8(message.payload()).unwrap().parse().unwrap());
            }
        }
        client.close().await.unwrap();
    }
    .boxed()
}

fn start() -> Realm {
    let mut plan = Plan { is_secured: false, is_idle: true, ..Plan::local(3) };
    plan.hosts[SERVER].is_daemon = true;

    let mut realm = Realm::running(plan);
    realm.run_on(MACHINE, subscribe);
    realm.wait(2);
    realm.run_on(PUBLISHER, publish);
    realm.wait(2);
    assert!(is_last_complete());
    realm
}

fn is_last_complete() -> bool {
    STOPS.lock().complete.last() == Some(&true)
}

/// The messages that the machine lacks, although their report is complete.
fn missed() -> Vec<usize> {
    let stops = STOPS.lock();
    (0..stops.complete.len()).filter(|number| stops.complete[*number] && !stops.received.contains(number)).collect()
}

#[test]
fn a_subscriber_counts_from_the_crash_of_its_node_until_it_is_back() {
    scripted(|| {
        let mut realm = start();
        realm.freeze(MACHINE, true);
        realm.kill(SERVER);
        realm.start(SERVER);
        realm.wait(8);

        realm.freeze(MACHINE, false);
        realm.wait(15);
        assert_eq!((missed(), is_last_complete()), (Vec::new(), true));
    });
}

#[test]
fn a_subscriber_counts_for_30_s_after_a_drain() {
    scripted(|| {
        let mut realm = start();
        realm.drain(SERVER);
        realm.wait(28);
        assert_eq!(missed(), [0_usize; 0]);

        realm.wait(8);
        assert!(is_last_complete());
    });
}

#[test]
fn a_subscriber_that_has_closed_does_not_count() {
    scripted(|| {
        let mut realm = start();
        STOPS.lock().must_close = true;
        realm.wait(1);

        let before = STOPS.lock().complete.len();
        realm.drain(SERVER);
        realm.wait(10);
        assert!(STOPS.lock().complete[before..].iter().all(|is_complete| *is_complete));
    });
}
