//! Opens a link to one server and exchanges the greeting; closes a link.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use sinew_connection::{CLOSE_TIMEOUT, End, Greeting, Handler, clock};
use sinew_link::{Address, Dialer, LinkError, LinkReader, LinkWriter};
use sinew_wire::{
    Control, Frame, FrameKind, Goodbye, Hello, PROTOCOL_VERSION, PeerId, Refusal, SecretLogin, TooOld, Welcome,
    encode_control,
};
use tokio::time::timeout;

use crate::access::Trust;
use crate::error::messages::ConnectError;
use crate::login::Login;

const NO_ANSWER: &str = "its first frame is no answer to the hello";

/// Everything needed to connect to a server.
#[derive(Debug)]
pub(crate) struct Connector {
    pub(crate) dialer: Dialer,
    pub(crate) hello: Hello,
    pub(crate) trust: Trust,
    pub(crate) login: Option<Arc<Login>>,
    /// What a node has last named as the id of the client's login.
    pub(crate) login_id: Arc<parking_lot::Mutex<Option<PeerId>>>,
    /// The servers whose local socket is tried first.
    pub(crate) local: Vec<Address>,
    /// The timeout for one server.
    pub(crate) limit: Duration,
}

/// A link on which the node has sent its welcome.
#[derive(Debug)]
pub(crate) struct Established {
    pub(crate) server: Address,
    pub(crate) reader: LinkReader,
    pub(crate) writer: LinkWriter,
    pub(crate) welcome: Welcome,
    /// How long the node took to answer the hello.
    pub(crate) round_trip: Duration,
    /// What was read from the link before its session began.
    pub(crate) unhandled: Vec<Control>,
}

/// A node in this process always answers, but may let its clients wait for up to 40 s while it joins a slow realm.
const EMBEDDED_JOIN: Duration = Duration::from_secs(45);

/// How long another user's process on a local socket has for its proof. That is half of a server's head start, so that
/// a process that keeps silent cannot drive the client away from the node that holds the port.
#[cfg(unix)]
const LOCAL_PROOF: Duration = Duration::from_millis(250);

/// A link on which the node has answered the hello, and has proven all that the client demands.
struct Introduced {
    greeting: Greeting,
    answer: Control,
    round_trip: Duration,
}

/// Dials a server and exchanges the greeting, within the connect timeout or six round trips.
pub(crate) async fn establish(connector: &Connector, server: &Address) -> Result<Established, ConnectError> {
    // Before the dial, so that the node does not wait for an identity provider.
    let mut secret = None;
    if let Some(login) = &connector.login {
        secret = Some(secret_of(login, connector.limit).await?);
    }
    dial(connector, server, secret).await
}

/// Like [`establish`], for an address at which there is often no node. It gets a token only after the node's proof.
pub(crate) async fn establish_if_present(connector: &Connector, server: &Address) -> Result<Established, ConnectError> {
    dial(connector, server, None).await
}

async fn secret_of(login: &Login, limit: Duration) -> Result<SecretLogin, ConnectError> {
    let too_late = |_| ConnectError::NoToken(format!("no answer within {limit:?}"));
    timeout(limit, login.current()).await.map_err(too_late)?
}

async fn dial(
    connector: &Connector,
    server: &Address,
    secret: Option<SecretLogin>,
) -> Result<Established, ConnectError> {
    let (begun, timed_out) = (clock::now(), |limit| ConnectError::Timeout { server: server.clone(), limit });
    let rest_of = |limit: Duration| limit.saturating_sub(clock::since(begun));

    if connector.local.contains(server) {
        let local = timeout(connector.limit, Box::pin(dial_local(connector, server, secret.clone()))).await;
        if let Some(ended) = local.map_err(|_| timed_out(connector.limit))? {
            return ended;
        }
    }

    let link = timeout(rest_of(connector.limit), connector.dialer.dial(server)).await;
    let link = link.map_err(|_| timed_out(connector.limit))??;
    let is_embedded = matches!(server, Address::Memory(_));
    let greeting = Greeting::new(link, if is_embedded { connector.limit.max(EMBEDDED_JOIN) } else { connector.limit });
    let limit = greeting.timeout();
    let greet = async { enter(connector, server.clone(), introduce(connector, server, greeting).await?, secret).await };
    timeout(rest_of(limit), greet).await.map_err(|_| timed_out(limit))?
}

