//! The greeting between two nodes: `Hello` from the dialer, `Accepted` back, then `Resume` from the dialer.

use bytes::BytesMut;
use sinew_connection::{End, Greeting};
use sinew_wire::{Control, Features, Hello, MeshControl, PROTOCOL_VERSION, Role, encode_control, encode_mesh};

use crate::realm::call_session::CallPosition;
use crate::realm::context::Context;

/// How much a node has received, which tells the other node where to resume forwarding.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Position {
    /// Frames that it has received over all earlier links.
    pub(crate) received: u64,
    pub(crate) window: u64,
    /// Set if both nodes can resume calls.
    pub(crate) calls: Option<CallPosition>,
}

/// Sends the dialer's hello. Returns the peer's epoch, its position and the common features.
pub(crate) async fn say_hello(greeting: &mut Greeting, context: &Context) -> Result<(u64, Position, Features), End> {
    let hello = Hello {
        version: PROTOCOL_VERSION,
        role: Role::Node,
        realm: context.config.realm.clone(),
        instance: context.epoch(),
        name: String::new(),
        features: context.config.features,
    };
    greeting.send(|out| encode_control(&Control::Hello(hello), out)).await?;
    let Some(MeshControl::Accepted { instance, received, window, features }) = greeting.read_mesh().await? else {
        return Err(End::violation("no answer to the hello"));
    };

    let features = features.common(context.config.features);
    let calls = read_calls(greeting, features).await?;
    Ok((instance, Position { received, window, calls }, features))
}

/// Answers a hello with our position, and returns the dialer's.
pub(super) async fn accept(
    greeting: &mut Greeting,
    context: &Context,
    ours: Position,
    features: Features,
) -> Result<Position, End> {
    let Position { received, window, calls } = ours;
    let features = features.common(context.config.features);
    let accepted = MeshControl::Accepted { instance: context.epoch(), received, window, features };
    greeting.send(|out| encode(&accepted, calls, out)).await?;
    match greeting.read_mesh().await {
        Ok(Some(MeshControl::Resume { received, window })) => {
            Ok(Position { received, window, calls: read_calls(greeting, features).await? })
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

fn encode(first: &MeshControl, calls: Option<CallPosition>, out: &mut BytesMut) {
    encode_mesh(first, out);
    if let Some(CallPosition { session, peer_session, received }) = calls {
        encode_mesh(&MeshControl::ResumeCalls { session, peer_session, received }, out);
    }
}

async fn read_calls(greeting: &mut Greeting, features: Features) -> Result<Option<CallPosition>, End> {
    if !features.contains(Features::RESUMED_CALLS) {
        return Ok(None);
    }

    match greeting.read_mesh().await? {
        Some(MeshControl::ResumeCalls { session, peer_session, received }) => {
            Ok(Some(CallPosition { session, peer_session, received }))
        }
        _ => Err(End::violation("the greeting does not say where calls resume")),
    }
}
