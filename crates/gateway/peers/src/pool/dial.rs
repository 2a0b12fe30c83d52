use std::sync::Arc;

use sinew_connection::End;
use sinew_link::Link;
use sinew_overlay::Goal;
use sinew_wire::{Limit, Refusal};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::handle::Failure;
use crate::node::{greet, session};
use crate::realm::context::Context;
use crate::realm::member::Member;

/// Dials a member, greets it, and serves the link. The pool cancels `given_up` if it no longer wants the link, but
/// never after admitting it.
pub(super) async fn run(
    context: Arc<Context>,
    member: Arc<Member>,
    dial: u64,
    goal: Goal,
    given_up: CancellationToken,
) {
    // Boxed, so that an idle link does not keep the memory of its dial.
    let dialling = Box::pin(async {
        context.make_known_to(&member.peer).await;
        let link = context.overlay.links().dial(member.peer, goal, context.socket_of(&member)).await;
        introduce(&context, &member, dial, link.map_err(Failure::Failed)?).await
    });
    let opened = tokio::select! {
        biased;
        () = given_up.cancelled() => return,
        opened = dialling => opened,
    };
    match opened {
        Ok(opened) => session::run(&context, opened).await,
        Err(failure) => context.pool.failed(member.peer, dial, failure).await,
    }
}

/// Exchanges hello and answer, then asks the pool to admit the link.
async fn introduce(
    context: &Arc<Context>,
    member: &Arc<Member>,
    dial: u64,
    link: Link,
) -> Result<session::Opened, Failure> {
    let peer = member.peer;
    let mut greeting = context.greeting(link);
    let info = context.link_info(&greeting, true);
    context.pool.reached(peer, dial).await;
    let (epoch, position) = match greet::say_hello(&mut greeting, context).await {
        Ok(accepted) => accepted,
        Err(End::Goodbye(Refusal::Replaced)) => return Err(Failure::Yielded),
        Err(full @ End::Goodbye(Refusal::Limit { limit: Limit::Peers, .. })) => {
            return Err(Failure::Full(full.to_string()));
        }
        Err(error) => {
            debug!(peer = %peer.short(), %error, "a node did not accept our link");
            let is_cut_short = info.path.is_direct() && !matches!(error, End::Goodbye(_));
            return Err(if is_cut_short { Failure::CutShort } else { Failure::Failed }(error.to_string()));
        }
    };
    if epoch != member.epoch {
        // It has restarted, and its new record has not arrived yet.
        greeting.refuse(Refusal::Replaced).await;
        return Err(Failure::Failed("it has restarted".to_owned()));
    }
    match context.pool.accepted(peer, dial, info).await {
        Ok(admission) => {
            Ok(session::Opened { member: Arc::clone(member), admission, greeting, position: Some(position) })
        }
        Err(refusal) => {
            greeting.refuse(refusal).await;
            Err(Failure::Yielded)
        }
    }
}
