//! A node returns from a pause, or from an absence that is longer than deletions are remembered.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use sinew_client::{Client, Response};

use crate::kernel;
use crate::network::HostId;
use crate::plan::Plan;
use crate::program::Task;
use crate::realm::Realm;
use crate::runner::scripted;

const STOP: &str = "robot.stop";
const DEADLINE: Duration = Duration::from_secs(10);
const HOUR_MS: i64 = 3_600_000;

/// The tasks that have passed their checks. Each story has a process of its own.
static DONE: AtomicUsize = AtomicUsize::new(0);

fn task(work: impl Future<Output = anyhow::Result<()>> + Send + 'static) -> BoxFuture<'static, ()> {
    let counted = async {
        work.await.expect("the task succeeds");
        DONE.fetch_add(1, Relaxed);
    };
    counted.boxed()
}

/// Runs a task to its end. A frozen host thaws with the task as its first work.
fn complete(realm: &mut Realm, host: HostId, task: Task) {
    let before = DONE.load(Relaxed);
    realm.run_on(host, task);
    realm.freeze(host, false);

    for _ in 0..300 {
        realm.run_for(Duration::from_millis(100));
        if DONE.load(Relaxed) > before {
            return;
        }
    }
    panic!("the task on host {host} has not passed");
}

fn idle(hosts: usize) -> Realm {
    let mut realm = Realm::new(Plan { is_idle: true, is_secured: false, ..Plan::local(hosts) });
    realm.start_all(0..hosts);
    realm.wait(10);
    realm
}

/// Each provider needs a client of its own.
fn provide(client: Client) -> BoxFuture<'static, ()> {
    task(async move {
        let server = client.connection().expect("is connected").server.to_string();
        let own = Client::builder().ignore_environment().server(server).realm(crate::operator::REALM).connect().await?;
        let serving = own.serve(STOP).handler(|_| async { Ok(Response::new("")) }).await?;
        tokio::spawn(async move { (serving.ended().await, own) });
        Ok(())
    })
}

async fn find_all(client: &Client, providers: usize) -> anyhow::Result<()> {
    let call = async {
        let mut answers = client.calling(STOP).deadline(DEADLINE).gather("").await?;
        let mut count = 0;
        while let Some(answer) = answers.next().await {
            answer?.result?;
            count += 1;
        }
        anyhow::Ok(count)
    };

    let (report, answers) = tokio::join!(client.lookup_report(STOP, DEADLINE), call);
    let report = report?;
    assert_eq!((report.providers.len(), report.complete, answers?), (providers, true, providers));
    Ok(())
}

async fn set(client: &Client, topic: &str, value: &'static str) -> anyhow::Result<()> {
    client.message(topic).payload(value).retain().publish().await?;
    Ok(client.flush().await?)
}

/// The topics of a view once it is complete.
async fn topics(client: &Client) -> anyhow::Result<Vec<String>> {
    let view = client.retained("plant.>").await?;
    view.wait_complete().await?;
    Ok(view.entries().iter().map(|value| value.topic().to_owned()).collect())
}

fn pause(hosts: usize, seconds: u64) {
    let mut realm = idle(hosts);
    (0..2).for_each(|host| complete(&mut realm, host, provide));
    realm.wait(5);
    complete(&mut realm, 0, |client| {
        task(async move {
            assert!(topics(&client).await?.is_empty());
            find_all(&client, 2).await
        })
    });

    realm.freeze(0, true);
    realm.wait(seconds);
    (1..3).for_each(|host| complete(&mut realm, host, provide));
    complete(&mut realm, 1, |client| task(async move { set(&client, "plant.limit", "20").await }));
    realm.wait(2);

    complete(&mut realm, 0, |client| {
        task(async move {
            let (found, topics) = tokio::join!(find_all(&client, 4), topics(&client));
            assert_eq!(topics?, ["plant.limit"]);
            found
        })
    });
}

#[test]
fn a_node_that_thaws_finds_the_providers_and_values_that_have_come_meanwhile() {
    scripted(|| pause(3, 10));
}

#[test]
#[ignore = "slow"]
fn a_node_of_a_large_realm_that_thaws_finds_the_providers_and_values_that_have_come_meanwhile() {
    scripted(|| pause(24, 10));
}

fn set_clock(host: HostId, error_ms: i64) {
    kernel::with(|kernel| kernel.hosts[host].wall_clock_error_ms = error_ms);
}

/// Deletes the alarms, and then so many other values that those deletions are forgotten after a day.
fn clear_alarms(client: Client) -> BoxFuture<'static, ()> {
    task(async move {
        set(&client, "plant.alarm.0", "").await?;
        set(&client, "plant.alarm.1", "").await?;
        for number in 0..10_001 {
            client.message(format!("plant.order.{number}")).payload("").retain().publish().await?;
        }
        Ok(client.flush().await?)
    })
}

#[test]
fn a_node_that_was_off_for_days_brings_back_no_deleted_value_and_keeps_its_own() {
    scripted(|| {
        let mut realm = idle(2);
        complete(&mut realm, 1, |client| task(async move { set(&client, "plant.alarm.1", "fire").await }));
        complete(&mut realm, 1, |client| task(async move { set(&client, "plant.limit", "20").await }));
        realm.wait(25);
        complete(&mut realm, 0, |client| task(async move { set(&client, "plant.alarm.0", "fire").await }));
        realm.wait(1);

        // The last value of the second host reaches nobody.
        realm.partition(&[1]);
        complete(&mut realm, 1, |client| task(async move { set(&client, "plant.unsent", "1").await }));
        realm.kill(1);
        realm.wait(10);
        complete(&mut realm, 0, clear_alarms);

        realm.drain(0);
        realm.wait(15);
        set_clock(0, 60 * HOUR_MS);
        realm.start(0);
        realm.wait(25);

        realm.heal();
        set_clock(1, 60 * HOUR_MS);
        realm.start(1);
        realm.wait(15);

        for host in 0..2 {
            complete(&mut realm, host, |client| {
                task(async move {
                    assert_eq!(topics(&client).await?, ["plant.limit", "plant.unsent"]);
                    Ok(())
                })
            });
        }
    });
}
