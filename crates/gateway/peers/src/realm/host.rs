//! Connects the node's [`Join`] to the membership task, pub/sub and discovery.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use sinew_join::{Host, Join, JoinParts, SETTLE_TIME};
use sinew_membership::Record;
use sinew_membership::knowledge::Standing;
use sinew_pubsub::{PubSub, RealmInterest};
use sinew_wire::PeerId;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use crate::realm::context::Context;
use crate::realm::driver::{Command, request};

/// Call it before the membership starts.
pub(crate) fn start_join(context: &Arc<Context>, pubsub: PubSub, commands: mpsc::Sender<Command>) -> Join {
    let (join, following) = Join::start(JoinParts {
        config: context.config.join.clone(),
        invitation: Arc::clone(&context.config.access.invitation),
        overlay: context.overlay.clone(),
        knowledge: context.knowledge.clone(),
        tags: context.tags.clone(),
        started: context.started,
        host: Box::new(MeshHost { context: Arc::clone(context), pubsub, commands: commands.clone() }),
    });

    // Spreads the news of this node at full speed, once something depends on it.
    let shared = Arc::clone(context);
    context.spawn(async move {
        let spreading = async { _ = request(&commands, |answer| Command::Hurry { limit: SETTLE_TIME, answer }).await };
        shared.arrival.when_wanted(spreading).await;
    });
    context.spawn(following);
    join
}

#[derive(Debug)]
struct MeshHost {
    context: Arc<Context>,
    pubsub: PubSub,
    commands: mpsc::Sender<Command>,
}

impl Host for MeshHost {
    fn members(&self) -> Vec<Arc<Record>> {
        self.context.members.records()
    }

    fn member(&self, peer: &PeerId) -> Option<Arc<Record>> {
        self.context.members.get(peer).map(|member| member.record.load_full())
    }

    fn member_count(&self) -> usize {
        self.context.members.len()
    }

    fn members_changed(&self) -> watch::Receiver<()> {
        self.context.members.watchers.subscribe()
    }

    fn announce(&self, standing: Standing) {
        // A member may just have said what the lost nodes had subscribed to.
        self.context.tell_lost_nodes(&self.pubsub, Instant::now());
        self.pubsub.set_realm_interest(match standing {
            Standing::Searching | Standing::Rejoining | Standing::MayBeCutOff(_) => RealmInterest::Unknown,
            Standing::CatchingUp => RealmInterest::Arriving,
            Standing::Met => RealmInterest::Known,
        });
    }

    fn settle(&self, limit: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async move { _ = request(&self.commands, |answer| Command::SettleJoin { limit, answer }).await })
    }

    fn learn_absent(&self, member: Option<PeerId>) -> JoinHandle<()> {
        let context = Arc::clone(&self.context);
        self.context.spawn(async move {
            let Some(member) = member else { return };
            let absent = context.discovery.ask_for_absent(member).await;
            let now = Instant::now();
            context.learn(|knowledge| absent.into_iter().for_each(|absent| knowledge.reported(absent, now)));
        })
    }
}
