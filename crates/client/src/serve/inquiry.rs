//! Answers the calls that are for the SDK, and not for the handler.

use sinew_wire::call::{Inquiry, MAX_CHUNK, Request, Status, refused_body};
use sinew_wire::{DecodeError, Refusal, Serve, rollout};

use crate::schema::Description;
use crate::serve::procedure::Procedure;
use crate::services::lease::Offer;
use crate::state::{MAX_BATCH_BYTES, State};

impl State {
    /// The status and the body of the reply to an inquiry for the procedure with this lease.
    pub(crate) fn answer_inquiry(
        &mut self,
        inquiry: Inquiry,
        request: &Request<'_>,
        lease: u32,
        procedure: &Procedure,
    ) -> (Status, Vec<u8>) {
        // Inquiries take no slot, so nothing else limits how many answers they queue.
        if self.batch.len() > MAX_BATCH_BYTES {
            return (Status::Overloaded, Vec::new());
        }

        let answer = match inquiry {
            Inquiry::Describe => describe(procedure),
            Inquiry::SetWeight => self.set_weight(lease, request.body).map(|()| Vec::new()),
        };
        match answer {
            Ok(body) => (Status::Ok, body),
            Err(why) => (Status::Refused, refused_body(&Refusal::Unavailable(why))),
        }
    }

    /// Changes all procedures with the name and version of this lease, because a caller cannot tell them apart.
    fn set_weight(&mut self, lease: u32, text: &[u8]) -> Result<(), String> {
        let weight = rollout::parse_weight(&String::from_utf8_lossy(text)).map_err(|error| error.to_string())?;
        let Some(Offer::Procedure(named, _)) = self.leases.get(&lease).map(|lease| &lease.offer) else {
            return Err("that instance is stopping".to_owned());
        };

        let mut changed = Vec::new();
        for lease in self.leases.values() {
            if let Offer::Procedure(serve, procedure) = &lease.offer
                && serve.name == named.name
                && rollout::version_of(&serve.metadata) == rollout::version_of(&named.metadata)
            {
                check_room(serve, weight).map_err(|error| format!("its metadata has no room for a weight: {error}"))?;
                changed.push((lease, procedure));
            }
        }

        tracing::info!(procedure = named.name, weight, "an operator has changed the weight");
        changed.iter().for_each(|(_, procedure)| procedure.set_weight(weight));
        let frames: Vec<_> = changed.iter().flat_map(|(lease, _)| lease.request()).collect();
        frames.iter().for_each(|frame| self.send_if_up(frame));
        Ok(())
    }
}

fn describe(procedure: &Procedure) -> Result<Vec<u8>, String> {
    let host = hostname::get().ok().map(|name| name.to_string_lossy().into_owned());
    let (about, schema) = (procedure.default_about.clone(), procedure.schema.clone());
    let description = Description { about, version: None, host, health: procedure.health(), schema };

    // The answer is one frame, of which the largest schema leaves only a little.
    match serde_json::to_vec(&description) {
        Ok(json) if json.len() > MAX_CHUNK => serde_json::to_vec(&Description { about: None, ..description }),
        encoded => encoded,
    }
    .map_err(|error| error.to_string())
}

fn check_room(serve: &Serve, weight: u16) -> Result<(), DecodeError> {
    let mut serve = serve.clone();
    rollout::set_weight(&mut serve.metadata, weight);
    serve.validate()
}
