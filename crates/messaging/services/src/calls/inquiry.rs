//! Calls that the provider's SDK answers itself. They must reach an instance that is busy or takes no calls, so they pass
//! by the balancer and the provider's queue, and count in no statistics.

use std::sync::Arc;
use std::time::Instant;

use sinew_access::Verb;
use sinew_wire::call::{Flags, Inquiry, Request, refused_body};
use sinew_wire::{Features, Refusal};

use crate::calls::call::Stage;
use crate::calls::id::Attempt;
use crate::calls::link::CallLink;
use crate::calls::provider::LocalProvider;
use crate::calls::replies::refused;
use crate::calls::router::Router;
use crate::choice::InstanceId;

/// Checks what a client's inquiry needs besides the permission to call.
pub(crate) fn check(link: &CallLink, request: &Request<'_>, inquiry: Inquiry) -> Result<(), Refusal> {
    if request.flags != Flags::INSTANCE || link.is_bridge {
        return Err(Refusal::Unavailable(
            "an inquiry must name an instance of this realm, and have no other flag".into(),
        ));
    }
    match inquiry {
        Inquiry::Describe => Ok(()),
        Inquiry::SetWeight => Ok(link.permit.check(Verb::Manage, "$admin")?),
    }
}

impl Router {
    /// Sends an inquiry to the instance that it names.
    pub(crate) fn inquire(self: &Arc<Self>, attempt: Attempt, id: InstanceId, now: Instant) {
        if id.node != self.node {
            self.table.with(attempt, |call| call.on_wait(Stage::AwaitingLink { node: id.node, target: id.id }));
            return self.send_to_node(attempt, id, now);
        }
        match self.instance(id.id) {
            Some(instance) => self.inquire_here(attempt, &instance, now),
            None => self.provider_gone(attempt, now),
        }
    }

    pub(crate) fn inquire_here(self: &Arc<Self>, attempt: Attempt, instance: &LocalProvider, now: Instant) {
        let stage = Stage::AwaitingLink { node: self.node, target: instance.lease.into() };
        self.table.with(attempt, |call| call.on_wait(stage));
        self.dispatch_to_node(attempt, &instance.link, now);
    }

    /// Ends the call if it is an inquiry that this peer could not read. Returns whether it did.
    pub(crate) fn refuse_inquiry(self: &Arc<Self>, attempt: Attempt, link: &CallLink, now: Instant) -> bool {
        let why = if link.is_bridge {
            "that instance is in another realm"
        } else if !link.features.contains(Features::RELEASE_0_2_0) {
            "that instance has an SDK from before release 0.2.0"
        } else {
            return false;
        };

        let is_inquiry = self.table.with(attempt, |call| call.spec().inquiry.is_some()) == Some(true);
        if is_inquiry {
            self.end_call(attempt, &refused(&refused_body(&Refusal::Unavailable(why.to_owned()))), now);
        }
        is_inquiry
    }
}
