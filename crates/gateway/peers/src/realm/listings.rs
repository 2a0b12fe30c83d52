//! Carries discovery's questions about instances, so that they open no connection that the calls would not open too.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use sinew_connection::Outgoing;
use sinew_overlay::RequestError;
use sinew_services::find::Network;
use sinew_wire::{MeshControl, PeerId};
use tokio::time::{sleep, timeout};

use crate::realm::context::Context;
use crate::realm::member::Member;

/// How long a question waits on the overlay alone. An open connection may have died unnoticed.
const OVERLAY_FIRST: Duration = Duration::from_secs(1);

/// How long a question waits for a link alone. The pool may be full of busy links.
const LINK_FIRST: Duration = Duration::from_secs(3);

/// Weak, because the context holds discovery.
struct Links(Weak<Context>);

/// Call it before the first link is opened.
pub(crate) fn connect(context: &Arc<Context>) {
    context.discovery.use_links(Arc::new(Links(Arc::downgrade(context))));
}

/// Answers a member's question, or refuses it if the member is not reading its earlier answers.
pub(crate) fn answer(context: &Context, asker: &PeerId, link: &Outgoing, id: u64, question: &[u8]) {
    let answer = link.has_room().then(|| context.discovery.answer_lookup(asker, question)).flatten();
    let body = answer.filter(|body| body.len() <= MeshControl::MAX_BODY).unwrap_or_default();
    link.mesh_control(&MeshControl::Answer { id, body: body.into() });
}

/// Without a link, an open connection of the overlay saves a dial, and a new one saves waiting out the pool's backoff.
fn prefers_link(context: &Context, member: &Member) -> bool {
    let has_link = member.link.lock().is_some();
    has_link
        || would_congest(context, member)
        || (context.overlay.path(&member.peer).is_none() && member.blocked().is_none())
}

/// Whether asking over the overlay would add a second handshake to a congested link. All nodes with a view ask at once.
fn would_congest(context: &Context, member: &Member) -> bool {
    context.overlay.is_congested(member.peer) && context.overlay.path(&member.peer).is_none()
}

impl Network for Links {
    fn ask(&self, node: PeerId, question: Bytes, limit: Duration) -> BoxFuture<'_, Result<Bytes, RequestError>> {
        Box::pin(async move {
            let context = self.0.upgrade().ok_or(RequestError::Closed)?;
            let Some(member) = context.members.get(&node) else {
                return context.overlay.ask(node, question, limit).await;
            };

            let over_link = member.questions.ask(&question);
            if prefers_link(&context, &member) {
                let without_link = async {
                    sleep(LINK_FIRST).await;
                    if member.link.lock().is_some() || would_congest(&context, &member) {
                        return None;
                    }
                    context.overlay.ask(node, question.clone(), limit).await.ok()
                };
                return tokio::select! {
                    answer = timeout(limit, over_link) => answer.unwrap_or(Err(RequestError::TimedOut)),
                    Some(answer) = without_link => Ok(answer),
                };
            }
            tokio::select! {
                answer = context.overlay.ask(node, question.clone(), limit) => answer,
                Ok(answer) = sleep(OVERLAY_FIRST).then(|()| over_link) => Ok(answer),
            }
        })
    }

    fn gossips_changes(&self, node: &PeerId) -> bool {
        self.0.upgrade().is_some_and(|context| context.members.get(node).is_some())
    }

    fn is_suspect(&self, node: &PeerId) -> bool {
        let member = self.0.upgrade().and_then(|context| context.members.get(node));
        member.is_none_or(|member| member.suspect.load(Ordering::Relaxed))
    }
}
