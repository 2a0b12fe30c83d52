//! The greeting between two nodes: `Hello` from the dialer, `Accepted` back, then `Resume` from the dialer.

use std::sync::Arc;

use bytes::BytesMut;
use sinew_connection::{End, Greeting};
use sinew_wire::{
    Control, Features, Hello, MeshControl, PROTOCOL_VERSION, PeerId, Refusal, Role, TooOld, encode_control, encode_mesh,
};

use crate::realm::call_session::CallPosition;
use crate::realm::context::Context;

/// How much a node has received, which tells the other node where to resume forwarding.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Position {
    /// Frames that it has received over all earlier links.
    pub(crate) received: u64,
    pub(crate) window: u64,
    pub(crate) calls: CallPosition,
}

/// Sends the dialer's hello. Returns the peer's epoch and position.
pub(crate) async fn say_hello(greeting: &mut Greeting, context: &Context) -> Result<(u64, Position), End> {
    let hello = Hello {
        version: PROTOCOL_VERSION,
        role: Role::Node,
        realm: context.config.realm.clone(),
        instance: context.epoch(),
        name: String::new(),
        features: Features::OURS,
    };
    greeting.send(|out| encode_control(&Control::Hello(hello), out)).await?;
    let Some(MeshControl::Accepted { instance, received, window, features }) = greeting.read_mesh().await? else {
        return Err(End::violation("no answer to the hello"));
    };

    if TooOld::check(features).is_err() {
        return Err(End::Refused(Refusal::Denied(context.config.access.nodes.refuse_outdated(greeting.peer, None))));
    }

    let calls = read_calls(greeting).await?;
    Ok((instance, Position { received, window, calls }))
}

/// Tells a connected node that it is too old. The membership's messages can't say so, but a node logs why a link ends.
pub(crate) async fn explain_refusal(context: Arc<Context>, peer: PeerId) {
    let Ok(link) = context.overlay.links().over_overlay(peer).await else { return };
    let mut greeting = context.greeting(link);

    if let Err(End::Refused(refusal)) = say_hello(&mut greeting, &context).await {
        greeting.refuse(refusal).await;
    }
}

/// Answers a hello with our position, and returns the dialer's.
pub(super) async fn accept(greeting: &mut Greeting, context: &Context, ours: Position) -> Result<Position, End> {
    let Position { received, window, calls } = ours;
    let accepted = MeshControl::Accepted { instance: context.epoch(), received, window, features: Features::OURS };
    greeting.send(|out| encode(&accepted, calls, out)).await?;
    match greeting.read_mesh().await {
        Ok(Some(MeshControl::Resume { received, window })) => {
            Ok(Position { received, window, calls: read_calls(greeting).await? })
        }
        Ok(_) => Err(End::violation("no resume after the hello was accepted")),
        Err(End::Eof) => Err(End::Broken(sinew_link::LinkError::Reset)),
        Err(end) => Err(end),
    }
}

/// Sends the dialer's position.
pub(super) async fn resume(greeting: &mut Greeting, Position { received, window, calls }: Position) -> Result<(), End> {
    greeting.send(|out| encode(&MeshControl::Resume { received, window }, calls, out)).await
}

fn encode(first: &MeshControl, CallPosition { session, peer_session, received }: CallPosition, out: &mut BytesMut) {
    encode_mesh(first, out);
    encode_mesh(&MeshControl::ResumeCalls { session, peer_session, received }, out);
}

async fn read_calls(greeting: &mut Greeting) -> Result<CallPosition, End> {
    match greeting.read_mesh().await? {
        Some(MeshControl::ResumeCalls { session, peer_session, received }) => {
            Ok(CallPosition { session, peer_session, received })
        }
        _ => Err(End::violation("the greeting does not say where calls resume")),
    }
}
