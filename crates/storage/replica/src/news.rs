//! Lets a task wait for anything that bears on whether the realm has a store, and where.

use std::sync::Arc;

use futures::future::OptionFuture;
use sinew_membership::view::RealmView;
use tokio::sync::watch;

use crate::seen::Seen;
use crate::shared::{Local, Shared, View};

pub(crate) struct News {
    members: Option<watch::Receiver<()>>,
    realm: watch::Receiver<Arc<RealmView>>,
    replica: watch::Receiver<Local>,
    leader: watch::Receiver<View>,
    seen: watch::Receiver<Seen>,
}

impl News {
    /// Call it before reading the facts, so that no change is missed.
    pub(crate) fn of(shared: &Shared) -> Self {
        Self {
            members: shared.network.as_ref().map(|network| network.changes()),
            realm: shared.watch_realm(),
            replica: shared.local.subscribe(),
            leader: shared.view.subscribe(),
            seen: shared.seen.subscribe(),
        }
    }

    /// Cancel safe.
    pub(crate) async fn next(&mut self) {
        tokio::select! {
            Some(Ok(())) = OptionFuture::from(self.members.as_mut().map(watch::Receiver::changed)) => {}
            Ok(()) = self.realm.changed() => {}
            Ok(()) = self.replica.changed() => {}
            Ok(()) = self.leader.changed() => {}
            Ok(()) = self.seen.changed() => {}
            else => std::future::pending().await,
        }
    }
}
