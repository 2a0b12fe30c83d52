//! Dials the links to members, as the [state machine](crate::remote) of each plans it.

use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::BoxFuture;
use sinew_link::{Candidate, DialError, DialProgress, Dialer, Identity, Link, LinkConfig, MeshQuic, head_start, race};
use sinew_wire::PeerId;
use sinew_wire::round_trip::patience;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::timeout;

use crate::path::{Goal, LinkNews};
use crate::remote::plan::{Occasion, Plan, Way};
use crate::shared::{Command, Shared};
use crate::{DialConfig, OverlayConfig, OverlayError};

/// A dial whose packets took this long has probably met a full queue.
const SLOW_ROUND_TRIP: Duration = Duration::from_millis(200);

/// On a thin path, the member's addresses get this many further head starts over the overlay.
const THIN_PATH_WAITS: u32 = 3;

/// The data plane's side of the overlay: it finds the way to a member, and says when to try again.
pub struct Links {
    shared: Arc<Shared>,
    commands: mpsc::Sender<Command>,
    quic: Arc<MeshQuic>,
    dialer: Dialer,
    config: DialConfig,
    /// One permit per dial that has not reached its peer yet.
    permits: Semaphore,
}

impl Links {
    pub(crate) fn new(
        identity: &Identity,
        config: &OverlayConfig,
        (shared, commands): (Arc<Shared>, mpsc::Sender<Command>),
        quic: Arc<MeshQuic>,
    ) -> Self {
        // The sessions between nodes send their own pings, and the membership notices a restart.
        let dialer = Dialer::new(identity.clone(), LinkConfig { keep_alive: false, ..config.link.clone() });
        Self { shared, commands, quic, dialer, permits: Semaphore::new(config.dials.max), config: config.dials.clone() }
    }

    /// Until when no link to a member may be dialled, because the last one has failed.
    pub fn backoff(&self, peer: PeerId) -> Option<Instant> {
        self.shared.remote(&peer).link_backoff(Instant::now())
    }

    /// Reports what has become of a member's link, or of a [dial](Self::dial).
    pub fn note(&self, peer: PeerId, news: LinkNews) {
        let mut remotes = self.shared.remotes.lock();
        let members = remotes.members();
        remotes.entry(peer).note_link(news, members, &self.config, Instant::now());
    }

    /// The dial that should replace a member's link now. Call it every second. [`Goal::Any`] moves a relayed link to a
    /// better carrier, and is more urgent than a dial with another goal.
    pub fn review(&self, peer: PeerId, is_in_use: bool) -> Option<Goal> {
        let is_thin = self.shared.is_path_thin(&peer);
        self.shared.remote_mut(peer).review_link(is_in_use, self.shared.peer < peer, is_thin, Instant::now())
    }

