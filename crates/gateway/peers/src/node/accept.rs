//! Admits the links that other nodes have dialled.

use std::sync::Arc;
use std::time::Instant;

use sinew_connection::{End, Greeting};
use sinew_link::Link;
use sinew_wire::{Hello, PeerId, Refusal, Role, TooOld};
use tracing::debug;

use crate::node::channel;
use crate::node::session::{self, Opened};
use crate::pool::handle::Admission;
use crate::realm::context::Context;
use crate::realm::info::LinkInfo;
use crate::realm::member::Member;

/// Serves a link that came over the overlay, whose hello is still unread.
pub(crate) async fn greet(context: Arc<Context>, link: Link) {
    if let Some((greeting, hello)) = read_hello(&context, link).await {
        serve(context, greeting, hello).await;
    }
}

/// Reads the hello of a link that has not come through the gateway. On failure it counts the link and closes it.
pub(super) async fn read_hello(context: &Context, link: Link) -> Option<(Greeting, Hello)> {
    let mut greeting = context.greeting(link);
    match greeting.read_hello().await {
        Ok(hello) => Some((greeting, hello)),
        Err(error) => {
            context.counters.handshakes_failed.inc();
            debug!(peer = %greeting.peer.short(), %error, "no hello on a link of a node");
            if let End::Refused(refusal) = error {
                greeting.refuse(refusal).await;
            }
            None
        }
    }
}

/// Serves a link whose hello has been read, or refuses it.
pub(crate) async fn serve(context: Arc<Context>, greeting: Greeting, hello: Hello) {
    if hello.role != Role::Client && TooOld::check(hello.features).is_err() {
        context.counters.hellos_refused.inc();
        let reason = context.config.access.nodes.refuse_outdated(greeting.peer, None);
        return greeting.refuse(Refusal::Denied(reason)).await;
    }
    if hello.role == Role::Channel {
        return Box::pin(channel::accept(&context, greeting, hello)).await;
    }
    let (peer, info) = (greeting.peer, context.link_info(&greeting, false));
    match admit(&context, peer, info, &hello).await {
        Ok((member, admission)) => {
            let opened = Opened { member, admission, greeting, position: None };
            session::run(&context, opened).await;
        }
        Err(refusal) => {
            debug!(peer = %peer.short(), %refusal, "a node's link is refused");
            match &refusal {
                Refusal::Replaced => context.counters.yielded.inc(),
                Refusal::Denied(_) => context.counters.strangers_refused.inc(),
                _ => context.counters.hellos_refused.inc(),
            }
            greeting.refuse(refusal).await;
        }
    }
}

/// Checks that the peer is a member and that the pool takes the link. The link may arrive before the peer's record, so
/// this waits for the record for a short time.
async fn admit(
    context: &Context,
    peer: PeerId,
    info: LinkInfo,
    hello: &Hello,
) -> Result<(Arc<Member>, Admission), Refusal> {
    hello.admitted_to(&context.config.realm)?;
    if hello.role != Role::Node {
        return Err(Refusal::Denied("clients are not served over the overlay".to_owned()));
    }
    if peer == context.peer {
        return Err(Refusal::Denied("a link of the node to itself".to_owned()));
    }
    let member = match context.members.get(&peer).filter(|member| member.epoch == hello.instance) {
        Some(member) => member,
        None => {
            let Ok(_waiting) = context.strangers.try_acquire() else {
                context.counters.strangers_turned_away.inc();
                return Err(Refusal::Denied("too many links await a membership record".to_owned()));
            };
            let limit = context.config.stranger_timeout;
            let known = tokio::select! {
                () = context.stop.cancelled() => return Err(Refusal::Draining),
                known = context.members.known(&peer, hello.instance, limit) => known,
            };
            known.ok_or_else(Refusal::not_member)?
        }
    };
    let admission = context.pool.hello(peer, member.epoch, LinkInfo { since: Instant::now(), ..info }).await?;
    Ok((member, admission))
}
