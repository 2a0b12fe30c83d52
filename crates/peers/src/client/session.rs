use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hashbrown::HashMap;
use sinew_connection::CallQueue;
use sinew_connection::{self as writer, Wrote};
use sinew_core::ReceiveWindow;
use sinew_link::{Fill, LinkError, LinkReader, LinkWriter};
use sinew_observe::CloseReason;
use sinew_pubsub::{Origin, Outbox, Publisher, Subscription};
use sinew_services::calls::Port;
use sinew_services::find::Owner;
use sinew_wire::{Control, Features, Limit, Refusal, Welcome};
use tokio::task::JoinHandle;
use tracing::{debug, info};

use crate::client::gateway::Context;
use crate::client::pulse::{Awake, Beat, Pulse};
use crate::client::questions::Questions;
use crate::client::roster::{Member, Seat};
use crate::client::vital::GONE;
use crate::client::watch::{State, Watching};

/// How long a client's frames may be worked on at a stretch before others have their turn, and how many of them are handled
/// before the clock is looked at.
const STRETCH: Duration = Duration::from_millis(1);
const BETWEEN_LOOKS: usize = 8;

/// After a pause of so long a client is idle: it gets no memory that it has no use for.
const IDLE: Duration = Duration::from_secs(1);

/// How long the peer may take to end its side after our goodbye.
const FAREWELL: Duration = Duration::from_secs(1);
/// And one that does not answer.
const SHORT_FAREWELL: Duration = Duration::from_millis(50);

/// A link that was admitted.
#[derive(Debug)]
pub(crate) struct Parts {
    pub(crate) reader: LinkReader,
    pub(crate) writer: LinkWriter,
    pub(crate) welcome: Welcome,
    pub(crate) member: Arc<Member>,
}

/// What the reader task of a session owns.
struct Session {
    context: Arc<Context>,
    member: Arc<Member>,
    outbox: Arc<Outbox>,
    publisher: Publisher,
    subscriptions: HashMap<u32, Arc<Subscription>>,
    /// Those that are members of queue groups.
    shares: usize,
    credit: ReceiveWindow,
    calls: Served,
    pulse: Pulse,
    watching: Watching,
    /// When the client was last heard after so long a silence that it may have given the link up.
    heard_late: Option<Instant>,
    /// It does not answer, and others do what they can of its work.
    silent: bool,
    /// No more is taken than is under way.
    draining: bool,
    /// It has announced a procedure just now.
    serves: bool,
    /// When the client was heard last.
    heard: Instant,
}

/// What others reach the client by.
struct Served {
    questions: Questions,
    port: Port,
    lane: Arc<CallQueue>,
}

/// Runs a session to its end.
pub(crate) async fn run(parts: Parts, seat: Seat, context: Arc<Context>) {
    let Parts { mut reader, writer, welcome, member } = parts;
    let metrics = context.metrics.clone();
    metrics.links_opened.inc();
    metrics.clients.inc();
    info!(session = member.session, peer = %member.peer.short(), name = %member.name, remote = %member.remote, "client connected");

    let outbox = Outbox::new(welcome.features);
    let features = welcome.features;
    outbox.control(&Control::Welcome(welcome));
    if features.contains(Features::LIMITS) {
        let allowed = context.calls.max_per_client() as u64;
        outbox.control(&Control::Limit { limit: Limit::CallsPerClient, allowed });
    }
    let lane = CallQueue::new(context.config.call_queue);
    let (awake, watching) = (Arc::new(Awake::default()), context.watch.begin(Arc::clone(&outbox), reader.signs()));
    let (bytes_out, written, told) = (metrics.bytes_out.clone(), watching.written(), Arc::clone(&awake));
    let mut writing = tokio::spawn(writer::write(writer, Arc::clone(&**outbox), Arc::clone(&lane), move |wrote| {
        if let Wrote::Sent { bytes, .. } = wrote {
            bytes_out.inc_by(bytes as u64);
            written();
        }
        told.note(wrote);
    }));

    let pulse = Pulse::new(awake, Arc::clone(&lane), reader.probe(), context.config.provider_silence);
    let links = Links { outbox: Arc::clone(&outbox), lane, pulse, watching };
    let mut session = Session::new(&context, Arc::clone(&member), links);
    let end = session.serve(&mut reader, &mut writing).await;
    if matches!(end, End::Writer(Some(Refusal::Draining))) {
        session.read_rest(&mut reader).await;
    }
    let reason = end.to_string();
    let close = session.end(end, &mut writing).await;

    metrics.clients.dec();
    metrics.link_closed(close).inc();
    info!(session = member.session, peer = %member.peer.short(), reason, "client gone");
    drop(seat);
}

