//! Checks a Sinew client against the access list.

use std::sync::Arc;

use sinew_access::{Certificate, Login, Refusal};
use sinew_connection::{End, Greeting};
use sinew_wire::{ACCESS_PREFIX, Control, Features, Hello, encode_control};

use crate::access::control::{AccessControl, origin_of_link};
use crate::access::denials::Source;
use crate::client::table::{Client, Endpoint};

/// Admits a client whose hello has been accepted.
pub(crate) async fn login(
    access: &AccessControl,
    greeting: &mut Greeting,
    hello: Hello,
    (session, protocol): (u64, &'static str),
) -> Result<Arc<Client>, sinew_wire::Refusal> {
    access.started.cancelled().await;
    let mut certificate = None;
    if hello.features.contains(Features::CERTIFICATE) && !access.shared.load().is_unrestricted() {
        certificate = exchange_proofs(access, greeting).await.map_err(|end| end.goodbye())?;
    }
    let source = Source { protocol, address: greeting.remote.clone() };
    let login = Login::Key(greeting.peer, certificate.as_ref());
    let admission = access.clients.admit(&login, None, origin_of_link(greeting), source)?;
    let endpoint = Endpoint { protocol, transport: greeting.transport.as_str(), remote: greeting.remote.clone() };
    Ok(Client::new(session, greeting.peer, hello.instance, hello.name, endpoint, admission))
}

/// Proves that this node belongs to the realm, and reads the client's certificate.
async fn exchange_proofs(access: &AccessControl, greeting: &mut Greeting) -> Result<Option<Certificate>, End> {
    let proof = access.proof.lock().clone().map_err(|refusal| match refusal {
        Refusal::NoList => refusal.into(),
        Refusal::Revoked => Refusal::NodeExpelled.into(),
        _ => sinew_wire::Refusal::Unavailable(format!("{ACCESS_PREFIX}the list does not admit this node: {refusal}")),
    })?;
    greeting.send(|out| encode_control(&proof, out)).await?;
    let Some(Control::Certificate(text)) = greeting.read_control().await? else {
        return Err(End::violation("no certificate frame after the node's proof"));
    };
    text.map(|text| text.parse()).transpose().map_err(|_| End::Refused(Refusal::Certificate("is damaged").into()))
}
