//! The program of each host. It embeds a node, uses it through the SDK, and records what it does and sees.

mod calls;
mod messages;
mod presence;
mod store;
mod values;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use futures::FutureExt;
use futures::future::BoxFuture;
use rand::RngExt;
use sinew_client::{Client, View};
use sinew_node::{Node, Settings};
use tokio::sync::{Notify, mpsc};
use tokio::time::{sleep, timeout};

pub(crate) use self::store::read_stream;
use crate::kernel::clock::now;
use crate::kernel::host_name;
use crate::network::HostId;
use crate::operator::Operator;
use crate::rules::{Rule, broken};
use crate::truth::{Phase, RunId, truth};

/// How often a program looks at its node's members, and has its views judged.
const LOOK: Duration = Duration::from_secs(2);

pub(crate) type Task = fn(Client) -> BoxFuture<'static, ()>;

/// What a story asks of a running program.
#[derive(Debug)]
pub(crate) enum Command {
    Drain,
    CallAll,
    /// Runs a story's own task with the program's client.
    Run(Task),
    Revoke(Arc<Operator>, HostId),
}

#[derive(Debug, Clone)]
struct Program {
    run: RunId,
    host: HostId,
    client: Client,
    /// Makes the program look at its node's members at once.
    look: Arc<Notify>,
}

pub(crate) async fn main(run: RunId, settings: Settings, commands: mpsc::Receiver<Command>) {
    truth().runs[run].started_ms = sinew_observe::wall_clock_ms();

    let Err(error) = start_and_serve(run, settings, commands).await else { return };
    let mut truth = truth();

    // A program that is frozen while it connects may run into its timeout.
    if truth.is_member(run) && truth.runs[run].thawed.is_none() {
        broken(Rule::Runs, || format!("the program of {} has failed: {error:#}", host_name(truth.runs[run].host)));
    }
    truth.runs[run].ended.get_or_insert_with(now);
}

async fn start_and_serve(run: RunId, settings: Settings, mut commands: mpsc::Receiver<Command>) -> Result<()> {
    let node = Node::start_with(settings).await.context("the node does not start")?;
    let host = truth().runs[run].host;
    truth().runs[run].key = Some(node.peer_id());
    truth().hosts_by_key.insert(node.peer_id(), host);

    let own_node = node.client_addresses()[0].clone();
    let server = own_node.to_string().replace("0.0.0.0", "127.0.0.1");
    let builder = Client::builder().ignore_environment().server(server).realm(node.realm_name());
    let delay = truth().plan.hosts[host].client_after;
    let connecting = async {
        if let Some(delay) = delay {
            sleep(delay).await;
        }
        builder.connect().await
    };
    let look = Arc::new(Notify::new());
    let client = tokio::select! {
        client = connecting => client.context("the client does not connect")?,
        never = watch_members(run, &node, &look) => never,
    };

    let program = Program { run, host, client: client.clone(), look: Arc::clone(&look) };
    let caller = program.clone();
    let obeying = async {
        loop {
            match commands.recv().await {
                Some(Command::Revoke(operator, device)) => {
                    drop(tokio::spawn(operator.revoke(device, own_node.clone())))
                }
                Some(Command::CallAll) => drop(caller.gather().await),
                Some(Command::Run(task)) => drop(tokio::spawn(task(client.clone()))),
                Some(Command::Drain) | None => return,
            }
        }
    };

    tokio::select! {
        () = obeying => {}
        failed = program.work() => failed?,
        never = watch_members(run, &node, &look) => never,
    }

    let _unflushed = client.close().await;
    node.close().await;
    Ok(())
}

async fn watch_members<Never>(run: RunId, node: &Node, look: &Notify) -> Never {
    // The looks of all programs cost time in the square of their number.
    let pause = LOOK * truth().plan.hosts.len().div_ceil(200) as u32;

    loop {
        let members = node.peers();
        {
            let mut truth = truth();
            crate::rules::paths::record(&mut truth, run, &members);
            let peers = members.iter().filter_map(|member| truth.run_of(member.info.peer, member.info.epoch)).collect();
            let all = 0..truth.runs.len();
            let run = &mut truth.runs[run];
            run.peers = peers;
            run.last_listed.extend(run.peers.iter().map(|peer| (*peer, now())));
            run.last_unlisted.extend(all.filter(|other| !run.peers.contains(other)).map(|other| (other, now())));
        }
        let _is_due = timeout(pause, look.notified()).await;
    }
}

impl Program {
    /// Ends only if something fails that no fault of the network can explain.
    async fn work(self) -> Result<()> {
        let mut parts = if truth().plan.is_idle { Vec::new() } else { self.live_parts() };

        let store = truth().plan.store;
        if let Some(store) = store {
            parts.push(self.clone().declare_stream(store.declared_from).boxed());
            parts.push(self.clone().publish_stored().boxed());
        }

        // Each part has a task of its own, so that an event polls only the part that it concerns.
        let mut tasks = tokio::task::JoinSet::from_iter(parts);
        while let Some(ended) = tasks.join_next().await {
            ended??;
        }
        std::future::pending().await
    }

    /// All that needs no store.
    fn live_parts(&self) -> Vec<BoxFuture<'static, Result<()>>> {
        let host = truth().plan.hosts[self.host].clone();
        let mut parts = vec![
            self.clone().publish().boxed(),
            self.clone().publish_acked().boxed(),
            self.clone().steer().boxed(),
            self.clone().follow_values().boxed(),
            self.clone().follow_presence().boxed(),
            self.clone().serve().boxed(),
            self.clone().call().boxed(),
        ];

        if !truth().plan.has_light_traffic {
            parts.extend([self.clone().set_values().boxed(), self.clone().announce().boxed()]);
            parts.push(self.clone().ask_all().boxed());
        }
        for source in host.sources {
            parts.extend([self.clone().read(source).boxed(), self.clone().confirm(source).boxed()]);
        }
        parts.extend(host.steered_by.map(|_| self.clone().obey().boxed()));
        parts
    }
}

/// Waits for about this long. Returns whether the story is still before this phase.
async fn pause_before(phase: Phase, about: Duration) -> bool {
    let pause = about.mul_f64(rand::rng().random_range(0.5..1.5));
    sleep(pause).await;

    truth().phase < phase
}

/// Waits until the view has changed, or it is time to judge it again. Returns whether it has changed.
async fn changes<T: Clone>(view: &mut View<T>) -> Result<bool> {
    let Ok(change) = timeout(LOOK, view.next()).await else { return Ok(false) };
    change.with_context(|| format!("a view has ended: {:?}", view.end_reason()))?;

    while view.next().now_or_never().flatten().is_some() {}
    Ok(true)
}

/// Payloads consist of numbers.
fn encode(numbers: &[u64]) -> Vec<u8> {
    numbers.iter().flat_map(|number| number.to_le_bytes()).collect()
}

fn decode<const N: usize>(payload: &[u8]) -> [u64; N] {
    let (numbers, _) = payload.as_chunks();
    std::array::from_fn(|index| u64::from_le_bytes(numbers[index]))
}