/// Connects through the local socket of the server's port. `None` if the client is to dial the port itself.
async fn dial_local(
    connector: &Connector,
    server: &Address,
    secret: Option<SecretLogin>,
) -> Option<Result<Established, ConnectError>> {
    let introduced = introduce_locally(connector, server).await?;
    match enter(connector, server.clone(), introduced, secret).await {
        Err(error @ (ConnectError::Link { .. } | ConnectError::Protocol { .. })) => {
            tracing::debug!(%error, "the local socket is passed over");
            None
        }
        // The port would give the same refusal, and the node would count it twice.
        ended => Some(ended),
    }
}

/// Any user can take the name of a local socket. So its listener must be this user or root, or prove the realm or a
/// pinned key. Until then, nothing that it does counts.
#[cfg(unix)]
async fn introduce_locally(connector: &Connector, server: &Address) -> Option<Introduced> {
    let socket = sinew_link::LocalSocket::connect(server).await?;
    let is_trusted = socket.is_trusted();
    if !is_trusted && !connector.trust.verifies_nodes() {
        return None;
    }

    // The other half of the time is for the port.
    let half = connector.limit / 2;
    let introducing = async {
        let link = timeout(half, connector.dialer.dial_local(socket)).await;
        let link = link.map_err(|_| ConnectError::Timeout { server: server.clone(), limit: half })??;
        introduce(connector, server, Greeting::new(link, connector.limit)).await
    };

    let introduced =
        if is_trusted { introducing.await } else { timeout(LOCAL_PROOF.min(half), introducing).await.ok()? };
    introduced.inspect_err(|error| tracing::debug!(%error, "the local socket is passed over")).ok()
}

#[cfg(not(unix))]
async fn introduce_locally(_: &Connector, _: &Address) -> Option<Introduced> {
    None
}

/// Sends the hello, which holds no secret, and checks who the node is.
async fn introduce(
    connector: &Connector,
    server: &Address,
    mut greeting: Greeting,
) -> Result<Introduced, ConnectError> {
    let Connector { hello, trust, login, .. } = connector;
    if !trust.nodes.is_empty() && !trust.nodes.contains(&greeting.peer) {
        let problem = format!("its key {} is not pinned", greeting.peer);
        return Err(ConnectError::UntrustedNode { server: server.clone(), realm: hello.realm.clone(), problem });
    }

    let started = clock::now();
    let answer = exchange(&mut greeting, server, &Control::Hello(hello.clone())).await?;
    let round_trip = clock::since(started);

    if login.is_some() || trust.realm.is_some() {
        check_proof(connector, &answer, greeting.peer, server)?;
    }
    Ok(Introduced { greeting, answer, round_trip })
}

/// Logs in, and reads the welcome.
async fn enter(
    connector: &Connector,
    server: Address,
    introduced: Introduced,
    secret: Option<SecretLogin>,
) -> Result<Established, ConnectError> {
    let Connector { hello, trust, login, .. } = connector;
    let Introduced { mut greeting, mut answer, round_trip } = introduced;

    if let Some(login) = login {
        if !matches!(answer, Control::LoginWanted { .. }) {
            return Err(ConnectError::OldNode { server });
        }

        let secret = match secret {
            Some(secret) => secret,
            None => secret_of(login, connector.limit).await?,
        };
        answer = exchange(&mut greeting, &server, &Control::Login(secret)).await?;
    } else if let Some(realm) = &trust.realm {
        answer = exchange(&mut greeting, &server, &Control::Certificate(realm.certificate.clone())).await?;
    }

    let mut login_id = None;
    if let Control::LoggedIn { id } = answer {
        login_id = Some(id);
        answer = read_answer(&mut greeting, &server, Ok(())).await?;
    }

    let welcome = match answer {
        Control::Welcome(welcome) => welcome,
        Control::Goodbye(goodbye) => return Err(ConnectError::Refused { server, refusal: goodbye.reason }),
        _ => return Err(violation(&server, NO_ANSWER)),
    };
    check(&welcome, greeting.peer, hello).map_err(|problem| violation(&server, problem))?;
    let (reader, writer) = greeting.finish();
    let established = Established { server, reader, writer, welcome, round_trip, unhandled: Vec::new() };

    // A node that passes has every feature that the hello offers, except that of this release.
    if TooOld::check(established.welcome.features).is_err() {
        let server = established.server.clone();
        decline(established);
        return Err(ConnectError::OldNode { server });
    }

    *connector.login_id.lock() = login_id;
    Ok(established)
}

/// Sends one frame of the greeting and reads the answer.
async fn exchange(greeting: &mut Greeting, server: &Address, request: &Control) -> Result<Control, ConnectError> {
    let sent = greeting.send(|out| encode_control(request, out)).await;
    read_answer(greeting, server, sent).await
}