/// How much of what is buffered was handled.
enum Read {
    All,
    Some,
}

/// How a session's work came to its end.
#[derive(Debug)]
enum End {
    /// The peer said goodbye.
    Goodbye,
    /// The peer said goodbye because it has heard nothing from this node.
    GaveUp,
    /// The peer ended its stream without a word.
    Peer,
    /// We refuse to go on.
    Refused(Refusal),
    /// It has given no sign of life for so long, though asked, or its host says that nobody is there any more.
    Gone(Duration),
    /// The writer is done: the outbox was closed, or the link broke.
    Writer(Option<Refusal>),
    /// The link broke.
    Broken(LinkError),
    /// The drain ran out of patience.
    Aborted,
}

/// For the log.
impl fmt::Display for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const LOST: &str = "the client was killed or vanished";
        match self {
            Self::Goodbye => Refusal::Closed.fmt(f),
            Self::GaveUp => f.write_str("the client has heard nothing from this node for too long"),
            Self::Peer => write!(f, "{LOST}: its connection ended without a goodbye"),
            Self::Writer(None) => write!(f, "{LOST}: its connection broke"),
            Self::Broken(error) => write!(f, "{LOST}: {error}"),
            Self::Gone(silence) => write!(f, "{LOST}: nothing received for {} ms", silence.as_millis()),
            Self::Refused(refusal) | Self::Writer(Some(refusal)) => refusal.fmt(f),
            Self::Aborted => Refusal::Draining.fmt(f),
        }
    }
}

impl End {
    /// What the peer is told, and what is counted.
    fn reason(self) -> (Refusal, CloseReason) {
        match self {
            Self::Goodbye | Self::GaveUp => (Refusal::Closed, CloseReason::Client),
            Self::Peer => (Refusal::Closed, CloseReason::Lost),
            Self::Writer(None) => (Refusal::Protocol("the link broke".to_owned()), CloseReason::Lost),
            Self::Broken(error) => (Refusal::Protocol(error.to_string()), CloseReason::Lost),
            Self::Gone(silence) => (Refusal::Idle(silence.as_millis() as u64), CloseReason::Lost),
            Self::Aborted => (Refusal::Draining, CloseReason::Draining),
            Self::Refused(refusal) | Self::Writer(Some(refusal)) => {
                let close = CloseReason::from(&refusal);
                (refusal, close)
            }
        }
    }
}

impl Served {
    /// The link is gone. What was not written to it is known not to have been executed.
    fn end(self) {
        let Self { questions, mut port, lane } = self;
        let unwritten = lane.close();
        // Who calls from now on finds the client gone from the listing.
        drop(questions);
        writer::not_sent(unwritten, |frame| _ = port.frame(frame, Instant::now()));
    }
}

/// What belongs to the link of a session.
struct Links {
    outbox: Arc<Outbox>,
    lane: Arc<CallQueue>,
    pulse: Pulse,
    watching: Watching,
}

impl Session {
    fn new(context: &Arc<Context>, member: Arc<Member>, links: Links) -> Self {
        let Links { outbox, lane, pulse, watching } = links;
        let origin = Arc::new(Origin { peer: member.peer, instance: member.instance });
        let owner = Owner { session: member.session, peer: member.peer, instance: member.instance };
        let largest = context.bounds.run.frame.run as u64;
        Self {
            publisher: context.pubsub.publisher(origin, Arc::clone(&outbox)),
            credit: ReceiveWindow::new(context.config.publish_window, largest),
            calls: Served {
                questions: Questions::new(context, &outbox, owner),
                port: context.calls.client(owner, Arc::clone(&lane)),
                lane,
            },
            pulse,
            watching,
            heard_late: None,
            silent: false,
            draining: false,
            serves: false,
            heard: Instant::now(),
            context: Arc::clone(context),
            member,
            outbox,
            subscriptions: HashMap::new(),
            shares: 0,
        }
    }

