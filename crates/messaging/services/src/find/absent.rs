//! Tells a node that has just joined which nodes had become unreachable before it came, and what they provided.
//!
//! The membership does not pass on failed members. Without this exchange, a short script would take its list of
//! providers for complete, while every node that has run for longer knows that a provider is missing. And a restarted node would suspect
//! each unreachable member of its last run of having every service.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_connection::clock;
use sinew_membership::knowledge::AbsentMember;
use sinew_wire::PeerId;
use tracing::debug;

use crate::find::fetch::request_with_retry;
use crate::find::protocol::{Absent, Answer, MAX_ABSENT, MAX_ANSWER, Question};
use crate::find::state::DiscoveryState;

/// How long a near member may take to answer.
const ANSWER_TIME: Duration = Duration::from_secs(2);

/// Stands among the services of a node that may have got clients with any name. No service can have this name.
const ANY_NAME: &str = "$any";

impl DiscoveryState {
    /// The answer to [`Question::Absent`].
    pub(crate) fn absent_nodes(&self, now: Instant) -> Bytes {
        let mut room = MAX_ANSWER / 2;

        let entry = |AbsentMember { node, mut services, may_have_any_name, age }| {
            if let Some(names) = services.as_mut().filter(|_| may_have_any_name) {
                names.insert(ANY_NAME.to_owned());
            }

            // A node whose names do not fit counts for every service.
            let names = services.filter(|names| {
                let left = room.checked_sub(names.iter().map(|name| name.len() + 8).sum());
                room = left.unwrap_or(room);
                left.is_some()
            });
            Absent { node, services: names, age_ms: u32::try_from(age.as_millis()).unwrap_or(u32::MAX) }
        };

        // The nodes without services must not crowd out the others.
        let has_none = |absent: &AbsentMember| absent.services.as_ref().is_some_and(BTreeSet::is_empty);
        let (without_services, mut absent): (Vec<_>, Vec<_>) = self.knowledge.borrow().absent(now).partition(has_none);
        absent.extend(without_services);

        Answer::Absent(absent.into_iter().take(MAX_ABSENT).map(entry).collect()).encode()
    }

    /// See [`crate::find::Discovery::learn_absent`].
    pub(crate) async fn learn_absent(&self, member: PeerId) {
        let Some(network) = self.network.as_deref() else { return };
        let limit = self.patience(ANSWER_TIME, &[member]);
        let Ok(answer) = request_with_retry(network, member, Question::Absent.encode(), limit).await else {
            return debug!(%member, "a member has not said which nodes are unreachable");
        };
        let Ok(absent) = Answer::decode_absent(&answer) else { return self.counts.answers_refused.inc() };

        let now = clock::now();
        self.knowledge.send_modify(|knowledge| {
            for Absent { node, mut services, age_ms } in absent {
                let may_have_any_name = services.as_mut().is_none_or(|names| names.remove(ANY_NAME));
                let age = Duration::from_millis(age_ms.into());
                knowledge.reported(AbsentMember { node, services, may_have_any_name, age }, now);
            }
        });
    }
}
