//! A running realm named `plant`, with its operator.

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use serde_json::Value;
use sinew_client::{Client, Identity};
use sinew_tests::{Node, Place, Site, User, join};

pub(crate) const KEY_FILE: &str = ".config/sinew/realms/plant.key";

pub(crate) struct Plant {
    pub(crate) operator: User,
    /// Named `n0`, `n1` and so on. They have joined by a join file.
    pub(crate) nodes: Vec<Node>,
    pub(crate) hosts: String,
    pub(crate) recovery_code: String,
}

impl Plant {
    pub(crate) async fn start(count: usize) -> Result<Self> {
        let (operator, sites) = (User::at(&Place::Host)?, Site::loopback(count));
        let hosts = hosts(&sites);
        let created = operator.json(&format!("sinew realm new plant --dir secrets --at {hosts}")).await?;
        let join_file = format!("join_file={}", operator.path("secrets/join").display());
        let launches = sites
            .iter()
            .enumerate()
            .map(|(n, site)| site.launch(&[], &["--name", &format!("n{n}"), "--set", &join_file]));
        let nodes = try_join_all(launches.map(async |launch| launch?.start().await)).await?;
        join(&nodes.iter().collect::<Vec<_>>()).await?;
        Ok(Self { operator, nodes, hosts, recovery_code: text(&created["recovery_code"])? })
    }

    /// Connects to a node with `NAME.id`.
    pub(crate) async fn connect(&self, name: &str, node: usize) -> Result<Client> {
        Ok(Client::builder().identity(self.identity(name)?).server(self.nodes[node].url("quic")).connect().await?)
    }

    pub(crate) fn identity(&self, name: &str) -> Result<Identity> {
        Ok(Identity::load(&self.operator.path(&format!("{name}.id")))?)
    }

    /// Requires exactly these refusals of a client, each counted once and naming the client's line.
    pub(crate) async fn refused_once(&self, name: &str, expected: &[&str]) -> Result<()> {
        let list = self.operator.ok("sinew acl").await?;
        let line =
            1 + list.lines().position(|line| line.starts_with(&format!("clients.{name} "))).context("its line")?;
        let mut found = Vec::new();
        for row in self.operator.run("sinew acl denied --json").await?.ok()?.iter().filter(|row| row["name"] == name) {
            ensure!(row["count"] == 1 && text(&row["reason"])?.contains(&format!("line {line} ")), "{row}");
            found.push(format!("{} {}", text(&row["action"])?, text(&row["subject"])?));
        }
        let is_same = found.len() == expected.len() && found.iter().all(|one| expected.contains(&one.as_str()));
        ensure!(is_same, "refused {found:?}, expected {expected:?}");
        Ok(())
    }
}

pub(crate) fn hosts(sites: &[Site]) -> String {
    sites.iter().map(|site| site.address.to_string()).collect::<Vec<_>>().join(",")
}

pub(crate) fn text(value: &Value) -> Result<String> {
    Ok(value.as_str().context("a string")?.to_owned())
}
