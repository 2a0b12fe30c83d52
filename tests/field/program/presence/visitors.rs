//! Visitors are clients of the realm's servers. Their connections go silent or break, and they move between the servers.
//!
//! Each visitor has one user at a time in the lobby. The visitors and all programs have a view of the lobby.

use std::time::Duration;

use anyhow::{Context, Result};
use rand::RngExt;
use rand::seq::IndexedRandom;
use sinew_client::{Announcement, Client, FlushError, Service};
use tokio::time::{sleep, timeout};

use super::roaming::{Loss, Way};
use crate::kernel::clock::now;
use crate::log::note;
use crate::network::HostId;
use crate::operator::{REALM, has_visitors, visitor_identity};
use crate::plan::Plan;
use crate::program::{Program, pause_before};
use crate::rules::disturbance;
use crate::rules::presence::{Lobby, withdrawn};
use crate::truth::{Phase, truth};

/// How often a view of the lobby that does not change is judged.
const LOOK: Duration = Duration::from_millis(500);

/// The servers that the visitor of this host moves between. Two hosts of a realm have a visitor.
fn servers_of(plan: &Plan, host: HostId) -> Option<Vec<HostId>> {
    let is_server = |id: &HostId| {
        let other = &plan.hosts[*id];
        other.is_daemon && (other.site == plan.hosts[host].site || plan.sites[other.site].nat.is_none())
    };

    let servers: Vec<_> = (0..plan.hosts.len()).filter(is_server).collect();
    let has_visitor = [0, plan.hosts.len() / 2].contains(&host) && has_visitors(plan);
    has_visitor.then_some(servers)
}

impl Program {
    pub(super) async fn follow_lobby(&self) -> Result<()> {
        if !has_visitors(&truth().plan) {
            return Ok(());
        }
        self.watch(&self.client, || Some(Duration::ZERO)).await
    }

    /// A visitor may be shut out or refused after a fault, and then comes again as a new client.
    pub(super) async fn host_visitor(&self) -> Result<()> {
        let Some(servers) = servers_of(&truth().plan, self.host) else { return Ok(()) };
        let way = Way::open(servers).await?;
        let mut users = 0..;

        while pause_before(Phase::Recovery, Duration::from_secs(20)).await {
            if let Err(error) = self.visit(&way, &mut users).await {
                disturbance(&truth(), self.run, || format!("an error of its visitor: {error:#}"));
            }
        }
        Ok(())
    }

    async fn visit(&self, way: &Way, users: &mut impl Iterator<Item = u64>) -> Result<()> {
        let builder = Client::builder().ignore_environment().realm(REALM).identity(visitor_identity());
        let builder = builder.server(format!("tls://{}", way.address)).discover_servers(false);
        let client = builder.retry_first().connect().await?;

        let roaming = async {
            for user in users {
                let name = format!("lobby.host{}.run{}.user{user}", self.host, self.run);
                let announcement = client.announce(Service::new(&name).metadata("state", "0")).await?;
                if !roam(&announcement, way).await? {
                    break;
                }
                withdraw(&client, announcement).await?;
            }
            anyhow::Ok(())
        };

        tokio::select! {
            ended = roaming => ended,
            failed = self.watch(&client, || way.works_since()) => failed,
        }
    }

    async fn watch(&self, client: &Client, works_since: impl Fn() -> Option<Duration>) -> Result<()> {
        let mut view = client.presence("lobby.").await?;
        let mut lobby = Lobby::new(self.run);

        loop {
            lobby.check(&view, client.connection().map(|connection| connection.node).zip(works_since()));
            if let Ok(change) = timeout(LOOK, view.next()).await {
                change.with_context(|| format!("a view has ended: {:?}", view.end_reason()))?;
            }
        }
    }
}

/// Changes a user's state a few times, often just after a loss of the connection. Returns whether the story goes on.
async fn roam(announcement: &Announcement, way: &Way) -> Result<bool> {
    let last = rand::rng().random_range(1..=4);

    for state in 1..=last {
        let about = *[100, 2_000, 25_000].choose(&mut rand::rng()).expect("is not empty");
        if !pause_before(Phase::Recovery, Duration::from_millis(about)).await {
            return Ok(false);
        }

        let losses = [Some(Loss::Silent), Some(Loss::Unnoticed), Some(Loss::Closed), None, None, None];
        let loss = *losses.choose(&mut rand::rng()).expect("is not empty");
        if let Some(loss) = loss {
            way.lose(loss);
        }
        if state < last {
            announcement.update([("state", state.to_string())]).await?;
        }
    }
    Ok(true)
}

/// A withdrawal is confirmed once a node has answered a later frame, on that connection or on the next one.
async fn withdraw(client: &Client, announcement: Announcement) -> Result<()> {
    let name = announcement.name().to_owned();
    withdrawn(&name, None);
    announcement.withdraw().await?;

    loop {
        let before = client.connection();
        match client.flush().await {
            // The story itself breaks the visitor's connections.
            Err(FlushError::Disconnected { .. }) => continue,
            flushed => flushed?,
        }

        if let Some(connection) = client.connection().filter(|after| Some(after) == before.as_ref()) {
            note(format_args!("{name} is withdrawn"));
            withdrawn(&name, Some((connection.node, now())));
            return Ok(());
        }
        sleep(Duration::from_millis(10)).await;
    }
}
