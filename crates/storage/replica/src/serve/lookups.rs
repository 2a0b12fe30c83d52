//! The permissions that depend on what the store has already.

use sinew_access::{Operation as Row, Permit, Target};
use sinew_wire::stream::{Operation, Rejection, Response};

use super::authorize::Gate;
use super::context::Context;
use super::errand::Answer;
use super::route::Router;
use super::{consumer_change, stream_change};

/// Whether the operation must pass [`check`] after its [`Gate`].
pub(super) fn is_needed(gate: Gate<'_>, operation: &Operation) -> bool {
    consumer_change::needs_lookup(gate, operation) || stream_change::needs_lookup(gate, operation)
}

/// Returns the operation to propose. Records a refusal. Cancel safe.
pub(super) async fn check(gate: Gate<'_>, operation: Operation, router: &Router) -> Result<Operation, Rejection> {
    stream_change::check(gate, &operation, router).await?;
    consumer_change::check(gate, operation, router).await
}

/// Anyone may ask for as many replicas as the store has, but only an operator fixes or raises their number.
pub(super) async fn prepare(
    context: &Context,
    permit: &Permit,
    asked: u8,
    without: &[String],
) -> Result<Answer, Rejection> {
    let is_operator = Gate::new(permit).allows(Row::Store, Target::REALM);
    let nodes = context.local.log.ensure(if is_operator { asked } else { 0 }, without).await?;

    if asked > 1 && nodes.len() < usize::from(asked) {
        permit.authorize(Row::Store, Target::REALM)?;
    }
    Ok(Response::Replicas(nodes).into())
}
