//! Retained values. Each host sets and deletes values of its own, and has a view of those of all hosts.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use rand::RngExt;
use sinew_client::{Message, View};

use super::{Program, changes, decode, encode, pause_before};
use crate::kernel::clock::now;
use crate::rules::complete::check_values;
use crate::truth::{DELETED, Phase, Write, truth};

/// A value is deleted instead of getting a higher version, and the host goes on with a new topic.
const LAST_VERSION: u64 = 4;

impl Program {
    pub(super) async fn set_values(self) -> Result<()> {
        let large_values = if self.run == 0 { truth().plan.large_values } else { 0 };
        for number in 0..large_values {
            self.set(format!("config.large.{number}"), 1, 4_096).await?;
        }

        loop {
            let (topic, version) = self.next_write();
            self.set(topic, version, 100).await?;

            if !pause_before(Phase::Recovery, Duration::from_secs(30)).await {
                return Ok(());
            }
        }
    }

    fn next_write(&self) -> (String, u64) {
        let truth = truth();
        let topics = (0..).map(|number| format!("config.{}.{number}", self.host));
        let mut versions = topics.map(|topic| (truth.values.get(&topic).map_or(0, |last| last.version), topic));

        let (version, topic) = versions.find(|(version, _)| *version != DELETED).expect("the topics do not end");
        (topic, if version == LAST_VERSION { DELETED } else { version + 1 })
    }

    async fn set(&self, topic: String, version: u64, bytes: usize) -> Result<()> {
        let mut payload = Vec::new();
        if version != DELETED {
            // Random, so that compression does not shrink it.
            payload = encode(&[version]);
            payload.resize(bytes, 0);
            rand::rng().fill(&mut payload[8..]);
        }

        truth().values.insert(topic.clone(), Write { run: self.run, version });
        Ok(self.client.message(topic).payload(payload).retain().publish().await?)
    }

    pub(super) async fn follow_values(self) -> Result<()> {
        let mut view = self.client.retained("config.>").await?;
        self.record_values(&view);

        loop {
            check_values(&truth(), self.run);
            if changes(&mut view).await? {
                self.record_values(&view);
            }
        }
    }

    fn record_values(&self, view: &View<Message>) {
        let entries = view.entries();
        let shown: BTreeMap<_, _> =
            entries.iter().map(|value| (value.topic(), decode::<1>(value.payload())[0])).collect();

        let mut truth = truth();
        let run = &mut truth.runs[self.run];
        if std::mem::replace(&mut run.are_values_complete, view.is_complete()) != view.is_complete() {
            run.values_changed = now();
            crate::log::note(format_args!("view of {} retained values, complete: {}", shown.len(), view.is_complete()));
        }

        for topic in shown.keys() {
            if !run.values.contains_key(*topic) {
                run.values.insert((*topic).to_owned(), Vec::new());
            }
        }

        for (topic, versions) in &mut run.values {
            let version = shown.get(topic.as_str()).copied().unwrap_or(DELETED);
            if versions.last().is_none_or(|(last, _)| *last != version) {
                versions.push((version, now()));
            }
        }
    }
}
