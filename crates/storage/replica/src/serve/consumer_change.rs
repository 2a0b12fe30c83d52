//! Tells joining a consumer from creating it, and from a change that can cost it its messages.
//!
//! The log knows no permissions, so the client's node reads the consumer before it proposes the operation.

use bytes::Bytes;
use serde_json::Value;
use sinew_access::Operation as Row;
use sinew_wire::stream::{
    ConsumerConfig, ConsumerDefinition, ConsumerDetails, ConsumerRef, ConsumerRules, Operation, Rejection, Request,
    Response, StreamKind,
};

use super::authorize::Gate;
use super::errand::{Errand, accepted};
use super::route::Router;
use crate::host;

const LOWER_LIMIT: &str = "lowering the delivery limit";

/// Whether the consumer's present settings decide if the operation is allowed.
pub(super) fn needs_lookup(gate: Gate<'_>, operation: &Operation) -> bool {
    match operation {
        Operation::DefineConsumer(consumer, new) | Operation::Pause(consumer, new, _) => {
            new.replaces.is_some() && !gate.grants(Row::ChangeConsumer, consumer)
        }
        Operation::Consume { consumer, max_deliveries: Some(_), .. } => !gate.grants(Row::ChangeConsumer, consumer),
        Operation::Consume { consumer, .. } => !gate.grants(Row::AddConsumer, consumer),
        _ => false,
    }
}

/// Returns the operation to propose. Records a refusal. Cancel safe.
pub(super) async fn check(gate: Gate<'_>, operation: Operation, router: &Router) -> Result<Operation, Rejection> {
    let (consumer, risk) = match &operation {
        Operation::DefineConsumer(consumer, new) | Operation::Pause(consumer, new, _) => {
            let pauses = matches!(operation, Operation::Pause(..));
            (consumer, risk(consumer, &details(consumer, router).await?, new, pauses))
        }
        Operation::Consume { consumer, ack_wait, max_deliveries, .. } => {
            let old = settings(consumer, router).await?;
            let only_joins = old.as_ref().is_some_and(|(_, old)| {
                ack_wait.is_none_or(|wait| wait == old.ack_wait)
                    && max_deliveries.is_none_or(|max| max == old.max_deliveries)
            });
            if only_joins && !gate.grants(Row::AddConsumer, consumer) {
                // This has the same answer, but cannot create a consumer that was removed meanwhile.
                return Ok(Operation::Release { consumer: consumer.clone(), worker: host::random(), failed: false });
            }
            gate.on_consumer(Row::AddConsumer, consumer)?;

            // A queue comes with its consumer, so only its workers can set the limit.
            let is_lower = old
                .zip(*max_deliveries)
                .is_some_and(|((kind, old), max)| kind != StreamKind::Queue && max < old.max_deliveries);
            (consumer, is_lower.then_some(LOWER_LIMIT))
        }
        _ => return Ok(operation),
    };
    let Some(risk) = risk else { return Ok(operation) };

    match gate.on_consumer(Row::ChangeConsumer, consumer) {
        Err(Rejection::Denied(reason)) => {
            let name = &consumer.name;
            Err(Rejection::Denied(format!("{risk} of the consumer {name} needs the permission manage: {reason}")))
        }
        checked => checked.map(|()| operation),
    }
}

/// Names the first part of a new definition that can drop messages.
fn risk(consumer: &ConsumerRef, old: &ConsumerDetails, new: &ConsumerDefinition, pauses: bool) -> Option<&'static str> {
    let rules = old.rules.clone().unwrap_or_default();
    // Whoever may use an ephemeral consumer may also remove it.
    if rules.ephemeral {
        return None;
    }

    let risks = [
        (consumer.config(new.filtered).filter != old.config.filter, "changing the filter"),
        (new.rules.ephemeral || idle_limit(&new.rules) < idle_limit(&rules), "shortening the life"),
        (new.max_deliveries < old.config.max_deliveries, LOWER_LIMIT),
        (new.rules.push != rules.push, "changing the deliver subject or group"),
        (pauses || noted(&new.rules, "pause_until") != noted(&rules, "pause_until"), "changing the pause"),
        (new.rules.acks != rules.acks, "changing the ack policy"),
        (omits_payloads(&new.rules) && !omits_payloads(&rules), "leaving out the payloads"),
    ];
    risks.into_iter().find_map(|(applies, risk)| applies.then_some(risk))
}

async fn details(consumer: &ConsumerRef, router: &Router) -> Result<ConsumerDetails, Rejection> {
    let ConsumerRef { stream, name, .. } = consumer;
    let request = Request::ConsumerDetails { stream: stream.clone(), name: Some(name.clone()), after: String::new() };
    let Response::ConsumerDetails(_, mut found, _) = read(router, request).await? else {
        return Err(interrupted());
    };

    found.pop().ok_or_else(|| Rejection::NoSuchConsumer(name.clone()))
}

async fn settings(consumer: &ConsumerRef, router: &Router) -> Result<Option<(StreamKind, ConsumerConfig)>, Rejection> {
    let request = Request::one_consumer(&consumer.stream, &consumer.name);
    let Response::Consumers(stream, consumers, _) = read(router, request).await? else {
        return Err(interrupted());
    };

    let old = consumers.into_iter().find(|old| old.config.name == consumer.name);
    Ok(old.map(|old| (stream.config.kind, old.config)))
}

const fn idle_limit(rules: &ConsumerRules) -> u64 {
    if rules.idle_ms == 0 { u64::MAX } else { rules.idle_ms }
}

fn omits_payloads(rules: &ConsumerRules) -> bool {
    noted(rules, "headers_only") == Some(true.into())
}

/// A setting that JetStream keeps in the notes.
fn noted(rules: &ConsumerRules, setting: &str) -> Option<Value> {
    serde_json::from_str::<Value>(&rules.notes).ok()?.get(setting).cloned()
}

async fn read(router: &Router, request: Request) -> Result<Response, Rejection> {
    accepted(router.ask(Errand::Read(request), Bytes::new()).await.response)
}

fn interrupted() -> Rejection {
    Rejection::Unavailable("the leader was lost".to_owned())
}
