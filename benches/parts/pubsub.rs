//! What a run costs inside the node, without a link: route, queue, outgoing queue. And what it would cost more if a shard were
//! a task with a mailbox instead of a lock (decision 2).

mod access_list;
mod pair;

use std::hint::black_box;
use std::time::{Duration, Instant};

use criterion::{BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use sinew_access::Permit;
use sinew_connection::WriteBatch;
use sinew_topic::Topic;
use tokio::runtime::Runtime;
use tokio::sync::{mpsc, oneshot};

use self::pair::{Pair, restricted};

fn pass(c: &mut Criterion) {
    let runtime = Runtime::new().expect("a runtime");
    let _guard = runtime.enter();
    let topic = Topic::parse("a").expect("a valid topic");
    let mut group = c.benchmark_group("pubsub/pass");
    for messages in [1, 16, 480] {
        let mut pair = Pair::new("a", messages, Permit::unrestricted());
        let mut batch = WriteBatch::default();
        let now = Instant::now();
        group.throughput(Throughput::Elements(messages.into()));
        group.bench_function(BenchmarkId::from_parameter(messages), |b| b.iter(|| pair.pass(&topic, &mut batch, now)));
        let mut pair = Pair::new("a", messages, restricted().expect("the list admits the client"));
        group.bench_function(BenchmarkId::new("access-list", messages), |b| {
            b.iter(|| pair.pass(&topic, &mut batch, now))
        });
    }
}

/// A call into a locked table against a message to the task that owns it, with and without waiting for the answer.
fn shard(c: &mut Criterion) {
    let runtime = Runtime::new().expect("a runtime");
    let mut group = c.benchmark_group("pubsub/shard");
    let locked = parking_lot::Mutex::new(0_u64);
    group.bench_function("lock", |b| {
        b.iter(|| {
            *locked.lock() += 1;
        });
    });
    let (sender, mut mailbox) = mpsc::channel::<oneshot::Sender<u64>>(1024);
    runtime.spawn(async move {
        let mut count = 0;
        while let Some(answer) = mailbox.recv().await {
            count += 1;
            // A caller that went away wants no answer.
            let _gone = answer.send(count);
        }
    });
    group.bench_function("task", |b| {
        b.iter_custom(|iterations| {
            let sender = sender.clone();
            runtime.block_on(async move {
                let start = Instant::now();
                let calls = async move {
                    for _ in 0..iterations {
                        let (answer, answered) = oneshot::channel();
                        sender.send(answer).await.expect("the task runs");
                        black_box(answered.await.expect("the task answers"));
                    }
                };
                tokio::spawn(calls).await.expect("does not panic");
                start.elapsed()
            })
        });
    });
}

criterion_group! {
    name = benches;
    config = Criterion::default().warm_up_time(Duration::from_secs(1)).measurement_time(Duration::from_secs(2));
    targets = pass, shard
}
criterion_main!(benches);
