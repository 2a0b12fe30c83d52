//! Routes that belong to one publisher and are not cached: without its own subscriptions, or to a single node.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use sinew_topic::Topic;

use super::{Interested, Matched, Part, Plan, Route, are_joined};
use crate::client::ClientState;
use crate::node::Remote;
use crate::reach::NodeInterest;
use crate::subscription::Subscription;

fn is_echo(local: &Subscription, publisher: &Arc<ClientState>) -> bool {
    local.spec.no_local && Arc::ptr_eq(&local.client, publisher)
}

impl Route {
    /// The route for the messages of `client`, if it differs because of subscriptions with `no_local`.
    #[inline]
    pub(crate) fn without_echo(&self, client: &Arc<ClientState>) -> Option<Arc<Self>> {
        self.rebuild_without(self.with_echo.as_ref()?, client)
    }

    /// Whether it does.
    fn has_echo(&self, client: &Arc<ClientState>) -> bool {
        self.with_echo.as_ref().is_some_and(|matched| matched.local.iter().any(|local| is_echo(local, client)))
    }

    #[cold]
    fn rebuild_without(&self, matched: &Matched, client: &Arc<ClientState>) -> Option<Arc<Self>> {
        let mut matched = self.has_echo(client).then(|| matched.clone())?;
        matched.local.retain(|local| !is_echo(local, client));
        Some(self.rebuild(matched))
    }

    /// The route to one part of the subscribers other than `client`, if it differs. `matched` finds them again.
    pub(crate) fn only(
        &self,
        part: &Part,
        client: &Arc<ClientState>,
        matched: impl Fn() -> Matched,
    ) -> Option<Arc<Self>> {
        let is_meant = |group: Option<&str>| match (part, group) {
            (Part::Group(meant), Some(group)) => **meant == *group || are_joined(meant, group),
            (part, group) => matches!(part, Part::Direct) && group.is_none(),
        };
        let has_direct = self.matched() > self.groups.len() as u64;
        if self.groups.iter().all(|group| is_meant(Some(&group.name))) && (is_meant(None) || !has_direct) {
            return None;
        }
        let mut matched = matched();
        matched
            .local
            .retain(|local| is_meant(local.group().map(|name| &**name)) && !Arc::ptr_eq(&local.client, client));
        matched.stored.take_if(|_| !is_meant(None));
        for other in &mut matched.remote {
            let interest = Arc::make_mut(&mut other.interest);
            interest.groups.retain(|(name, _)| is_meant(Some(name)));
            if !is_meant(None) {
                (interest.direct, interest.blocking) = (0, 0);
            }
        }
        Some(self.rebuild(matched))
    }

    /// The route without the direct subscriptions that ask for retained values. It is never current.
    pub(crate) fn without_retained_readers(&self, mut matched: Matched) -> Arc<Self> {
        matched.local.retain(|local| !local.spec.last || local.group().is_some() || local.is_suspended());
        self.rebuild_as(matched, u64::MAX)
    }

    fn rebuild(&self, matched: Matched) -> Arc<Self> {
        self.rebuild_as(matched, self.generation)
    }

    fn rebuild_as(&self, matched: Matched, generation: u64) -> Arc<Self> {
        let plan = Plan::new(&self.topic, Arc::clone(&self.shard), matched, self.starts.len() - 1);
        // A publisher that alternates between topics gets a new route each time, and must not always start with the
        // same member.
        let turn = self.counts.published.load(Ordering::Relaxed) as usize;
        plan.groups.iter().for_each(|group| group.set_turn(turn));

        let plan = Arc::new(Plan { generation, with_echo: None, ..plan });
        Arc::new(Self { topic: self.topic.clone(), counts: Arc::clone(&self.counts), plan })
    }

    /// The route of a reply to the node of its requester, if that is known, and to `matched`. It is never current.
    pub(crate) fn to_node(topic: Topic, remote: Option<Arc<Remote>>, mut matched: Matched, workers: usize) -> Self {
        let interest = Arc::new(NodeInterest { direct: 1, ..NodeInterest::default() });
        let node = remote.map(|remote| Interested {
            remote,
            pattern: topic.clone().into(),
            interest,
            owner: None,
            mark: None,
            is_watched: false,
        });
        matched.remote.extend(node);

        let plan = Plan { generation: u64::MAX, ..Plan::new(&topic, Arc::default(), matched, workers) };
        Self { topic, counts: Arc::default(), plan: Arc::new(plan) }
    }

    /// The direct subscriptions of one client, and one of its members in each queue group.
    pub(crate) fn of_client<'a>(&'a self, client: &'a Arc<ClientState>) -> impl Iterator<Item = &'a Arc<Subscription>> {
        let is_own = move |subscription: &&Arc<Subscription>| Arc::ptr_eq(&subscription.client, client);
        let members = self.groups.iter().filter_map(move |group| group.members.iter().find(is_own));
        self.direct.iter().filter(is_own).chain(members)
    }
}
