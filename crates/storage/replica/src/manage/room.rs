//! Says when a replica without room should delete its files and copy the log anew.
//!
//! A full replica gets no batches, and so never learns of the deletes that would free its disk.

use std::time::{Duration, Instant};

use sinew_connection::clock;
use sinew_store::{Directory, Space};

use super::calls::{Call, call};
use super::locate;
use crate::health::is_behind;
use crate::shared::{REQUEST_TIMEOUT, Shared, blocking};
use crate::status::{Status, StoreRequest};

/// A replica that has got the deletes starts to free space by itself within this time.
const PATIENCE: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct FullDisk {
    /// The time and the free bytes of the last look, and whether a new copy would have helped then.
    last: Option<(Instant, u64, bool)>,
}

impl FullDisk {
    /// Whether a new copy would have helped twice in a row, and nothing was freed in between.
    pub(super) async fn needs_new_copy(&mut self, shared: &Shared, directory: &Directory) -> bool {
        let Some(space) = directory.lasting_space().ok().filter(|space| space.is_low()) else {
            self.last = None;
            return false;
        };
        if self.last.is_some_and(|(at, ..)| clock::since(at) < PATIENCE) {
            return false;
        }

        let helps = new_copy_helps(shared, directory).await;
        let before = self.last.replace((clock::now(), space.free, helps));
        helps && before.is_some_and(|(_, free, helped)| helped && space.free <= free)
    }
}

/// Whether the leader's files would fit in the place of these, and a majority has everything without them.
pub(super) async fn new_copy_helps(shared: &Shared, directory: &Directory) -> bool {
    let ask = async {
        let id = shared.log_id().filter(|_| !shared.is_leading())?;
        let leader = locate::ask_replicas(shared, |info| info.leading).await?;
        // It fails unless that node has the same log, and a majority confirms it.
        call::<bool>(shared, leader, &Call::IsMember(id)).await.ok()?;
        call::<Status>(shared, leader, &Call::Operator(StoreRequest::Status)).await.ok()
    };
    let Ok(Some(status)) = tokio::time::timeout(REQUEST_TIMEOUT, ask).await else { return false };

    let directory = directory.clone();
    let emptied = blocking(move || {
        let space = directory.space()?;
        Ok(Space { free: space.free + directory.own_bytes()?, ..space })
    });
    emptied.await.is_ok_and(|space| fits(&status, space)) && is_safe_without(&status, &shared.config.node.to_string())
}

/// With a margin, so that the new copy is not full again at once.
fn fits(status: &Status, space: Space) -> bool {
    status.bytes + status.index_bytes + space.reserve() / 4 <= space.spare()
}

fn is_safe_without(status: &Status, node: &str) -> bool {
    let voters = || status.replicas.iter().filter(|it| matches!(it.role.as_str(), "leader" | "follower"));
    let current = voters().filter(|it| it.node != node && !is_behind(it)).count();
    status.problem.is_none() && current > voters().count() / 2
}

#[test]
fn files_are_given_up_only_while_a_majority_has_everything() {
    use crate::status::ReplicaStatus;

    let replica = |(node, role): (&str, &str)| ReplicaStatus {
        node: node.to_owned(),
        role: role.to_owned(),
        up: true,
        ..ReplicaStatus::default()
    };
    let replicas = [("a", "leader"), ("b", "follower"), ("c", "follower"), ("d", "spare")].map(replica);
    let mut status = Status { replicas: replicas.into(), ..Status::default() };
    assert!(is_safe_without(&status, "c"));

    status.replicas[1].lagging = true;
    assert!(!is_safe_without(&status, "c"));
    assert!(is_safe_without(&status, "b"));
}
