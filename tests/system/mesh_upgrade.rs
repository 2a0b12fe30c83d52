//! A secured realm of the last release, with nodes behind NATs, is upgraded node by node under traffic, and rolled back.

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use rustix::process::Signal;
use sinew_system_tests::{Nat, Network};
use sinew_tests::{Running, Site, User, binary, signal};

/// A host whose node has a provider of its own procedure, a provider of `everyone`, and a subscriber of `news`.
struct Host {
    name: String,
    user: User,
    _programs: [Running; 3],
}

impl Host {
    async fn start(name: String, site: &Site, operator: &User, program: &str) -> Result<(Self, Running)> {
        let user = User::at(&site.place)?;
        user.ok(&format!("{program} realm join {}", operator.path("secrets/join").display())).await?;
        let node = start_node(&user, &name, program).await?;

        let own = user.start(&format!("sinew serve echo.{name} --echo"))?;
        let shared = user.start("sinew serve everyone --echo")?;
        let subscriber = user.start("sinew sub news")?;
        Ok((Self { name, user, _programs: [own, shared, subscriber] }, node))
    }

    async fn restart(&self, node: &mut Running, program: &str, all: &[Self]) -> Result<()> {
        signal(node.pid(), Signal::TERM)?;
        node.end().await?;
        *node = start_node(&self.user, &self.name, program).await?;
        self.meet(all).await
    }

    async fn meet(&self, all: &[Self]) -> Result<()> {
        for (from, to) in all.iter().flat_map(|other| [(self, other), (other, self)]) {
            from.user.until(&format!("sinew call echo.{} hello", to.name), 0, "hello").await?;
        }
        self.user.until("sinew pub news x --level acked --json", 0, &format!("\"delivered\":{}", all.len())).await
    }

    /// Each call to a steady host succeeds, and each result that says that it is complete has all of them.
    async fn works_with(&self, steady: &[&Self]) -> Result<()> {
        for other in steady {
            self.user.expect(&format!("sinew call echo.{} hello --deadline 20s", other.name), 0, "hello").await?;
        }

        let answers = self.user.run("sinew call everyone hello --strategy all").await?;
        let count = answers.stdout.matches("hello").count();
        ensure!(answers.code != Some(0) || count >= steady.len(), "{}: {answers:?}", self.name);

        let report = self.user.run("sinew pub news x --level acked --json").await?;
        let delivered = report.json()?.first().and_then(|report| report["delivered"].as_u64());
        ensure!(report.code != Some(0) || delivered >= Some(steady.len() as u64), "{}: {report:?}", self.name);
        Ok(())
    }
}

async fn start_node(user: &User, name: &str, program: &str) -> Result<Running> {
    let mut node = user.start(&format!("{program} up -q --name {name}"))?;
    node.line().await?.context("the ready line")?;
    Ok(node)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_realm_behind_nats_is_upgraded_node_by_node_and_rolled_back() -> Result<()> {
    let old =
        std::env::var("SINEW_RELEASED_BINARY").context("SINEW_RELEASED_BINARY: see `.ci/compatibility binaries`")?;
    let new = binary().display().to_string();

    let mut network = Network::new()?;
    let mut sites = network.hosts(2)?;
    for nat in [Nat::Punchable, Nat::Punchable, Nat::Symmetric] {
        sites.extend(network.hosts_behind(nat, 1)?);
    }
    let operator = User::at(&sites[0].place)?;
    operator.ok(&format!("{old} realm new plant --at {},{} --dir secrets", sites[0].address, sites[1].address)).await?;

    let starting =
        sites.iter().enumerate().map(|(index, site)| Host::start(format!("host{index}"), site, &operator, &old));
    let (hosts, mut nodes): (Vec<_>, Vec<_>) = try_join_all(starting).await?.into_iter().unzip();
    try_join_all(hosts.iter().map(|host| host.meet(&hosts))).await?;

    // Public and hidden nodes take turns, so that each kind of pair has both mixtures of releases.
    let order = [2, 0, 4, 1, 3];
    for (index, program) in order.map(|index| (index, &new)).into_iter().chain(order.map(|index| (index, &old))) {
        let steady: Vec<_> = hosts.iter().filter(|host| host.name != hosts[index].name).collect();
        let is_done = Cell::new(false);
        let restart = async {
            hosts[index].restart(&mut nodes[index], program, &hosts).await?;
            is_done.set(true);
            Ok(())
        };
        let traffic = steady.iter().map(async |host| {
            while !is_done.get() {
                host.works_with(&steady).await?;
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            anyhow::Ok(())
        });
        tokio::try_join!(restart, try_join_all(traffic)).with_context(|| format!("host{index} starts {program}"))?;
    }
    Ok(())
}