async fn read_answer(
    greeting: &mut Greeting,
    server: &Address,
    sent: Result<(), End>,
) -> Result<Control, ConnectError> {
    // A full node may refuse and hang up before it reads the hello. Its reason is more useful than our write error.
    match (greeting.read_frame().await, sent) {
        (Ok(Some(Frame { kind: FrameKind::Control, body, .. })), _) => {
            Control::decode(body).map_err(|error| violation(server, &error.to_string()))
        }
        (Ok(Some(_)), _) => Err(violation(server, NO_ANSWER)),
        (Ok(None), _) => Err(violation(server, "it ended the link without an answer")),
        (Err(LinkError::Frame(error)), _) => Err(violation(server, &error.to_string())),
        (Err(_), Err(End::Broken(source))) | (Err(source), _) => {
            Err(ConnectError::Link { server: server.clone(), source })
        }
    }
}

/// Requires the answer to the hello to prove that `node` belongs to the realm.
fn check_proof(connector: &Connector, answer: &Control, node: PeerId, server: &Address) -> Result<(), ConnectError> {
    let realm = connector.trust.realm.as_ref();
    let name = realm.map_or(&connector.hello.realm, |realm| &realm.name);
    let untrusted = |problem| ConnectError::UntrustedNode { server: server.clone(), realm: name.clone(), problem };
    match answer {
        Control::NodeProof { proof, certificate } | Control::LoginWanted { proof, certificate } => {
            // Without a realm, the node's own key is pinned.
            let verified = realm.map_or(Ok(()), |realm| realm.verify(node, proof, certificate.as_deref()));
            verified.map_err(|error| untrusted(error.to_string()))
        }
        Control::Goodbye(goodbye) => {
            let error = ConnectError::Refused { server: server.clone(), refusal: goodbye.reason.clone() };
            // An impostor must not be able to make the client give up.
            Err(if error.is_final() && realm.is_some() { untrusted(goodbye.reason.to_string()) } else { error })
        }
        _ => Err(untrusted("it sent no proof; if it is yours, run `sinew realm join` on its host".to_owned())),
    }
}

fn violation(server: &Address, problem: &str) -> ConnectError {
    ConnectError::Protocol { server: server.clone(), problem: problem.to_owned() }
}

/// Rejects a welcome that is inconsistent or unusable.
fn check(welcome: &Welcome, peer: PeerId, hello: &Hello) -> Result<(), &'static str> {
    if welcome.version == 0 || welcome.version > PROTOCOL_VERSION {
        return Err("it chose a protocol version that was not offered");
    }
    if welcome.node != peer {
        return Err("it calls itself by another peer id than it has proven");
    }
    if !hello.features.contains(welcome.features) {
        return Err("it chose features that were not offered");
    }
    if welcome.publish_window == 0 || welcome.max_open_acks == 0 || welcome.max_message_bytes == 0 {
        return Err("it lets nothing be published");
    }
    if welcome.keep_alive_ms == 0 || welcome.idle_timeout_ms == 0 {
        return Err("its keep-alive or idle timeout is zero");
    }
    Ok(())
}

/// Converts the result of a writing task for its [`sinew_connection::Connection`].
pub(crate) fn writer_end(written: Result<(), LinkError>) -> End {
    written.map_or_else(End::Broken, |()| End::Closed(Refusal::Closed))
}

/// Lets the writer finish and discards incoming frames meanwhile: closing a link with unread data can lose the last
/// write.
pub(crate) async fn hang_up(connection: &mut sinew_connection::Connection) {
    let begun = clock::now();
    connection.read_to_end(&mut Discard, CLOSE_TIMEOUT).await;
    connection.close(CLOSE_TIMEOUT.saturating_sub(clock::since(begun))).await;
}

/// Closes a link that is no longer needed.
pub(crate) fn decline(established: Established) {
    let Established { reader, writer, .. } = established;
    let mut goodbye = BytesMut::new();
    encode_control(&Control::Goodbye(Goodbye { reason: Refusal::Closed }), &mut goodbye);
    let writing = async move { writer_end(writer.finish(vec![goodbye.freeze()]).await) };
    tokio::spawn(async move { hang_up(&mut sinew_connection::Connection::new(reader, writing)).await });
}

struct Discard;

impl Handler for Discard {
    fn frame(&mut self, _: Frame<'_>, _: Instant) -> Result<(), End> {
        Ok(())
    }
}
