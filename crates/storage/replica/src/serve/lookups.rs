//! The permissions that depend on what the store has already.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use sinew_access::{Operation as Row, Permit, Target};
use sinew_stream::Item;
use sinew_wire::stream::{Operation, Rejection, Response};

use super::authorize::Gate;
use super::context::Context;
use super::errand::{Answer, Errand};
use super::open_changes::CHANGED;
use super::route::Router;
use super::{consumer_change, own_consumers, quotas, stream_change};

/// How often, and after which pause, a change is checked while others change its stream. Then it is declined.
const ATTEMPTS: usize = 200;
const PAUSE: Duration = Duration::from_millis(20);

/// Whether the operation must go through [`propose`] after its [`Gate`].
pub(super) fn is_needed(gate: Gate<'_>, operation: &Operation) -> bool {
    consumer_change::needs_lookup(gate, operation) || stream_change::needs_lookup(gate, operation)
}

/// Checks the operation, and proposes it as `item`. Records a refusal. If cancelled, it may still be executed.
pub(super) async fn propose(
    gate: Gate<'_>,
    operation: Operation,
    router: &Router,
    item: impl FnOnce(Operation) -> Item,
) -> Result<Answer, Rejection> {
    let operation = consumer_change::check(gate, operation, router).await?;
    let item = quotas::charged(gate.permit, item(operation.clone()));

    for _ in 0..ATTEMPTS {
        let errand = match stream_change::check(gate, &operation, router).await? {
            Some(seen) => Errand::ProposeIf(item.clone(), Box::new(seen)),
            None => own_consumers::restricted(gate.permit, Errand::Propose(item.clone())),
        };

        let answer = router.ask(errand, Bytes::new()).await;
        if answer.response != Response::unavailable(CHANGED) {
            return Ok(answer);
        }
        tokio::time::sleep(PAUSE).await;
    }

    Err(Rejection::Unavailable(CHANGED.to_owned()))
}

/// Anyone may ask for as many replicas as the store has, but only an operator fixes or raises their number.
pub(super) fn prepare<'a>(
    context: &'a Context,
    permit: &'a Permit,
    asked: u8,
    without: &'a [String],
) -> BoxFuture<'a, Result<Answer, Rejection>> {
    // Boxed so that it is compiled here, and not again in every crate that awaits it.
    Box::pin(async move {
        let is_operator = Gate::new(permit).allows(Row::Store, Target::REALM);
        let nodes = context.local.log.ensure(if is_operator { asked } else { 0 }, without).await?;

        if asked > 1 && nodes.len() < usize::from(asked) {
            permit.authorize(Row::Store, Target::REALM)?;
        }
        Ok(Response::Replicas(nodes).into())
    })
}
