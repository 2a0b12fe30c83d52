//! Opens a connection to the hub: logs in like a client, and exchanges hello and welcome.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use futures::StreamExt;
use futures::future::select_ok;
use futures::stream::FuturesUnordered;
use sinew_access::{Certificate, NodeVerifier, Realm, Timestamp, Version};
use sinew_connection::{Channel, End, Greeting};
use sinew_link::{Address, DialError, Dialer, Identity, Link, LinkConfig};
use sinew_peers::UPLINK_CHANNEL;
use sinew_uplink::Filters;
use sinew_uplink::message::{FEATURES, Hello, Succession, Violation, Welcome, check_features, decode, encode};
use sinew_wire::{Cause, Control, Features, PROTOCOL_VERSION, PeerId, Refusal, Role, TooOld, encode_control};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// How long a hub may take to find out that the leaf has no other session.
const WELCOME_TIME: Duration = Duration::from_secs(15);

/// The timeout of a patient dial.
const PATIENT_DIAL: Duration = Duration::from_secs(12);

/// A leaf that moves dials its next address after this delay, and greets at most this many nodes.
const MOVE_STAGGER: Duration = Duration::from_millis(200);
const MOVE_ATTEMPTS: usize = 4;

/// Where a leaf finds its hub, and what crosses.
#[derive(Debug, Clone)]
pub struct UplinkConfig {
    /// The leaf's login, which all its nodes share.
    pub identity: Identity,
    /// The hub's nodes. If empty, those of the identity.
    pub servers: Vec<Address>,
    /// The hub's realm, unless the identity names it.
    pub realm: String,
    /// The filters for what goes up.
    pub send: Vec<String>,
    /// The filters for what comes down.
    pub receive: Vec<String>,
    /// The settings of its connections.
    pub link: LinkConfig,
}

/// Why an [`UplinkConfig`] cannot work.
pub type UplinkError = String;

/// Why there is no connection.
#[derive(Debug)]
pub(crate) enum Failure {
    /// No node of the hub has answered.
    Unreachable(String),
    /// One has too many handshakes.
    Busy(String),
    /// One has answered, and trying again soon would not help.
    Refused(String),
}

impl From<DialError> for Failure {
    fn from(error: DialError) -> Self {
        if error.is_busy() { Self::Busy(error.to_string()) } else { Self::Unreachable(error.to_string()) }
    }
}

impl From<TooOld> for Failure {
    fn from(too_old: TooOld) -> Self {
        Self::Refused(format!("the hub is {too_old}"))
    }
}

impl From<Violation> for Failure {
    fn from(violation: Violation) -> Self {
        Self::Refused(violation.to_string())
    }
}

impl From<End> for Failure {
    fn from(end: End) -> Self {
        match end {
            End::Goodbye(refusal) if matches!(refusal.cause(), Some(Cause::NotMember | Cause::NoMesh)) => TooOld.into(),
            End::Goodbye(Refusal::Realm(realm)) => {
                Self::Refused(format!("the hub's realm is not {realm}: name it with --set uplink.realm=NAME"))
            }
            End::Goodbye(Refusal::Draining) => Self::Unreachable("the hub's node is shutting down".to_owned()),
            End::Goodbye(refusal) => Self::Refused(format!("the hub says: {refusal}")),
            end => Self::Unreachable(end.to_string()),
        }
    }
}

/// A connection that the hub has welcomed.
#[derive(Debug)]
pub(crate) struct Welcomed {
    pub(crate) channel: Channel,
    pub(crate) server: usize,
    pub(crate) session: u64,
    pub(crate) features: u64,
    pub(crate) received: u64,
    pub(crate) above: Vec<u64>,
    /// The hub's wall clock.
    pub(crate) clock: u64,
    /// See [`Succession::is_seamless`].
    pub(crate) is_seamless: bool,
}

#[derive(Debug)]
pub(crate) struct HubDialer {
    pub(crate) dialer: Dialer,
    /// For every fourth attempt over TLS. A proxy on a satellite link accepts TCP at once, and so hides the round trip.
    patient: Dialer,
    attempts: AtomicUsize,
    pub(crate) servers: Vec<Address>,
    pub(crate) realm: String,
    pub(crate) filters: (Filters, Filters),
    /// Checks that a node belongs to the hub, and has the leaf's certificate.
    trusted: Option<(parking_lot::Mutex<NodeVerifier>, Option<String>)>,
    process: u64,
}

