//! Chooses the members whose failure this node has to notice soonest. All others are probed at the pace of an idle realm.

use std::time::{Duration, Instant};

use sinew_membership::Tag;
use sinew_wire::PeerId;

use crate::realm::context::Context;
use crate::realm::member::Member;

/// For how long a member stays a partner after it has come up, and after the last message or call.
const RECENT: Duration = Duration::from_secs(10);

/// The members that this node exchanges traffic with, and the other replicas if it has one.
pub(super) fn of(context: &Context, now: Instant) -> Vec<PeerId> {
    // A large realm has connections only between neighbours, so it leaves all probes to these.
    if context.overlay.neighbours().is_some() {
        return Vec::new();
    }

    let has_replica = context.tags.borrow().has(Tag::Replica);
    let is_partner = |member: &Member| {
        now < member.activity.last_of_clients() + RECENT
            || member.is_busy()
            || (has_replica && Tag::Replica.is_in(&member.record.load().info))
    };

    context.members.list().iter().filter(|member| is_partner(member)).map(|member| member.peer).collect()
}
