//! Passes each notice of a peer to the step that handles it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use sinew_wire::Refusal;
use sinew_wire::call::Notice;

use crate::calls::id::Attempt;
use crate::calls::link::{CallLink, PeerKind};
use crate::calls::router::Router;
use crate::calls::waiting::Offer;
use crate::calls::wants::Asker;
use crate::choice::InstanceId;

impl Router {
    /// An error closes the connection.
    pub(crate) fn notice(
        self: &Arc<Self>,
        link: &Arc<CallLink>,
        notice: Notice<'_>,
        now: Instant,
    ) -> Result<(), Refusal> {
        let asker = || Asker::OtherNode(Arc::downgrade(link));

        match (link.kind, notice) {
            (PeerKind::Client { session }, Notice::Held { lease, slots }) => {
                link.set_returns_calls();
                self.held(session, lease, slots, now);
            }
            (PeerKind::Node, Notice::Waiting { call }) => self.set_waiting(link, Attempt::of_number(call), true, now),
            (PeerKind::Node, Notice::Started { call }) => self.set_waiting(link, Attempt::of_number(call), false, now),
            (PeerKind::Node, Notice::Silent { call }) => self.repeat(link, Attempt::of_number(call), now),
            (PeerKind::Node, Notice::Recall { call }) => {
                let own = |id| self.table.update(id, |call| call.came_from(link).then_some(call.attempt().id));
                if let Some(attempt) = link.call(call).and_then(own) {
                    self.give_back(attempt, now);
                }
            }
            (PeerKind::Node, Notice::Want { instance, calls, waited_ms }) => {
                self.wanted(instance, asker(), calls, Duration::from_millis(waited_ms.into()), now);
            }
            (PeerKind::Node, Notice::Offer { instance, slots, after_ms, name }) => {
                let from = InstanceId { node: link.peer, id: instance };
                self.offered(name, Offer { from, slots, after: Duration::from_millis(after_ms.into()) }, now);
            }
            (PeerKind::Node, Notice::Decline { instance, slots }) => self.declined(instance, &asker(), slots, now),
            _ => return Err(Refusal::Protocol("a call notice that this kind of peer may not send".to_owned())),
        }
        Ok(())
    }
}