/// QUIC is first, because it survives a change of address and costs an idle leaf fewer bytes. A WebSocket is last.
fn rank(server: &Address) -> (bool, bool) {
    (!matches!(server, Address::Quic { .. }), server.web().is_some())
}

impl HubDialer {
    pub(crate) fn new(
        UplinkConfig { identity, mut servers, mut realm, send, receive, link }: UplinkConfig,
    ) -> Result<Self, UplinkError> {
        let mut trusted = None;
        if let Some(profile) = identity.profile() {
            let named: Realm = profile.realm.parse().map_err(|error| format!("its realm line is damaged: {error}"))?;
            named.name().clone_into(&mut realm);
            let verifier = NodeVerifier::new(named, Version { signer: profile.oldest.0, list: profile.oldest.1 });
            trusted = Some((verifier.into(), profile.certificate.clone()));
            if servers.is_empty() {
                servers.clone_from(&profile.servers);
            }
        }
        servers.sort_by_key(rank);
        if servers.is_empty() {
            return Err("it names no node of the hub: add --hub URL".to_owned());
        }
        let filters = (Filters::parse(&send)?, Filters::parse(&receive)?);
        let patient = Dialer::new(identity.clone(), LinkConfig { handshake_timeout: PATIENT_DIAL, ..link.clone() });
        let dialer = Dialer::new(identity, LinkConfig { keep_alive: false, ..link });
        Ok(Self {
            dialer,
            patient,
            attempts: AtomicUsize::new(0),
            servers,
            realm,
            filters,
            trusted,
            process: rand::random(),
        })
    }

    /// A random one of the preferred servers, so that leaves spread over the hub's nodes.
    pub(crate) fn any_server(&self) -> usize {
        let preferred = self.servers.partition_point(|server| rank(server) == rank(&self.servers[0]));
        rand::random_range(0..preferred)
    }

    /// Opens a link to any node of the hub. It prefers the one at `first`, which may have the leaf's session.
    pub(crate) async fn reach(&self, first: usize) -> Result<(usize, Link), Failure> {
        let is_patient = self.attempts.fetch_add(1, Ordering::Relaxed) % 4 == 3;
        let dial = |server: usize| async move {
            let address = &self.servers[server];
            let dialer =
                if is_patient && matches!(address, Address::Tls { .. }) { &self.patient } else { &self.dialer };
            dialer.dial(address).await.map(|link| (server, link))
        };
        // Each attempt starts soon after the one before, so that a lost packet does not delay the link for long.
        let attempt = |server: usize, delay: usize| async move {
            tokio::time::sleep(Duration::from_millis(delay as u64 * 500)).await;
            dial(server).await
        };
        let count = self.servers.len();
        let mut order: Vec<_> = (0..count).map(|turn| (first + turn) % count).collect();
        order[1..].sort_by_key(|server| rank(&self.servers[*server]));
        let mut attempts: FuturesUnordered<_> =
            order.into_iter().enumerate().map(|(turn, server)| attempt(server, turn.min(4))).collect();
        let mut errors = Vec::new();
        let found = loop {
            match attempts.next().await {
                Some(Ok(found)) => break found,
                Some(Err(error)) => errors.push(error),
                // A busy node refuses at once, so another address usually fails after it.
                None => return Err(errors.into_iter().max_by_key(DialError::is_busy).expect("has a server").into()),
            }
        };
        drop(attempts);
        if found.0 == first {
            return Ok(found);
        }
        // The path may have come back only just now.
        let patience = sinew_wire::round_trip::patience(Duration::from_millis(500), found.1.round_trip());
        Ok(timeout(patience, dial(first)).await.ok().and_then(Result::ok).unwrap_or(found))
    }

    pub(crate) async fn connect(
        &self,
        first: usize,
        resume: Option<(u64, u64)>,
        closed: CancellationToken,
    ) -> Result<Welcomed, Failure> {
        self.greet(self.reach(first).await?, resume, &[], closed).await
    }

