//! The mesh that the sums are taken of: who publishes, who subscribes, and what happens to them.

mod acked;
mod conditions;
mod publisher;
mod subscriber;

use std::process::Command;
use std::time::{Duration, Instant};

use acked::Acked;
use anyhow::{Context, Result, bail, ensure};
pub(crate) use conditions::Condition;
use publisher::Source;
use rand::RngExt;
use rand::rngs::StdRng;
use rustix::process::Signal;
use sinew_system_tests::Network;
use sinew_tests::{Launch, Node, Site, join, signal};
use subscriber::Counting;

/// How long the sums may take to be exact once everything is well again.
const SETTLED: Duration = Duration::from_secs(30);

/// After a kill, what has not arrived when no count has changed for so long went with the node.
const QUIET: Duration = Duration::from_secs(3);

/// Within this time the session of a stopped client ends.
const SESSION_ENDED: Duration = Duration::from_secs(30);

/// What happens to the mesh.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// A node is stopped and goes on.
    StoppedNode,
    /// A subscriber is stopped and goes on, for less time than it takes to lose its session.
    StoppedSubscriber,
    /// A subscriber is stopped until its session has ended, and goes on.
    SilentSubscriber,
    /// Some nodes hear nothing of the others.
    Partition,
    /// More is published at once than the queues of slow subscribers hold.
    Burst,
    /// A node is killed and started again.
    KilledNode,
    /// A second host runs from a copy of a node's data directory.
    ClonedHost,
    /// The network is like this for a while, and the sums are taken before it recovers.
    Network(Condition),
}

impl Fault {
    /// All of them.
    pub(crate) fn kinds() -> Vec<Self> {
        vec![
            Self::StoppedNode,
            Self::StoppedSubscriber,
            Self::SilentSubscriber,
            Self::Partition,
            Self::Burst,
            Self::KilledNode,
            Self::ClonedHost,
            Self::Network(Condition::SLOW),
            Self::Network(Condition::FAR),
            Self::Network(Condition::LOSSY),
            Self::Network(Condition::PairsCut(2)),
            Self::Network(Condition::OnlyIpv6),
        ]
    }
}

/// A place in the mesh: its node, and who is connected to it.
#[derive(Debug)]
struct Seat {
    /// `None` only while it is started anew.
    node: Option<Node>,
    subscribers: Vec<Counting>,
}

/// A mesh with publishers and subscribers at each node.
#[derive(Debug)]
pub(crate) struct Mesh {
    network: Network,
    sites: Vec<Site>,
    seats: Vec<Seat>,
    /// Publishers, those of killed nodes too.
    sources: Vec<Source>,
    acked: Acked,
    /// Messages that a node may have held when it was killed, since the sums were last exact.
    in_doubt: u64,
    /// What each publisher had sent when the sums were last exact.
    checked: Vec<u64>,
}

impl Mesh {
    /// Nodes that know each other, subscribers that all of them know, and publishers that have begun.
    pub(crate) async fn start(nodes: usize) -> Result<Self> {
        let mut network = Network::new()?;
        let sites = network.hosts(nodes)?;
        let mut seats = Vec::new();
        let launches = sites.iter().map(|site| launch(&network, site, &sites)).collect::<Result<Vec<_>>>()?;
        for node in futures::future::try_join_all(launches.into_iter().map(Launch::start)).await? {
            seats.push(Seat { node: Some(node), subscribers: Vec::new() });
        }
        let mut mesh = Self {
            network,
            sites,
            seats,
            sources: Vec::new(),
            acked: Acked::default(),
            in_doubt: 0,
            checked: Vec::new(),
        };
        mesh.join().await?;
        mesh.subscribe().await?;
        for at in 0..mesh.seats.len() {
            mesh.publish_at(at).await?;
            mesh.acked.add(mesh.seats[at].node.as_ref().context("the node runs")?, at).await?;
        }
        Ok(mesh)
    }

    async fn join(&self) -> Result<()> {
        join(&self.seats.iter().filter_map(|seat| seat.node.as_ref()).collect::<Vec<_>>()).await
    }

    /// Subscribers that are there.
    fn subscribers(&self) -> impl Iterator<Item = &Counting> {
        self.seats.iter().flat_map(|seat| &seat.subscribers)
    }

    /// Subscribers at each node that has none. Nobody may publish meanwhile.
    async fn subscribe(&mut self) -> Result<()> {
        let sent: Vec<u64> = self.sources.iter().map(Source::sent).collect();
        for seat in self.seats.iter_mut().filter(|seat| seat.subscribers.is_empty()) {
            let node = seat.node.as_ref().context("the node runs")?;
            // The second has so little room that it misses something in every burst.
            for flags in [&[][..], &["--buffer", "64"]] {
                seat.subscribers.push(Counting::start(node, flags, sent.clone()).await?);
            }
        }
        Ok(())
    }