    /// Reads frames until the session ends for one reason or another.
    async fn serve(&mut self, reader: &mut LinkReader, writing: &mut JoinHandle<Result<Refusal, LinkError>>) -> End {
        let woken = self.publisher.woken();
        // The node may have begun to drain before there was anybody to tell.
        if let Err(end) = self.hear_news() {
            return end;
        }
        loop {
            let patience = self.publisher.deadline();
            let mut done = Read::All;
            tokio::select! {
                biased;
                () = self.watching.news() => if let Err(end) = self.hear_news() {
                    return end;
                },
                written = &mut *writing => return match written {
                    Ok(Ok(reason)) => End::Writer(Some(reason)),
                    Ok(Err(error)) => End::Broken(error),
                    Err(_panicked) => End::Writer(None),
                },
                // Before the reader, which has something to do for as long as the client talks.
                () = woken.notified(), if self.publisher.is_parked() => self.publisher.advance(Instant::now()),
                filled = reader.fill() => {
                    let before = std::mem::replace(&mut self.heard, Instant::now());
                    let pause = self.heard.saturating_duration_since(before);
                    if self.is_long(pause) {
                        self.heard_late = Some(self.heard);
                    }
                    match filled {
                        Ok(Fill::Frames) => self.pulse.heard(self.heard),
                        Ok(Fill::End) => return End::Peer,
                        Err(LinkError::Frame(error)) => return End::Refused(error.into()),
                        Err(error) => return End::Broken(error),
                    }
                    match self.read(reader, self.heard) {
                        Ok(read) => done = read,
                        Err(end) => return end,
                    }
                    if patience.is_some_and(|at| at <= self.heard) {
                        self.publisher.advance(self.heard);
                    }
                    if pause >= IDLE {
                        reader.shrink();
                        self.calls.lane.shrink();
                    }
                }
                () = self.pulse.due() => if let Err(end) = self.look() {
                    return end;
                },
                () = sleep_until(patience) => self.publisher.advance(Instant::now()),
            }
            if std::mem::take(&mut self.serves) {
                self.pulse.serves(reader);
            }
            self.return_credit();
            if !self.draining
                && let Some(reason) = self.stuck()
            {
                return End::Refused(reason);
            }
            // A publisher whose data never runs dry must not keep the others from their turn.
            match done {
                Read::All => tokio::task::consume_budget().await,
                Read::Some => {
                    self.watching.note_backlog();
                    tokio::task::yield_now().await;
                }
            }
        }
    }

    /// Looks whether a client that has calls to answer is alive.
    fn look(&mut self) -> Result<(), End> {
        let port = &self.calls.port;
        match self.pulse.look(|| port.open(), self.heard, Instant::now()) {
            Beat::Fine => {}
            Beat::Ask => self.outbox.control(&Control::Ping { nonce: 0 }),
            Beat::Silent(reason) => return Err(End::Refused(reason)),
            Beat::Gone(silence) => return Err(End::Gone(silence)),
        }
        Ok(())
    }

    /// What was found out about the client's life, and whether the node drains. Credit that was kept back goes out with it.
    fn hear_news(&mut self) -> Result<(), End> {
        if self.context.abort.is_cancelled() {
            return Err(End::Aborted);
        }
        let State { silent, gone, idle } = self.watching.state();
        if std::mem::replace(&mut self.silent, silent) != silent {
            debug!(session = self.member.session, silent, "whether the client answers has changed");
            self.outbox.set_silent(silent);
        }
        self.flush_credit();
        if self.context.draining.is_cancelled() && !std::mem::replace(&mut self.draining, true) {
            self.outbox.close(Refusal::Draining, true);
        }
        if let Some(silence) = gone {
            return Err(End::Gone(silence));
        }
        if idle {
            let allowed = self.context.config.idle_timeout.as_millis() as u64;
            return Err(End::Refused(Refusal::Limit { limit: Limit::IdleTime, allowed }));
        }
        Ok(())
    }

    /// Outbox and lane give a client up that does not read; its writer, stuck in a write, would not notice.
    fn stuck(&self) -> Option<Refusal> {
        let lane = &self.calls.lane;
        let stuck = || Refusal::Limit { limit: Limit::CallQueue, allowed: lane.max() as u64 };
        self.outbox.closing().or_else(|| lane.stuck().then(stuck))
    }

    /// After a drain's goodbye: takes what the client had sent before it read that, until it ends its side.
    async fn read_rest(&mut self, reader: &mut LinkReader) {
        let rest = async {
            while let Ok(Fill::Frames) = reader.fill().await
                && self.read(reader, Instant::now()).is_ok()
            {
                tokio::task::yield_now().await;
            }
        };
        let _timed_out = tokio::time::timeout(FAREWELL, rest).await;
    }