    /// Opens a session on another node than the present one, which is `node` at `server`.
    pub(crate) async fn successor(
        &self,
        server: usize,
        node: PeerId,
        succession: &Succession,
        closed: CancellationToken,
    ) -> Option<Welcomed> {
        let body = encode(succession, &[]);
        let mut tried = vec![node];
        for _ in 0..MOVE_ATTEMPTS {
            let reached = self.reach_other(server, &tried).await?;
            tried.push(reached.1.peer());
            match self.greet(reached, None, &body, closed.clone()).await {
                Ok(welcomed) => return Some(Welcomed { is_seamless: succession.is_seamless(), ..welcomed }),
                Err(failure) => tracing::debug!(?failure, "a node of the hub does not take the uplink over"),
            }
        }
        None
    }

    async fn reach_other(&self, present: usize, tried: &[PeerId]) -> Option<(usize, Link)> {
        // The transport that works comes first, and the leaves of one node spread over the others.
        let mut order: Vec<_> = (0..self.servers.len()).filter(|server| *server != present).collect();
        order.sort_by_cached_key(|server| {
            (rank(&self.servers[*server]) != rank(&self.servers[present]), rand::random::<u32>())
        });
        // It may be the address of a balancer.
        order.extend([present; 3]);

        let attempt = |(turn, server): (u32, usize)| {
            Box::pin(async move {
                tokio::time::sleep(MOVE_STAGGER * turn.min(4)).await;
                let link = self.dialer.dial(&self.servers[server]).await.ok();
                link.filter(|link| !tried.contains(&link.peer())).map(|link| (server, link)).ok_or(())
            })
        };
        let attempts: Vec<_> = (0..).zip(order).map(attempt).collect();
        select_ok(attempts).await.ok().map(|(reached, _)| reached)
    }

    async fn greet(
        &self,
        (server, link): (usize, Link),
        resume: Option<(u64, u64)>,
        body: &[u8],
        closed: CancellationToken,
    ) -> Result<Welcomed, Failure> {
        let mut greeting = Greeting::new(link, Duration::from_secs(5));
        let limit = greeting.timeout() + WELCOME_TIME;
        self.log_in(&mut greeting).await?;
        let mut channel = Channel::new(greeting, closed);
        let [send, receive] =
            [&self.filters.0, &self.filters.1].map(|all| all.iter().map(ToString::to_string).collect());
        channel
            .sender
            .send(encode(&Hello { features: FEATURES, process: self.process, resume, send, receive }, body))
            .await?;
        let welcome = timeout(limit, channel.receiver.recv(64 << 10)).await.map_err(|_| End::Silent(limit))??;
        let (welcome, body) = decode(&welcome)?;
        match welcome {
            Welcome::Open { features, session, received, above } => {
                check_features(features)?;
                let clock = body.first_chunk().ok_or_else(|| Violation::new("its welcome has no time"))?;
                let clock = u64::from_le_bytes(*clock);
                Ok(Welcomed { channel, server, session, features, received, above, clock, is_seamless: false })
            }
            Welcome::Refused(problem) => Err(Failure::Refused(format!("the hub says: {problem}"))),
        }
    }

    async fn log_in(&self, greeting: &mut Greeting) -> Result<(), Failure> {
        let hello = sinew_wire::Hello {
            version: PROTOCOL_VERSION,
            role: Role::Channel,
            realm: self.realm.clone(),
            instance: self.process >> 1,
            name: UPLINK_CHANNEL.to_owned(),
            features: if self.trusted.is_some() { Features::OURS.with(Features::CERTIFICATE) } else { Features::OURS },
        };
        greeting.send(|out| encode_control(&Control::Hello(hello), out)).await?;
        if let Some((verifier, own)) = &self.trusted {
            let untrusted = |problem: String| {
                Failure::Refused(format!(
                    "the node does not prove that it belongs to the realm {}: {problem}",
                    self.realm
                ))
            };
            let Some(Control::NodeProof { proof, certificate }) = greeting.read_control().await? else {
                return Err(untrusted("it has no access list".to_owned()));
            };
            let certificate = certificate.as_deref().map(str::parse::<Certificate>).transpose();
            let now = Timestamp::from_unix(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs());
            let verified =
                certificate.and_then(|theirs| verifier.lock().verify(greeting.peer, &proof, theirs.as_ref(), now));
            verified.map_err(|error| untrusted(error.to_string()))?;
            greeting.send(|out| encode_control(&Control::Certificate(own.clone()), out)).await?;
        }
        match greeting.read_control().await? {
            None => Ok(()),
            Some(_) => Err(End::violation("no answer to the request for an uplink").into()),
        }
    }
}
