//! Checks a Sinew client against the access list.

use std::sync::Arc;

use sinew_access::{Certificate, Login, Refusal};
use sinew_admission::AccessControl;
use sinew_admission::denials::Source;
use sinew_connection::{End, Greeting};
use sinew_wire::{Control, Features, Hello, Role, SecretLogin, encode_control};

use super::arrival::Arrival;
use crate::client::context::Context;
use crate::client::entry::admit;
use crate::client::table::{Client, Endpoint};

/// What a client sends after its hello.
enum Presented {
    Certificate(Option<Box<Certificate>>),
    Secret(SecretLogin),
}

/// Admits a client whose hello has been accepted.
pub(crate) async fn login(
    context: &Context,
    greeting: &mut Greeting,
    hello: Hello,
    (session, protocol): (u64, &'static str),
    arrival: Arrival<'_>,
) -> Result<Arc<Client>, sinew_wire::Refusal> {
    let access = &context.config.access;
    access.invitation.started.cancelled().await;
    let presented = exchange_proofs(access, greeting, &hello).await.map_err(|end| end.goodbye())?;
    let login = match &presented {
        Presented::Certificate(certificate) => arrival.login_without_secret(greeting, certificate.as_deref())?,
        Presented::Secret(SecretLogin { user: Some(name), secret }) => {
            arrival.login_with(Login::Secret { name, secret })
        }
        Presented::Secret(SecretLogin { user: None, secret }) => {
            arrival.login_with(access.shared().load().token_login(secret))
        }
    };

    // In `via`, `sinew` has no port, and includes plain WebSockets: they allow all that the SDK can do.
    let source = Source { protocol, address: greeting.remote.clone(), listener: Some(("sinew", 0)) };
    let (admission, validity) = admit(access, login, None, arrival.origin(greeting), source).await?;

    // The id of the login, not of the link, so that a revocation also covers what the client has published.
    let id = admission.permit().permissions().id().unwrap_or(greeting.peer);
    // A key is its own id, unless it has replaced another. A client of 0.1.7 with a key expects no such frame.
    let has_new_key =
        id != greeting.peer && hello.role == Role::Client && hello.features.contains(Features::RELEASE_0_2_0);
    if has_new_key || !matches!(login, Login::Key(..)) {
        greeting.send(|out| encode_control(&Control::LoggedIn { id }, out)).await.map_err(|end| end.goodbye())?;
    }

    let endpoint = Endpoint { protocol, transport: arrival.transport(greeting), remote: greeting.remote.clone() };
    let client = Client::new(session, id, hello.instance, hello.name, endpoint, admission);
    context.token_holders.watch(&client, validity);
    Ok(client)
}

/// Proves that this node belongs to the realm, if the client asks for that, and reads the client's answer.
async fn exchange_proofs(access: &AccessControl, greeting: &mut Greeting, hello: &Hello) -> Result<Presented, End> {
    if !hello.features.contains(Features::CERTIFICATE) || access.shared().load().is_unrestricted() {
        return Ok(Presented::Certificate(None));
    }

    let proof = access.proof.lock().clone().map_err(|refusal| match refusal {
        Refusal::NoList => refusal.into(),
        Refusal::Revoked => Refusal::NodeExpelled.into(),
        _ => sinew_wire::Refusal::not_admitted(format_args!("the list does not admit this node: {refusal}")),
    })?;
    let has_secret = hello.role == Role::Client && hello.features.contains(Features::LOGIN);
    let proof = match proof {
        Control::NodeProof { proof, certificate } if has_secret => Control::LoginWanted { proof, certificate },
        proof => proof,
    };
    greeting.send(|out| encode_control(&proof, out)).await?;

    match greeting.read_control().await? {
        Some(Control::Login(login)) if has_secret => Ok(Presented::Secret(login)),
        Some(Control::Certificate(text)) => {
            let certificate = text.map(|text| text.parse().map(Box::new)).transpose();
            certificate.map(Presented::Certificate).map_err(|_| End::Refused(Refusal::Certificate("is damaged").into()))
        }
        _ => Err(End::violation("no certificate frame after the node's proof")),
    }
}
