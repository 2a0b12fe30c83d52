//! A change that can cost an existing consumer its messages needs `manage`, as removing the consumer does.
//!
//! The log knows no permissions, so the client's node reads the consumer before it proposes the change.

use bytes::Bytes;
use serde_json::Value;
use sinew_access::{Denied, Permit, Verb};
use sinew_wire::stream::{
    ConsumerDefinition, ConsumerDetails, ConsumerRef, ConsumerRules, Operation, Rejection, Request, Response,
    StreamKind,
};

use super::errand::{Errand, accepted};
use super::route::Router;

const LOWER_LIMIT: &str = "lowering the delivery limit";

/// An operation that is allowed or not, depending on the consumer's present settings.
#[derive(Debug)]
pub(super) struct ConsumerChange {
    permit: Permit,
    consumer: ConsumerRef,
    wanted: Wanted,
}

#[derive(Debug)]
enum Wanted {
    Definition(Box<ConsumerDefinition>),
    MaxDeliveries(u32),
}

impl ConsumerChange {
    /// `None` if the present settings do not matter.
    pub(super) fn of(permit: &Permit, operation: &Operation) -> Option<Self> {
        let (consumer, wanted) = match operation {
            Operation::DefineConsumer(consumer, definition) if definition.replaces.is_some() => {
                (consumer, Wanted::Definition(definition.clone()))
            }
            Operation::Consume { consumer, max_deliveries: Some(max), .. } => (consumer, Wanted::MaxDeliveries(*max)),
            _ => return None,
        };

        // An open list allows everything, but records what it would refuse.
        let lacks_manage = permit.permissions().check(Verb::Manage, &consumer.stream).reason.is_refusal();
        lacks_manage.then(|| Self { permit: permit.clone(), consumer: consumer.clone(), wanted })
    }

    /// Records a refusal. Cancel safe.
    pub(super) async fn check(&self, router: &Router) -> Result<(), Rejection> {
        let risk = match &self.wanted {
            Wanted::Definition(definition) => self.risk(&self.details(router).await?, definition),
            Wanted::MaxDeliveries(max) => self.lowers_limit(router, *max).await?.then_some(LOWER_LIMIT),
        };
        let Some(risk) = risk else { return Ok(()) };

        self.permit.check(Verb::Manage, &self.consumer.stream).map_err(|Denied(reason)| {
            let name = &self.consumer.name;
            Rejection::Denied(format!("{risk} of the consumer {name} needs the permission manage: {reason}"))
        })
    }

    /// Names the first part of a new definition that can drop messages.
    fn risk(&self, old: &ConsumerDetails, new: &ConsumerDefinition) -> Option<&'static str> {
        let rules = old.rules.clone().unwrap_or_default();
        // Whoever may use an ephemeral consumer may also remove it.
        if rules.ephemeral {
            return None;
        }

        let risks = [
            (self.consumer.config(new.filtered).filter != old.config.filter, "changing the filter"),
            (new.rules.ephemeral || idle_limit(&new.rules) < idle_limit(&rules), "shortening the life"),
            (new.max_deliveries < old.config.max_deliveries, LOWER_LIMIT),
            (new.rules.push != rules.push, "changing the deliver subject or group"),
            (new.rules.acks != rules.acks, "changing the ack policy"),
            (omits_payloads(&new.rules) && !omits_payloads(&rules), "leaving out the payloads"),
        ];
        risks.into_iter().find_map(|(applies, risk)| applies.then_some(risk))
    }

    async fn details(&self, router: &Router) -> Result<ConsumerDetails, Rejection> {
        let ConsumerRef { stream, name, .. } = &self.consumer;
        let request =
            Request::ConsumerDetails { stream: stream.clone(), name: Some(name.clone()), after: String::new() };
        let Response::ConsumerDetails(_, mut found, _) = read(router, request).await? else {
            return Err(interrupted());
        };

        found.pop().ok_or_else(|| Rejection::NoSuchConsumer(name.clone()))
    }

    /// Reads the listing, because a replica of 0.1.1 cannot be asked for one consumer.
    async fn lowers_limit(&self, router: &Router, max: u32) -> Result<bool, Rejection> {
        let mut next = Some(String::new());
        while let Some(after) = next {
            let request = Request::Consumers { stream: self.consumer.stream.clone(), after };
            let Response::Consumers(stream, consumers, more) = read(router, request).await? else {
                return Err(interrupted());
            };

            if let Some(old) = consumers.iter().find(|old| old.config.name == self.consumer.name) {
                // A queue comes with its consumer, so only its workers can set the limit.
                return Ok(stream.config.kind != StreamKind::Queue && max < old.config.max_deliveries);
            }
            next = more;
        }

        Ok(false)
    }
}

const fn idle_limit(rules: &ConsumerRules) -> u64 {
    if rules.idle_ms == 0 { u64::MAX } else { rules.idle_ms }
}

/// JetStream keeps this setting in the notes.
fn omits_payloads(rules: &ConsumerRules) -> bool {
    serde_json::from_str::<Value>(&rules.notes).is_ok_and(|notes| notes["headers_only"].as_bool() == Some(true))
}

async fn read(router: &Router, request: Request) -> Result<Response, Rejection> {
    accepted(router.ask(Errand::Read(request), Bytes::new()).await.response)
}

fn interrupted() -> Rejection {
    Rejection::Unavailable("the leader was lost".to_owned())
}