    /// Handles the whole frames that are buffered, for a while.
    fn read(&mut self, reader: &mut LinkReader, now: Instant) -> Result<Read, End> {
        let begun = Instant::now();
        loop {
            for _ in 0..BETWEEN_LOOKS {
                match reader.next_frame() {
                    Ok(Some(frame)) => self.handle(frame, now)?,
                    Ok(None) => return Ok(Read::All),
                    Err(LinkError::Frame(error)) => return Err(End::Refused(error.into())),
                    Err(error) => return Err(End::Broken(error)),
                }
                // One such frame may take longer than thousands of others.
                if self.publisher.has_searched() {
                    break;
                }
            }
            if begun.elapsed() >= STRETCH {
                return Ok(Read::Some);
            }
        }
    }

    /// Credit goes back by the half window, which costs few frames; a rest goes soon after, and before a goodbye.
    fn return_credit(&mut self) {
        let processed = self.publisher.take_processed();
        if processed == 0 {
            return;
        }
        match self.credit.consume(processed) {
            Some(bytes) => self.outbox.control(&Control::PublishCredit { bytes }),
            None if self.draining => self.flush_credit(),
            None => self.watching.owe(),
        }
    }

    fn flush_credit(&mut self) {
        if let Some(bytes) = self.credit.flush() {
            self.outbox.control(&Control::PublishCredit { bytes });
        }
    }

    /// Whether a pause between two reads is longer than keep-alives allow: one of the two was stopped, or the network cut.
    fn is_long(&self, pause: Duration) -> bool {
        pause > self.context.config.idle_timeout * 3 / 4
    }

    /// Whether the session ends for silence of either side, so that the client may come back and ask what it has missed.
    fn may_resume(&self, end: &End) -> bool {
        match end {
            End::GaveUp
            | End::Broken(LinkError::TimedOut)
            | End::Refused(Refusal::Limit { limit: Limit::IdleTime, .. }) => true,
            End::Gone(silence) if *silence >= GONE => true,
            // As for a killed client, unless the silence before or a new link says otherwise.
            End::Peer | End::Broken(_) | End::Gone(_) => {
                self.is_long(self.heard.elapsed())
                    || self.heard_late.is_some_and(|at| at.elapsed() < GONE)
                    || !self.context.roster.other_sessions(&self.member).is_empty()
            }
            End::Goodbye | End::Refused(_) | End::Writer(_) | End::Aborted => false,
        }
    }

    /// Settles everything the session held. Returns the reason for the metric.
    async fn end(self, end: End, writing: &mut JoinHandle<Result<Refusal, LinkError>>) -> CloseReason {
        let may_resume = self.may_resume(&end);
        let Self { context, member, outbox, publisher, subscriptions, calls, .. } = self;
        debug!(session = member.session, ?end, "session ends");
        calls.end();
        let patience = if matches!(end, End::Gone(_)) { SHORT_FAREWELL } else { FAREWELL };
        let (reason, close) = end.reason();
        if close == CloseReason::Lost {
            // What it has not confirmed is for others.
            outbox.set_silent(true);
        }
        let mut begun = Instant::now();
        for number in subscriptions.into_keys() {
            match member.subscriptions.lock().remove(&number) {
                Some(subscription) if may_resume => context.pubsub.suspend(&subscription, publisher.origin(), begun),
                Some(subscription) => context.pubsub.end(&subscription),
                None => {}
            }
            // A thousand full queues take long to empty.
            if begun.elapsed() >= STRETCH {
                tokio::task::yield_now().await;
                begun = Instant::now();
            }
        }
        drain_publisher(publisher, &context).await;
        outbox.close(reason.clone(), false);
        if !writing.is_finished() && tokio::time::timeout(patience, &mut *writing).await.is_err() {
            writing.abort();
        }
        outbox.abandon();
        if let Refusal::Limit { limit, .. } = &reason {
            context.metrics.limit_refused(*limit).inc();
        }
        close
    }
}

/// What the client had published before it left is still delivered: each run waits as long as it may.
async fn drain_publisher(mut publisher: Publisher, context: &Context) {
    let woken = publisher.woken();
    while publisher.is_parked() {
        tokio::select! {
            () = context.abort.cancelled() => return,
            () = woken.notified() => {}
            () = sleep_until(publisher.deadline()) => {}
        }
        publisher.advance(Instant::now());
    }
}

async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at.into()).await,
        None => std::future::pending().await,
    }
}

mod frames;
#[cfg(test)]
mod tests;
