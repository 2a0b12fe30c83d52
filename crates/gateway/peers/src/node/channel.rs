//! Channels between members: links outside the pool, each for one named purpose.

use futures::future::BoxFuture;
use sinew_admission::message::CHANNEL as ACCESS_CHANNEL;
use sinew_connection::{Channel, End, Greeting};
use sinew_wire::{Hello, PeerId, Refusal};

use crate::realm::context::Context;

/// Why a channel could not be opened.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChannelError {
    /// The node is not a live member.
    #[error("the node is not a member of the realm")]
    NotMember,
    /// The node has no handler for this channel, or has not set it yet.
    #[error("the node does not serve this, or is still starting")]
    Unsupported,
    /// The dial or the greeting failed.
    #[error("the node cannot be reached: {0}")]
    Unreachable(String),
}

pub(crate) fn open<'a>(
    context: &'a Context,
    peer: PeerId,
    name: &'a str,
) -> BoxFuture<'a, Result<Channel, ChannelError>> {
    // Boxed so that it is compiled here, and not again in every crate that awaits it.
    Box::pin(async move {
        let (member, config) = (context.members.get(&peer).ok_or(ChannelError::NotMember)?, &context.config);
        context.make_known_to(&peer).await;
        let link = context.overlay.links().dial_channel(peer, context.socket_of(&member), needs_listener(name)).await;
        let link = link.map_err(ChannelError::Unreachable)?;
        let greeting = Greeting::new(link, config.handshake_timeout);
        let opened = Channel::open(greeting, &config.realm, name, member.gone.child_token()).await;
        opened.map(|channel| Channel { features: member.features(), ..channel }).map_err(|end| match end {
            End::Goodbye(Refusal::Unavailable(_)) => ChannelError::Unsupported,
            end => ChannelError::Unreachable(end.to_string()),
        })
    })
}

/// Whether a channel of this name is refused on the sockets that serve only members.
pub(crate) fn needs_listener(name: &str) -> bool {
    name == ACCESS_CHANNEL
}

/// Passes a link that requests a channel to its handler, or refuses it.
pub(crate) async fn accept(context: &Context, greeting: Greeting, hello: Hello) {
    let handler = context.channels.get(&hello.name);
    let refusal = match (hello.admitted_to(&context.config.realm), context.members.get(&greeting.peer), handler) {
        (Err(refusal), ..) => refusal,
        _ if hello.name == ACCESS_CHANNEL => return context.config.access.accept(Box::new(greeting), hello.features),
        (_, None, _) => Refusal::not_member(),
        (_, _, None) => Refusal::Unavailable(format!("there is no channel {:?}", hello.name)),
        (_, Some(member), Some(handler)) => {
            if let Ok(channel) = Channel::accept(greeting, member.gone.child_token()).await {
                handler(Channel { features: member.features(), ..channel });
            }
            return;
        }
    };
    context.counters.hellos_refused.inc();
    greeting.refuse(refusal).await;
}