    async fn publish_at(&mut self, at: usize) -> Result<()> {
        let (number, wanted) = (self.sources.len(), self.subscribers().count() as u64);
        let node = self.seats[at].node.as_ref().context("the node runs")?;
        self.sources.push(Source::start(node, at, number, wanted).await?);
        Ok(())
    }

    /// One fault, from its beginning to its end.
    pub(crate) async fn suffer(&mut self, fault: Fault, chance: &mut StdRng, longest: Duration) -> Result<()> {
        let at = chance.random_range(0..self.seats.len());
        let pause = Duration::from_millis(chance.random_range(500..longest.as_millis() as u64));
        println!("{fault:?} at node {at}, for {:.1} s at most", pause.as_secs_f64());
        match fault {
            Fault::StoppedNode => {
                let pid = self.seats[at].node.as_ref().context("the node runs")?.pid();
                paused(pid, pause.min(Duration::from_secs(20))).await?;
            }
            Fault::StoppedSubscriber => {
                paused(self.any_subscriber(chance)?, pause.min(Duration::from_secs(12))).await?
            }
            Fault::SilentSubscriber => {
                let lost = self.lost_clients().await?;
                let pid = self.any_subscriber(chance)?;
                signal(pid, Signal::STOP)?;
                let ended = async {
                    while self.lost_clients().await? == lost {
                        tokio::time::sleep(Duration::from_millis(200)).await;
                    }
                    Ok::<_, anyhow::Error>(())
                };
                tokio::time::timeout(SESSION_ENDED, ended).await.context("its session has not ended")??;
                tokio::time::sleep(pause / 4).await;
                signal(pid, Signal::CONT)?;
            }
            Fault::Partition => {
                let cut = chance.random_range(1..self.sites.len());
                let (left, right) = self.sites.split_at(cut);
                self.network.part(left, right)?;
                tokio::time::sleep(pause).await;
                self.network.heal(&self.sites)?;
            }
            Fault::Burst => {
                let living: Vec<&Source> = self.sources.iter().filter(|source| source.is_alive()).collect();
                let source = living.get(chance.random_range(0..living.len().max(1))).context("a publisher")?;
                source.burst(chance.random_range(5_000..20_000)).await?;
            }
            Fault::KilledNode => {
                tokio::time::sleep(pause.min(Duration::from_secs(1))).await;
                self.kill(at).await?;
            }
            Fault::ClonedHost => {
                let site = self.network.host()?;
                let clone = launch(&self.network, &site, &self.sites)?;
                let original = self.seats[at].node.as_ref().context("the node runs")?.data_dir().join(".");
                let copied = Command::new("cp").arg("-a").arg(original).arg(clone.data.path()).status()?;
                ensure!(copied.success(), "the data directory was not copied");
                let clone = clone.start().await?;
                tokio::time::sleep(pause).await;
                clone.kill().await?;
            }
            Fault::Network(condition) => {
                self.impose(condition, at, chance)?;
                tokio::time::sleep(pause).await;
                self.sums_hold().await?;
                condition.end(&self.network, &self.sites, at)?;
            }
        }
        self.join().await
    }

    /// The network is like this from now on, at the node `at` if the condition is about one host.
    pub(crate) fn impose(&self, condition: Condition, at: usize, chance: &mut StdRng) -> Result<()> {
        condition.begin(&self.network, &self.sites, at, chance)
    }

    /// Publishes for a while, and `burst` messages at once at each node. Subscribers with room must miss none.
    pub(crate) async fn all_arrives(&mut self, lasting: Duration, burst: u64) -> Result<()> {
        let missed = |mesh: &Self| -> Vec<u64> {
            mesh.seats.iter().filter_map(|seat| Some(seat.subscribers.first()?.tally().missed)).collect()
        };
        let (before, acknowledged) = (missed(self), self.acked.delivered());
        for source in &self.sources {
            source.burst(burst).await?;
        }
        tokio::time::sleep(lasting).await;
        self.sums_hold().await?;
        ensure!(missed(self) == before, "the subscribers had missed {before:?}, and now {:?}", missed(self));
        ensure!(self.acked.delivered() > acknowledged, "nothing was acknowledged");
        Ok(())
    }

    fn any_subscriber(&self, chance: &mut StdRng) -> Result<u32> {
        let all: Vec<u32> = self.subscribers().map(Counting::pid).collect();
        all.get(chance.random_range(0..all.len().max(1))).copied().context("a subscriber")
    }

