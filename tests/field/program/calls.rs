//! Calls to one host, calls to all, and lookups.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Result;
use rand::RngExt;
use rand::seq::IteratorRandom;
use sinew_client::{CallError, Executed, PeerId, Request, Response};
use tokio::time::sleep;

use super::{Program, decode, encode, pause_before};
use crate::kernel::clock::now;
use crate::network::HostId;
use crate::rules::complete::check_providers;
use crate::rules::{check_revoked, disturbance};
use crate::truth::{Call, CallToAll, Phase, Run, truth};

/// The procedure that every program serves.
const EVERYBODY: &str = "everybody.ping";

/// A program calls a host once its procedure has been announced for this long.
const ANNOUNCED_FOR: Duration = Duration::from_secs(10);

/// The first hosts make calls to all and lookups, and so does the last host.
const ASKING_HOSTS: usize = 2;

const DEADLINE: Duration = Duration::from_secs(10);

impl Program {
    pub(super) async fn serve(self) -> Result<()> {
        let run = self.run as u64;
        let work = move |request: Request| async move {
            let [number, duration_ms] = decode(&request.body);
            truth().calls[number as usize].executions += 1;

            sleep(Duration::from_millis(duration_ms)).await;
            Ok(Response::new(encode(&[run])))
        };

        let own = self.client.serve(format!("work.{}", self.host)).handler(work).await?;
        let count = move |request: Request| async move {
            let [number] = decode(&request.body);
            truth().calls_to_all[number as usize].executions.push(run as usize);
            Ok(Response::new(""))
        };
        let shared = self.client.serve(EVERYBODY).handler(count).await?;
        truth().runs[self.run].serving_since = Some(now());

        tokio::select! {
            error = own.ended() => Err(error.into()),
            error = shared.ended() => Err(error.into()),
        }
    }

    pub(super) async fn call(self) -> Result<()> {
        while pause_before(Phase::Ending, Duration::from_secs(10)).await {
            let Some(host) = self.choose_provider() else { continue };
            let number = truth().calls.len();
            truth().calls.push(Call::default());

            let begun = now();
            let argument = encode(&[number as u64, rand::rng().random_range(0..2_000)]);
            let result = self.client.calling(format!("work.{host}")).deadline(DEADLINE).send(argument).await;

            let mut truth = truth();
            truth.calls[number].outcome = Some(result.as_ref().map_or_else(CallError::executed, |_| Executed::Yes));
            match result {
                Ok(reply) => {
                    let [provider] = decode(&reply.into_body());
                    check_revoked(&truth, self.run, provider as usize, begun);
                    truth.runs[self.run].last_good_call = Some(begun);
                }
                Err(error) => {
                    disturbance(&truth, self.run, || format!("an error from its call to host{host}: {error}"))
                }
            }
        }
        Ok(())
    }

    /// Usually one of the program's sources, and sometimes any other host. The host need not be up, but has served before.
    fn choose_provider(&self) -> Option<HostId> {
        let truth = truth();
        let has_served = |run: &&Run| run.serving_since.is_some_and(|since| since + ANNOUNCED_FOR <= now());
        let hosts = truth.runs.iter().filter(has_served).map(|run| run.host).filter(|host| *host != self.host);

        let is_near =
            |host: &HostId| truth.plan.hosts[self.host].sources.contains(host) && !truth.revoked.contains(host);
        let near = hosts.clone().filter(is_near).choose(&mut rand::rng());
        near.filter(|_| rand::random_bool(0.95)).or_else(|| hosts.choose(&mut rand::rng()))
    }

    /// If every program of a large realm asked all nodes, no link would ever be cold.
    pub(super) async fn ask_all(self) -> Result<()> {
        let last = truth().plan.hosts.len() - 1;
        let asks = self.host < ASKING_HOSTS || self.host == last;

        while asks && pause_before(Phase::Ending, Duration::from_secs(30)).await {
            let begun = now();
            let (what, nodes) = match rand::random() {
                true => ("lookup", self.look_up().await),
                false => ("call to all", self.gather().await),
            };

            match nodes {
                Ok(nodes) => check_providers(&truth(), self.run, what, begun, &nodes),
                Err(error) => disturbance(&truth(), self.run, || format!("an incomplete {what}: {error}")),
            }
        }
        Ok(())
    }

    /// The nodes of a complete result.
    async fn look_up(&self) -> Result<BTreeSet<PeerId>> {
        let report = self.client.lookup_report(EVERYBODY, DEADLINE).await?;
        anyhow::ensure!(report.complete, "{} nodes are missing", report.missing.len());

        Ok(report.providers.iter().map(|provider| provider.node).collect())
    }

    /// The nodes of a result without failures.
    pub(super) async fn gather(&self) -> Result<BTreeSet<PeerId>> {
        let number = truth().calls_to_all.len();
        truth().calls_to_all.push(CallToAll::default());

        let mut answers = self.client.calling(EVERYBODY).deadline(DEADLINE).gather(encode(&[number as u64])).await?;
        let mut nodes = BTreeSet::new();
        let mut failure = None;

        while let Some(answer) = answers.next().await {
            let answer = answer?;
            let outcome = answer.result.as_ref().map_or_else(CallError::executed, |_| Executed::Yes);

            // A node that has not joined its realm answers for the providers elsewhere, and not for its own.
            let own = self.client.connection().map(|connection| connection.node);
            if answer.provider != answer.node || Some(answer.node) != own {
                truth().calls_to_all[number].outcomes.push((answer.node, outcome));
            }

            failure = failure.or_else(|| answer.result.err());
            nodes.insert(answer.node);
        }
        failure.map_or(Ok(nodes), |error| Err(error.into()))
    }
}
