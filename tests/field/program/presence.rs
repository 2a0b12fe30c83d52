//! Presence. Each program has one user at a time, whose state changes, and a view of all users.

mod roaming;
mod visitors;

use std::time::Duration;

use anyhow::Result;
use sinew_client::{Presence, Service, View};

use super::{Program, changes, pause_before};
use crate::kernel::clock::now;
use crate::rules::complete::check_presence;
use crate::truth::{Instance, Phase, truth};

/// A user leaves after this many updates, and another user comes.
const UPDATES: usize = 2;

impl Program {
    pub(super) async fn announce(self) -> Result<()> {
        for user in 0.. {
            let name = format!("room.host{}.run{}.user{user}", self.host, self.run);
            let announcement = self.client.announce(Service::new(&name).metadata("state", "0")).await?;
            truth().instances.insert(name.clone(), Instance { run: self.run, states: vec![now()], withdrawn: None });

            for state in 1.. {
                if !pause_before(Phase::Recovery, Duration::from_secs(40)).await {
                    return Err(announcement.ended().await.into());
                }
                if state > UPDATES {
                    break;
                }

                announcement.update([("state", state.to_string())]).await?;
                truth().instances.entry(name.clone()).and_modify(|instance| instance.states.push(now()));
            }

            truth().instances.entry(name).and_modify(|instance| instance.withdrawn = Some(now()));
            announcement.withdraw().await?;
        }
        Ok(())
    }

    pub(super) async fn follow_presence(self) -> Result<()> {
        tokio::try_join!(self.follow_room(), self.follow_lobby(), self.host_visitor())?;
        Ok(())
    }

    async fn follow_room(&self) -> Result<()> {
        let mut view = self.client.presence("room.").await?;
        self.record_presence(&view);

        loop {
            check_presence(&truth(), self.run);
            if changes(&mut view).await? {
                self.record_presence(&view);
            }
        }
    }

    fn record_presence(&self, view: &View<Presence>) {
        let state =
            |user: &Presence| user.get("state").and_then(|state| state.parse().ok()).expect("a user has a state");
        let users = view.entries().into_iter().map(|user| (state(&user), user.name));

        let mut truth = truth();
        let run = &mut truth.runs[self.run];
        run.presence = users.map(|(state, name)| (name, state)).collect();
        if std::mem::replace(&mut run.is_presence_complete, view.is_complete()) != view.is_complete() {
            run.presence_changed = now();

            // The rules must know which members have come only after this change.
            if view.is_complete() {
                self.look.notify_one();
            }
            crate::log::note(format_args!("view of {} users, complete: {}", view.len(), view.is_complete()));
        }
    }
}