    /// Clients that all nodes together have lost.
    async fn lost_clients(&self) -> Result<f64> {
        let mut clients = 0.0;
        for node in self.seats.iter().filter_map(|seat| seat.node.as_ref()) {
            clients += node.metric(r#"sinew_links_closed_total{reason="lost"}"#).await?;
        }
        Ok(clients)
    }

    /// Kills a node and everybody at it, and starts it again with a publisher.
    async fn kill(&mut self, at: usize) -> Result<()> {
        let seat = &mut self.seats[at];
        seat.subscribers.clear();
        let node = seat.node.take().context("the node runs")?;
        let launch = node.kill().await?;
        for source in self.sources.iter_mut().filter(|source| source.at == at) {
            source.killed().await;
            self.in_doubt += source.sent() - self.checked.get(source.number).copied().unwrap_or(0);
        }
        self.seats[at].node = Some(launch.start().await?);
        self.join().await?;
        self.publish_at(at).await
    }

    /// Publishers pause until every subscriber has, or has missed, what they sent.
    pub(crate) async fn sums_hold(&mut self) -> Result<()> {
        for source in &self.sources {
            source.rest().await?;
        }
        if self.in_doubt > 0 {
            self.write_off().await;
        }
        let begin = Instant::now();
        while let Some(wrong) = self.wrong() {
            if begin.elapsed() > SETTLED {
                for seat in self.seats.iter().filter_map(|seat| seat.node.as_ref()) {
                    let drops: Vec<_> = seat
                        .metrics()
                        .await?
                        .lines()
                        .filter(|l| l.starts_with("sinew_dropped_total"))
                        .map(str::to_owned)
                        .collect();
                    println!("{}: {drops:?}", seat.id());
                }
                bail!("after {SETTLED:?} {wrong}");
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        println!("exact after {:.1} s: {}", begin.elapsed().as_secs_f64(), self.summary());
        self.checked = self.sources.iter().map(Source::sent).collect();
        self.subscribe().await?;
        for source in &self.sources {
            source.go_on();
        }
        Ok(())
    }

    /// Lists apart what a killed node had taken and not passed on. Once only: from then on the sums are exact again.
    async fn write_off(&mut self) {
        let sums = |mesh: &Self| mesh.subscribers().map(Counting::sum).collect::<Vec<_>>();
        loop {
            let before = sums(self);
            tokio::time::sleep(QUIET).await;
            if sums(self) == before {
                break;
            }
        }
        let in_doubt = std::mem::take(&mut self.in_doubt);
        for subscriber in self.seats.iter_mut().flat_map(|seat| &mut seat.subscribers) {
            subscriber.written_off += subscriber.due(&self.sources).saturating_sub(subscriber.sum()).min(in_doubt);
        }
    }

    fn summary(&self) -> String {
        let missed: Vec<u64> = self.subscribers().map(|one| one.tally().missed).collect();
        let sent: u64 = self.sources.iter().map(Source::sent).sum();
        let written_off: Vec<u64> = self.subscribers().map(|one| one.written_off).collect();
        format!(
            "{sent} sent, missed {missed:?}, gone with killed nodes {written_off:?}; {} acknowledged",
            self.acked.delivered()
        )
    }

    /// The first subscriber whose sum is wrong, or the first untrue report.
    fn wrong(&self) -> Option<String> {
        for (at, seat) in self.seats.iter().enumerate() {
            for subscriber in &seat.subscribers {
                let tally = subscriber.tally();
                let (sum, due) = (tally.received() + tally.missed, subscriber.due(&self.sources));
                if let Some(why) = &tally.broken {
                    return Some(format!("a subscriber of node {at}: {why}"));
                }
                if sum != due {
                    let of: Vec<String> = self
                        .sources
                        .iter()
                        .map(|source| {
                            format!("{} of {} of node {}", tally.received_of(source.number), source.sent(), source.at)
                        })
                        .collect();
                    return Some(format!(
                        "a subscriber of node {at} has received {} and missed {}, together {sum}; sent were {due}; received {of:?}",
                        tally.received(),
                        tally.missed
                    ));
                }
            }
        }
        self.acked.wrong()
    }

    /// Everybody leaves.
    pub(crate) async fn end(self) -> Result<()> {
        ensure!(self.acked.delivered() > 0, "nothing was acknowledged");
        drop(self.acked);
        for source in self.sources {
            source.close().await?;
        }
        for node in self.seats.into_iter().filter_map(|seat| seat.node) {
            let code = node.terminate().await?;
            ensure!(code == Some(0), "a node ended with {code:?}");
        }
        Ok(())
    }
}

/// A node with both address families.
fn launch(network: &Network, site: &Site, seeds: &[Site]) -> Result<Launch> {
    let ip = network.add_ipv6(site)?;
    let (quic, tcp) = (format!("/ip6/{ip}/udp/4500/quic-v1"), format!("/ip6/{ip}/tcp/4500"));
    let mut launch = site.launch(seeds, &["--mesh", &quic, "--mesh", &tcp])?;
    launch.listen.extend([format!("quic://[{ip}]:4400"), format!("tls://[{ip}]:4400")]);
    Ok(launch)
}

/// Stops a process for a while.
async fn paused(pid: u32, pause: Duration) -> Result<()> {
    signal(pid, Signal::STOP)?;
    tokio::time::sleep(pause).await;
    signal(pid, Signal::CONT)
}
