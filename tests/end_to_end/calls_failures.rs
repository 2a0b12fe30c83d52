//! Providers that are killed, and more calls than they can take: each call has one end, and it is true.

use std::collections::HashMap;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use sinew_client::{CallError, Client, Executed, Reply};
use sinew_tests::provider::{Manner, Provider};
use sinew_tests::{Cluster, soon};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Not a test: what [`Provider`] starts.
#[tokio::test]
async fn provider_process() -> Result<()> {
    sinew_tests::provider::main().await
}

const PROVIDERS: usize = 3;
const KILLS: usize = 8;

/// Between two kills.
const PAUSE: Duration = Duration::from_millis(400);

/// Between two calls.
const EVERY: Duration = Duration::from_millis(2);

/// Time after its deadline within which a call must have ended.
const GRACE: Duration = Duration::from_secs(5);

/// Time for a call that finds a node dead: more than the 600 ms that it takes to notice, and less than it takes until the
/// realm holds it dead.
const NOTICED: Duration = Duration::from_millis(2_500);

/// How each call ended.
type Ends = HashMap<u64, Result<Reply, CallError>>;

/// Calls at this pace until it is told to stop, and gives the end of every call.
async fn call_all_the_time(client: Client, name: String, mut stop: watch::Receiver<bool>) -> Result<Ends> {
    let (mut calls, mut ends) = (JoinSet::new(), Ends::new());
    let mut ticks = tokio::time::interval(EVERY);
    for number in 0.. {
        tokio::select! {
            _ = ticks.tick() => {}
            _ = stop.wait_for(|stop| *stop) => break,
        }
        let (client, name) = (client.clone(), name.clone());
        calls.spawn(async move { (number, client.call(name, number.to_string()).await) });
        while let Some(ended) = calls.try_join_next() {
            ends.extend([ended?]);
        }
    }
    while let Some(ended) = soon("the end of a call", calls.join_next()).await? {
        ends.extend([ended?]);
    }
    Ok(ends)
}

/// Calls all the time while providers of two nodes are killed, one after the other, and others come.
async fn calls_among_kills(manner: Manner, log: &Path) -> Result<Ends> {
    let cluster = Cluster::joined(2, &[]).await?;
    let server = |n: usize| cluster.nodes[n % 2].url("quic");
    let mut providers = Vec::new();
    for n in 0..PROVIDERS {
        providers.push(Provider::start(&server(n), manner, log).await?);
    }
    let name = manner.name();
    cluster.nodes[0].knows(&name, PROVIDERS as u64).await?;
    let client = sinew_client::connect(cluster.nodes[0].url("quic")).await?;
    let (stop, stopped) = watch::channel(false);
    let calling = tokio::spawn(call_all_the_time(client, name, stopped));
    for n in 0..KILLS {
        tokio::time::sleep(PAUSE).await;
        providers.remove(0).kill().await?;
        providers.push(Provider::start(&server(n), manner, log).await?);
    }
    stop.send_replace(true);
    calling.await?
}

/// How often the providers have executed each call.
fn executed(log: &Path) -> Result<HashMap<u64, usize>> {
    let mut executed = HashMap::new();
    for line in std::fs::read_to_string(log)?.lines() {
        *executed.entry(line.parse()?).or_default() += 1;
    }
    Ok(executed)
}

#[tokio::test(flavor = "multi_thread")]
async fn no_call_of_an_idempotent_procedure_fails_while_providers_are_killed() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let manner = Manner { takes: Duration::from_millis(2), concurrency: 64, idempotent: true };
    let ends = calls_among_kills(manner, &dir.path().join("log")).await?;
    let failed: Vec<_> = ends.iter().filter_map(|(n, end)| Some((n, end.as_ref().err()?))).collect();
    ensure!(failed.is_empty(), "{} of {} failed: {:?}", failed.len(), ends.len(), &failed[..failed.len().min(5)]);
    ensure!(ends.len() > 500, "only {} calls", ends.len());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn calls_that_may_not_be_repeated_end_truly_while_providers_are_killed() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let log = dir.path().join("log");
    let manner = Manner { takes: Duration::from_millis(2), concurrency: 64, idempotent: false };
    let ends = calls_among_kills(manner, &log).await?;
    let executed = executed(&log)?;
    let mut kinds: HashMap<String, usize> = HashMap::new();
    for (number, end) in &ends {
        let times = executed.get(number).copied().unwrap_or(0);
        ensure!(times <= 1, "call {number} was executed {times} times");
        match end {
            Ok(reply) => ensure!(times == 1 && reply.body == number.to_string().as_bytes(), "{number}: {times} times"),
            Err(error) if error.executed() == Executed::No => {
                ensure!(times == 0, "{number} was executed, and its end was: {error}");
            }
            Err(CallError::Unknown(_)) => {}
            Err(other) => anyhow::bail!("{number}: {other}"),
        }
        *kinds.entry(end.as_ref().map_or_else(|error| format!("{error:?}"), |_| "ok".to_owned())).or_default() += 1;
    }
    println!("{} calls among {KILLS} kills: {kinds:?}", ends.len());
    ensure!(executed.keys().all(|number| ends.contains_key(number)), "somebody executed what nobody called");
    ensure!(ends.len() > 500 && kinds.get("ok").is_some_and(|ok| *ok > ends.len() / 2), "{kinds:?}");
    Ok(())
}

/// Kills while tasks wait.
const TASK_KILLS: usize = 4;

