//! Calls that name their provider.

use std::sync::Arc;
use std::time::Instant;

use sinew_wire::call::{Reply, Request, Status};

use crate::calls::id::Attempt;
use crate::calls::procedure::{Chosen, Procedure};
use crate::calls::router::Router;
use crate::choice::InstanceId;
use crate::find::{Provider, Providers, Scope};

impl Router {
    /// Sends an attempt to the instance that its request names, on whichever node that is now.
    pub(crate) fn route_to_instance(
        self: &Arc<Self>,
        attempt: Attempt,
        procedure: &Arc<Procedure>,
        request: &Request<'_>,
        all: Option<&Arc<Providers>>,
        excluded: &[InstanceId],
        now: Instant,
    ) {
        let is_named = |one: &Provider| one.instance == request.target && one.provider.public_key()[..] == *request.key;

        let chosen = match request.inquiry {
            None => procedure.choose_named(self.node_and_directory(), all, is_named, excluded, now),
            Some(_) => match procedure.find_named(self.node_and_directory(), all, is_named, now) {
                Some(id) => return self.inquire(attempt, id, now),
                None => Chosen::Unknown,
            },
        };
        match (chosen, all) {
            (Chosen::One(picked), _) => self.send(attempt, procedure, picked, now),
            (Chosen::Unavailable(unavailable), _) => self.none_available(attempt, procedure, unavailable, now),
            (_, None) => {
                // The caller's lookup may be newer than the cached set.
                self.directory.forget(&procedure.name);
                self.resolve(attempt, procedure, Scope::All);
            }
            (_, Some(all)) => {
                let reply = match all.unlisted.is_empty() {
                    true => Reply::failure(0, Status::NoProvider, "that instance does not provide it"),
                    false => Reply::failure(0, Status::NotSent, "that instance is on no node that answers"),
                };
                self.end_call(attempt, &reply, now);
            }
        }
    }
}
