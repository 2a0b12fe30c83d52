//! Live messages: plain ones, confirmed ones, and commands with a time to live.

use std::time::Duration;

use anyhow::{Result, bail};
use sinew_client::{Event, PublishError, Report};
use tokio::time::sleep;

use super::{Program, decode, encode, pause_before};
use crate::kernel::clock::now;
use crate::network::HostId;
use crate::rules::messages::{TIME_TO_LIVE, check_age, check_notice, check_order, check_report};
use crate::rules::{check_revoked, disturbance};
use crate::truth::{Acked, Feed, Phase, truth};

impl Program {
    pub(super) async fn publish(self) -> Result<()> {
        let topic = format!("live.{}", self.host);

        while pause_before(Phase::Ending, Duration::from_secs(3)).await {
            let number = truth().runs[self.run].sent.len();
            truth().runs[self.run].sent.push(now());
            self.client.publish(&topic, encode(&[self.run as u64, number as u64])).await?;
        }
        Ok(())
    }

    pub(super) async fn read(self, source: HostId) -> Result<()> {
        let mut subscription = self.client.subscribe(format!("live.{source}")).await?;
        let index = truth().runs[self.run].feeds.len();
        truth().runs[self.run].feeds.push(Feed { source, since: now(), ..Feed::default() });

        while let Some(event) = subscription.next().await {
            let mut truth = truth();
            match event {
                Event::Message(message) => {
                    let [publisher, number] = decode(message.payload()).map(|number| number as usize);
                    check_order(&truth, self.run, &truth.runs[self.run].feeds[index], publisher, number);
                    check_revoked(&truth, self.run, publisher, truth.runs[publisher].sent[number]);

                    truth.runs[self.run].feeds[index].received.entry(publisher).or_default().push(number);
                }
                notice => {
                    crate::log::note(format_args!("{notice:?} for the messages of host{source}"));
                    check_notice(&truth, self.run, source, &notice);

                    let feed = &mut truth.runs[self.run].feeds[index];
                    match notice {
                        Event::Lagged(count) => feed.lagged += count,
                        _ => feed.last_gap_notice = Some(now()),
                    }
                }
            }
        }
        bail!("a subscription has ended: {:?}", subscription.end_reason())
    }

    pub(super) async fn publish_acked(self) -> Result<()> {
        let topic = format!("acked.{}", self.host);

        loop {
            let number = truth().acked.len();
            truth().acked.push(Acked::default());

            let sent = now();
            let message = self.client.message(&topic).payload(encode(&[number as u64]));
            self.record_report(number, sent, &message.acked(Duration::from_secs(5)).await);

            if !pause_before(Phase::Ending, Duration::from_secs(30)).await {
                return Ok(());
            }
        }
    }

    fn record_report(&self, number: usize, sent: Duration, report: &Result<Report, PublishError>) {
        let mut truth = truth();
        if let Ok(report) = report {
            truth.acked[number].delivered = report.delivered;
            check_report(&truth, self.run, sent, report);
        }

        // The first node of a realm cannot know that it is the first.
        let has_met_others = !truth.runs[self.run].last_listed.is_empty();
        if has_met_others && !report.as_ref().is_ok_and(Report::is_complete) {
            disturbance(&truth, self.run, || format!("{report:?}"));
        }
    }

    pub(super) async fn confirm(self, source: HostId) -> Result<()> {
        let mut subscription = self.client.subscribe(format!("acked.{source}")).await?;

        while let Some(event) = subscription.next().await {
            if let Event::Message(message) = event {
                let [number] = decode(message.payload());
                truth().acked[number as usize].readers += 1;
            }
        }
        bail!("a subscription has ended: {:?}", subscription.end_reason())
    }

    pub(super) async fn steer(self) -> Result<()> {
        let hosts = truth().plan.hosts.clone();
        let robots: Vec<_> = (0..hosts.len()).filter(|robot| hosts[*robot].steered_by == Some(self.host)).collect();

        while !robots.is_empty() && truth().phase < Phase::Recovery {
            for robot in &robots {
                let command =
                    self.client.message(format!("steer.{robot}")).payload(encode(&[now().as_micros() as u64]));
                command.ttl(TIME_TO_LIVE).priority(200).publish().await?;
            }
            sleep(Duration::from_millis(200)).await;
        }
        Ok(())
    }

    pub(super) async fn obey(self) -> Result<()> {
        let mut subscription = self.client.subscribe(format!("steer.{}", self.host)).await?;

        while let Some(event) = subscription.next().await {
            if let Event::Message(command) = event {
                let [sent] = decode(command.payload());
                check_age(&truth(), self.run, Duration::from_micros(sent));
                truth().runs[self.run].commands += 1;
            }
        }
        bail!("a subscription has ended: {:?}", subscription.end_reason())
    }
}
