//! Tells the subscribers of a topic about messages that its publisher will not deliver.

use std::sync::Arc;

use sinew_observe::DropReason;
use sinew_topic::Topic;

use super::Publisher;
use crate::delivery::miss_all;
use crate::route::Audience;
use crate::run::{Run, Slice};

impl Publisher {
    /// Counts a run on one topic as missed by all its subscribers, on any node.
    pub fn discard(&self, run: Run, reason: DropReason) {
        let route = self.hub.route(&run.topic);
        miss_all(&self.hub, &route, &Slice::whole(Arc::new(run)), &Audience::Realm, reason);
    }

    /// Reports a gap of unknown size to the subscribers of a topic, on any node, and to one member of each group.
    pub fn report_gap(&self, topic: &Topic) {
        let route = self.hub.route(topic);
        route.direct.iter().for_each(|subscription| subscription.missed_some());

        let mut elsewhere: Vec<_> = route.away.iter().map(|(remote, to)| (remote, to)).collect();
        elsewhere.extend(route.remotes.iter().filter_map(|node| Some((&node.remote, node.direct.as_deref()?))));
        for group in &route.groups {
            match group.here() {
                Some(member) => member.missed_some(),
                None => elsewhere.extend(group.remotes.first().map(|node| (&node.remote, &*node.to))),
            }
        }

        for (remote, to) in elsewhere {
            to.listeners.iter().for_each(|listener| remote.missed_beyond(listener.clone(), None));
        }
    }
}
