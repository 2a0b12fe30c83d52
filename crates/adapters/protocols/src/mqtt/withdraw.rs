//! Keeps a client's old messages from being stored behind its new ones.
//!
//! A client with a persistent session sends its unacknowledged messages of QoS 1 again, maybe through another node. So
//! they are withdrawn when the client is back, or when its connection has ended and the store does not accept them. A node
//! that is cut off may not notice that end. It therefore pauses the client's messages, and asks the other nodes for the
//! client before it stores them.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use super::client::Client;
use super::members::Members;
use super::registry::Hold;
use super::wills::{Verdict, Wills};
use crate::context::Context;

/// How long the next connection of a client waits for the store to take the messages of the last one.
const LAST_CHANCE: Duration = Duration::from_millis(500);

/// Ends if the client has connected to another node while this one was cut off, and has left messages here. Cancel safe.
pub(super) fn moved<'a>(
    context: &'a Context,
    wills: &'a Wills,
    members: &'a Members,
    client: &mut Client,
) -> impl Future<Output = ()> + use<'a> {
    let watched = client.is_persistent().then(|| (client.session.withdrawal(), client.key()));
    let used_ms = client.saver.status.used_ms;

    async move {
        let Some((messages, key)) = &watched else { return pending().await };
        loop {
            // The other nodes let the client in only once this node counts as failed, which takes longer.
            if !messages.is_paused() {
                context.cut_off().await;
                messages.pause();
            }

            let is_elsewhere = async {
                context.outage_ended().await;
                messages.awaits_store() && {
                    // A node that was cut off may reach the leader before it knows that there are further nodes.
                    members.met_again().await;
                    wills.ask_patiently(key, used_ms, || true).await == Verdict::Back
                }
            };
            // Boxed, so that an idle session keeps no room for it.
            if Box::pin(is_elsewhere).await {
                return;
            }

            // A node that is cut off again has had nobody to ask.
            if !context.has_outage() {
                messages.resume(context.pubsub.intake());
            }
        }
    }
}

/// Decides about the messages that a connection has left. `is_replaced` says that a later connection has ended it.
///
/// Many sensors publish and leave without waiting for the acknowledgement, and never send again. So while there is a
/// leader, only the client's return withdraws a message: here, or later when the offline session is claimed.
pub(super) async fn at_end(context: &Arc<Context>, wills: &Wills, client: &mut Client, hold: &Hold, is_replaced: bool) {
    let intake = context.pubsub.intake();
    let messages = client.session.withdrawal();
    if !client.is_persistent() {
        return messages.resume(intake);
    }

    // This node may have been frozen while the client has moved, and must learn that before it stores anything.
    let may_stay = messages.awaits_store() && !is_replaced && !context.lacks_leader() && {
        messages.pause();
        let verdict = wills.ask_patiently(&client.key(), client.saver.status.used_ms, || !hold.is_lost()).await;
        verdict != Verdict::Back && !context.lacks_leader()
    };
    if !may_stay {
        client.session.withdraw();
        return messages.resume(intake);
    }

    messages.resume(intake);
    let stored = client.session.all_stored();
    let end = client.session.next_seq();
    let context = Arc::clone(context);
    let storing = tokio::spawn(async move {
        tokio::select! {
            // What is left then waits for room in a full stream.
            () = stored => messages.withdraw_before(end),
            () = context.cut_off() => messages.withdraw_before(end),
            () = context.abort.cancelled() => {}
        }
    });
    let _goes_on = timeout(LAST_CHANCE, storing).await;
}