    /// Dials the pool's link to a member, whose Unix socket is `socket`. Report the outcome with [`Self::note`]. Dropping
    /// the future cancels the dial.
    ///
    /// # Errors
    ///
    /// Why each way has failed.
    pub fn dial(&self, peer: PeerId, goal: Goal, socket: Option<PathBuf>) -> BoxFuture<'_, Result<Link, String>> {
        // Boxed so that it is compiled here, and an idle link does not keep the memory of its dial.
        Box::pin(async move {
            let (members, is_large) = (self.shared.remotes.lock().members(), self.shared.neighbours.load().is_some());
            let pause = self.shared.remote_mut(peer).link_pause(members, is_large, Instant::now());
            head_start(pause).await;

            let _permit = self.permits.acquire().await;
            let _turn = self.shared.dials.budget.turn().await;
            let progress = DialProgress::default();
            let dialled = self.in_time(self.connect(peer, goal, (socket, false), &progress)).await;
            if goal == Goal::Any {
                self.shared.remote_mut(peer).link_dialled(is_slow(&progress));
            }
            dialled
        })
    }

    /// Dials a further link to a member, beside the pool's. With `needs_listener` it avoids the sockets that serve only
    /// members. Dropping the future cancels the dial.
    ///
    /// # Errors
    ///
    /// Why each way has failed.
    pub fn dial_channel(
        &self,
        peer: PeerId,
        socket: Option<PathBuf>,
        needs_listener: bool,
    ) -> BoxFuture<'_, Result<Link, String>> {
        Box::pin(self.in_time(async move {
            let _turn = self.shared.dials.budget.turn().await;
            let socket = socket.filter(|_| !needs_listener);
            self.connect(peer, Goal::Any, (socket, needs_listener), &DialProgress::default()).await
        }))
    }

    /// Opens a link over a stream of an overlay connection, preferring a direct one. Dials the peer if necessary.
    ///
    /// # Errors
    ///
    /// [`OverlayError::Unreachable`], [`OverlayError::Unsupported`], [`OverlayError::Broken`], [`OverlayError::TimedOut`],
    /// [`OverlayError::Busy`], [`OverlayError::Closed`].
    pub async fn over_overlay(&self, peer: PeerId) -> Result<Link, OverlayError> {
        if peer == self.shared.peer {
            return Err(OverlayError::Unreachable(peer));
        }
        let (reply, answer) = oneshot::channel();
        let refused = |_| if self.commands.is_closed() { OverlayError::Closed } else { OverlayError::Busy };
        self.commands.try_send(Command::OpenLink { peer, reply }).map_err(refused)?;

        let answered = timeout(self.config.timeout, answer).await;
        let answered = answered.map_err(|_| OverlayError::TimedOut { peer, timeout: self.config.timeout })?;
        answered.unwrap_or(Err(OverlayError::Closed))
    }

    async fn in_time(&self, dial: impl Future<Output = Result<Link, String>>) -> Result<Link, String> {
        let limit = self.config.timeout;
        timeout(limit, dial).await.unwrap_or_else(|_| Err(format!("no answer within {limit:?}")))
    }

    /// Tries the member's own ways, and after a delay the overlay as well.
    async fn connect(
        &self,
        peer: PeerId,
        goal: Goal,
        (socket, needs_listener): (Option<PathBuf>, bool),
        progress: &DialProgress,
    ) -> Result<Link, String> {
        let (is_thin, now) = (self.shared.is_path_thin(&peer), Instant::now());
        let (is_neighbour, direct_first) = (self.shared.is_neighbour(&peer), self.config.direct_first);
        let has_unix_socket = socket.is_some();
        let occasion = Occasion { goal, has_unix_socket, needs_listener, is_thin, is_neighbour, direct_first, now };
        let Plan { ways, overlay_after } = self.shared.remote_mut(peer).plan_link(&occasion);

        let has_network_ways = ways.iter().any(|way| *way != Way::Unix);
        let would_add_handshake = || has_network_ways && self.shared.remote(&peer).would_need_handshake();

        // A member on a congested link needs no further handshake, and even less the detours that follow a slow one.
        // Some dials try the overlay anyway, because the member may only be far away and behind a firewall.
        let tries_anyway = rand::random_bool(0.1);
        let would_add_to_congestion = || {
            let is_congested = is_slow(progress) || self.shared.remote(&peer).is_congested(Instant::now());
            is_congested && !tries_anyway && would_add_handshake()
        };

        let mut direct = pin!(self.dial_ways(peer, &ways, socket, progress));
        let Some(wait) = overlay_after else { return direct.await.map_err(|error| problems([text_of(error)])) };
        let overlay_is_due = async {
            head_start(if wait.is_zero() { wait } else { self.shared.dials.budget.head_start(wait) }).await;

            // The member has answered over a slow path, which a handshake of the overlay would have to share.
            head_start(patience(wait, progress.round_trip()) - wait).await;

            // On a thin path, an answer may still be on its way. But silence is no sign of congestion: a NAT or a firewall
            // may be in the way, and the member may not know that.
            if self.shared.is_path_thin(&peer) && would_add_handshake() {
                head_start(THIN_PATH_WAITS * direct_first).await;
            }
            if would_add_to_congestion() {
                std::future::pending::<()>().await;
            }
        };

        let overlay = self.over_overlay(peer).map(|opened| opened.map_err(|error| Some(error.to_string())));
        tokio::select! {
            biased;
            dialled = &mut direct => match dialled {
                Ok(link) => Ok(link),
                Err(error @ Some(DialError::TimedOut { .. })) if would_add_to_congestion() => Err(problems([text_of(error)])),
                Err(error) => overlay.await.map_err(|second| problems([text_of(error), second])),
            },
            () = overlay_is_due => {
                let direct = direct.map(|dialled| dialled.map_err(text_of));
                race(vec![direct.left_future(), overlay.right_future()], Duration::ZERO).await.map_err(problems)
            }
        }
    }

    async fn dial_ways(
        &self,
        peer: PeerId,
        ways: &[Way],
        mut socket: Option<PathBuf>,
        progress: &DialProgress,
    ) -> Result<Link, Option<DialError>> {
        let candidate = |way: &Way| match way {
            Way::Unix => socket.take().map(Candidate::LocalNode),
            Way::Listener(address) => Some(Candidate::Listener(address.clone())),
            Way::Mesh(sockets) => self.quic.path(sockets.peer, sockets.accepted_at).map(Candidate::Mesh),
        };
        let candidates: Vec<_> = ways.iter().filter_map(candidate).collect();

        let budget = &self.shared.dials.budget;
        let least = if self.shared.is_congested(&peer) { self.config.direct_first * 3 / 2 } else { Duration::ZERO };
        let stagger = budget.head_start(self.config.stagger).max(least);
        let dialled = self.dialer.dial_first(&candidates, peer, stagger, progress).await;

        match &dialled {
            Ok(_) => progress.took().into_iter().for_each(|took| budget.answered(took)),
            Err(Some(error)) => tracing::debug!(peer = %peer.short(), %error, "no direct link"),
            Err(None) => {}
        }
        dialled
    }
}

impl std::fmt::Debug for Links {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Links").field("config", &self.config).finish_non_exhaustive()
    }
}

fn is_slow(progress: &DialProgress) -> bool {
    progress.round_trip() >= SLOW_ROUND_TRIP || progress.took().is_some_and(|took| took >= 4 * SLOW_ROUND_TRIP)
}

fn text_of(error: Option<DialError>) -> Option<String> {
    error.map(|error| error.to_string())
}

fn problems(all: impl IntoIterator<Item = Option<String>>) -> String {
    let all: Vec<_> = all.into_iter().flatten().collect();
    if all.is_empty() { "it has no address".to_owned() } else { all.join("; ") }
}
