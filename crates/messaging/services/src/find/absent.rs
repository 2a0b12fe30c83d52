//! Tells a node that has just joined which nodes had become unreachable before it came, and what they provided and
//! subscribed to.
//!
//! The membership does not pass on failed members. Without this exchange, a short script would take its list of
//! providers for complete, while every node that has run for longer knows that a provider is missing. And a restarted node would suspect
//! each unreachable member of its last run of having every service.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_membership::knowledge::{AbsentMember, Subscriptions};
use sinew_wire::PeerId;
use tracing::debug;

use crate::find::fetch::request_with_retry;
use crate::find::protocol::{Absent, Answer, MAX_ABSENT, MAX_ANSWER, Question};
use crate::find::state::DiscoveryState;

/// How long a near member may take to answer.
const ANSWER_TIME: Duration = Duration::from_secs(2);

/// Stands among the services of a node that may have got clients with any name. No service can have this name.
const ANY_NAME: &str = "$any";

/// Stands among them if the node's subscriptions are known. It is also the prefix of each, with the pattern and the
/// queue group after a [`SEPARATOR`] each.
const SUBSCRIBED: &str = "$subscribed";
const SEPARATOR: char = '\0';

fn to_names(subscriptions: Subscriptions) -> BTreeSet<String> {
    let name = |(pattern, group): (String, Option<String>)| {
        format!("{SUBSCRIBED}{SEPARATOR}{pattern}{SEPARATOR}{}", group.unwrap_or_default())
    };
    subscriptions.into_iter().map(name).chain([SUBSCRIBED.to_owned()]).collect()
}

fn take_subscriptions(names: &mut BTreeSet<String>) -> Option<Subscriptions> {
    let are_known = names.remove(SUBSCRIBED);
    let subscription = |name: String| {
        let (pattern, group) = name.split_once(SEPARATOR)?.1.split_once(SEPARATOR)?;
        Some((pattern.to_owned(), Some(group.to_owned()).filter(|group| !group.is_empty())))
    };

    let subscribed: BTreeSet<_>;
    (subscribed, *names) = std::mem::take(names).into_iter().partition(|name| name.starts_with(SUBSCRIBED));
    are_known.then(|| subscribed.into_iter().filter_map(subscription).collect())
}

impl DiscoveryState {
    /// The answer to [`Question::Absent`].
    pub(crate) fn absent_nodes(&self, now: Instant) -> Bytes {
        let (mut room, mut room_for_subscriptions) = (MAX_ANSWER / 2, MAX_ANSWER / 8);
        let fits = |names: &BTreeSet<String>, room: &mut usize| {
            let left = room.checked_sub(names.iter().map(|name| name.len() + 8).sum());
            *room = left.unwrap_or(*room);
            left.is_some()
        };

        let entry = |AbsentMember { node, mut services, subscriptions, may_have_any_name, age }| {
            if let Some(names) = services.as_mut().filter(|_| may_have_any_name) {
                names.insert(ANY_NAME.to_owned());
            }

            // A node whose names do not fit counts for every service, or for every topic.
            let mut names = services.filter(|names| fits(names, &mut room));
            if let Some(names) = names.as_mut() {
                let subscriptions = subscriptions.map(to_names).filter(|more| fits(more, &mut room_for_subscriptions));
                names.extend(subscriptions.into_iter().flatten());
            }
            Absent { node, services: names, age_ms: u32::try_from(age.as_millis()).unwrap_or(u32::MAX) }
        };

        // The nodes without services must not crowd out the others.
        let has_none = |absent: &AbsentMember| absent.services.as_ref().is_some_and(BTreeSet::is_empty);
        let (without_services, mut absent): (Vec<_>, Vec<_>) = self.knowledge.borrow().absent(now).partition(has_none);
        absent.extend(without_services);

        Answer::Absent(absent.into_iter().take(MAX_ABSENT).map(entry).collect()).encode()
    }

    /// See [`crate::find::Discovery::ask_for_absent`].
    pub(crate) async fn ask_for_absent(&self, member: PeerId) -> Option<Vec<AbsentMember>> {
        let limit = self.patience(ANSWER_TIME, &[member]);
        let answer = request_with_retry(self.network.as_deref()?, member, Question::Absent.encode(), limit).await;
        let answer =
            answer.inspect_err(|_| debug!(%member, "a member has not said which nodes are unreachable")).ok()?;
        let absent = Answer::decode_absent(&answer).inspect_err(|_| self.counts.answers_refused.inc()).ok()?;

        let read = |Absent { node, mut services, age_ms }| {
            let may_have_any_name = services.as_mut().is_none_or(|names| names.remove(ANY_NAME));
            let subscriptions = services.as_mut().and_then(take_subscriptions);
            AbsentMember { node, services, subscriptions, may_have_any_name, age: Duration::from_millis(age_ms.into()) }
        };
        Some(absent.into_iter().map(read).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscriptions_travel_among_the_services() {
        let subscriptions =
            Subscriptions::from([("a.>".to_owned(), None), ("jobs".to_owned(), Some("pool".to_owned()))]);
        for known in [Some(subscriptions), Some(Subscriptions::new()), None] {
            let mut names = BTreeSet::from(["db.main".to_owned()]);
            names.extend(known.clone().into_iter().flat_map(to_names));

            assert_eq!(take_subscriptions(&mut names), known);
            assert_eq!(names, BTreeSet::from(["db.main".to_owned()]));
        }
    }
}