/// Hands over all tasks at once, and kills providers while they wait for their turns. Gives those that were not done.
async fn tasks_among_kills(idempotent: bool) -> Result<Vec<CallError>> {
    const CLIENTS: usize = 8;
    const TASKS: usize = 125;
    let dir = tempfile::tempdir()?;
    let log = dir.path().join("log");
    let cluster = Cluster::joined(2, &[]).await?;
    let manner = Manner { takes: Duration::from_millis(50), concurrency: 16, idempotent };
    let start = |n: usize| {
        let (server, log) = (cluster.nodes[n % 2].url("quic"), &log);
        async move { Provider::start(&server, manner, log).await }
    };
    let mut providers = vec![start(0).await?, start(1).await?];
    cluster.nodes[0].knows(&manner.name(), 2).await?;
    let (mut calls, mut clients) = (JoinSet::new(), Vec::new());
    for _ in 0..CLIENTS {
        clients.push(sinew_client::connect(cluster.nodes[0].url("quic")).await?);
    }
    for number in 0..CLIENTS * TASKS {
        // The node refuses a call that it expects to be late, and one slow answer counts for the whole queue.
        let call = clients[number % CLIENTS].calling(manner.name()).deadline(Duration::from_secs(300));
        calls.spawn(async move { (number, call.send(number.to_string()).await) });
    }
    for n in 0..TASK_KILLS {
        tokio::time::sleep(PAUSE / 2).await;
        providers.remove(0).kill().await?;
        providers.push(start(n).await?);
    }
    let mut failed = Vec::new();
    while let Some(ended) = soon("the end of a task", calls.join_next()).await? {
        failed.extend(ended?.1.err());
    }
    let executed = executed(&log)?;
    ensure!(idempotent || executed.values().all(|times| *times == 1), "some were done twice");
    ensure!(executed.len() + failed.len() >= CLIENTS * TASKS, "only {} were begun", executed.len());
    Ok(failed)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn no_task_is_lost_with_its_providers() -> Result<()> {
    let failed = tasks_among_kills(true).await?;
    ensure!(failed.is_empty(), "{} failed: {:?}", failed.len(), &failed[..failed.len().min(5)]);
    // Each provider takes along what it had begun at most.
    let failed = tasks_among_kills(false).await?;
    let unknown = failed.iter().filter(|error| matches!(error, CallError::Unknown(_))).count();
    ensure!(unknown == failed.len() && unknown <= TASK_KILLS * 16, "{unknown} of {failed:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn calls_do_not_wait_until_the_realm_holds_a_killed_node_dead() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut cluster = Cluster::joined(3, &[]).await?;
    let manner = Manner { takes: Duration::ZERO, concurrency: 64, idempotent: true };
    let mut providers = Vec::new();
    for node in &cluster.nodes[1..] {
        providers.push(Provider::start(&node.url("quic"), manner, &dir.path().join("log")).await?);
    }
    let (name, victim) = (manner.name(), cluster.nodes.remove(2));
    let caller = &cluster.nodes[0];
    caller.knows(&name, 2).await?;
    let client = sinew_client::connect(caller.url("quic")).await?;
    let call = || client.calling(&name).deadline(NOTICED).send("1");
    for _ in 0..200 {
        call().await?;
    }
    let id = victim.id().to_owned();
    let _dead = victim.kill().await?;
    let calling = async {
        let mut longest = Duration::ZERO;
        loop {
            let begun = Instant::now();
            call().await.with_context(|| format!("after {:?}", begun.elapsed()))?;
            if begun.elapsed() > longest {
                longest = begun.elapsed();
                println!("a call took {longest:?}");
            }
        }
    };
    tokio::select! {
        gone = caller.sees("the node go", |peers| peers.iter().all(|peer| peer.node != id || !peer.is_up())) => gone.map(drop),
        failed = calling => failed,
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_flood_of_calls_is_answered_and_the_provider_kept_busy() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let cluster = Cluster::joined(2, &[]).await?;
    let manner = Manner { takes: Duration::from_millis(200), concurrency: 16, idempotent: false };
    let _provider = Provider::start(&cluster.nodes[1].url("quic"), manner, &dir.path().join("log")).await?;
    let name = manner.name();
    cluster.nodes[0].knows(&name, 1).await?;
    // 80 calls a second are what it can do; five times as many come, for eight seconds.
    let deadline = Duration::from_secs(1);
    let mut clients = Vec::new();
    for _ in 0..8 {
        clients.push(sinew_client::connect(cluster.nodes[0].url("quic")).await?);
    }
    let mut calls = JoinSet::new();
    let mut ticks = tokio::time::interval(Duration::from_millis(25));
    for n in 0..3_200_usize {
        if n % 10 == 0 {
            ticks.tick().await;
        }
        let call = clients[n % clients.len()].calling(name.as_str()).deadline(deadline);
        calls.spawn(async move {
            let begun = Instant::now();
            (call.send(n.to_string()).await, begun.elapsed())
        });
    }
    let (mut good, mut overloaded, mut late) = (0, 0, 0);
    while let Some(ended) = soon("the end of a call", calls.join_next()).await? {
        let (end, took) = ended?;
        ensure!(took < deadline + GRACE, "a call took {took:?}");
        match end {
            Ok(_) => good += 1,
            Err(CallError::Overloaded { retry_after }) => {
                ensure!(!retry_after.is_zero(), "it is not said when to try again");
                overloaded += 1;
            }
            Err(CallError::TimedOut { .. }) => late += 1,
            Err(other) => anyhow::bail!("{other}"),
        }
    }
    println!("of 3,200 calls {good} were answered, {overloaded} refused, {late} late");
    // Were each to wait for its turn behind those that are late already, only the 80 of the first second would be good.
    ensure!(good >= 320 && overloaded > good, "{good} answered, {overloaded} refused, {late} late");
    Ok(())
}
