//! `sinew-ledger run`: the loop between the operator, its disk and its links.

use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use sinew_client::{Client, Identity, Serving};
use sinew_ledger::{Batch, Liar, Lie, Message, Millis, Operator, Output, Tip};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::appends::{self, Appends, Call};
use crate::directory::{Directory, Shelf, Store};
use crate::documents::{SignedTwice, VERSION};
use crate::links::{Link, RETRY, client_for};
use crate::mirror::{Copied, Mirror, RECENT_BATCHES};
use crate::status::{Row, Status};

/// After this time a turn reads no more messages, but stores and sends.
const TURN: Millis = 5;
/// After an invalid message or a useless page, its sender waits this many times as long as that took. So garbage gets only
/// a small share of the time.
const PENALTY: Millis = 5;
/// Well below the time after which an operator counts as silent.
const MAX_PENALTY: Millis = 500;
const REPORT: Millis = 250;
/// An unchanged report is written again after this time, so that its age shows a process that hangs.
const REWRITE: Millis = 2_000;
/// How long an end waits until the open calls are answered.
const FAREWELL: Duration = Duration::from_secs(1);

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The own node [default: this operator's line of the operators' file]
    #[arg(long, value_name = "URL")]
    server: Option<String>,
    /// For tests: lie to the others
    #[arg(long, hide = true)]
    lie: Option<Lie>,
    /// For comparison: always wait for precommits
    #[arg(long, hide = true)]
    no_fast_path: bool,
    /// For tests: die of SIGKILL at the Nth point between signing, storing and sending
    #[arg(long, hide = true)]
    die_at: Option<u64>,
}

pub(crate) fn log(line: &str) {
    let _nobody_reads = writeln!(std::io::stderr(), "{line}");
}

/// Resolves at SIGINT or SIGTERM.
pub(crate) fn end_requested() -> Result<impl Future<Output = ()>> {
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    })
}

async fn connect_home(directory: &Directory, me: u8, identity: &Identity, server: Option<&str>) -> Result<Client> {
    let (line, mut said) = (&directory.roster.members()[usize::from(me)], String::new());
    let servers = server.unwrap_or(&line.servers);
    for server in servers.split(',') {
        server.parse::<sinew_client::Address>()?;
    }
    loop {
        match client_for(directory.roster.name(), identity.clone()).server(servers).realm(&line.realm).connect().await {
            Ok(home) => return Ok(home),
            Err(error) if error.is_denied() => {
                return Err(error).context("run the `sinew grant` lines that `new` prints");
            }
            Err(error) if error.to_string() == said => {}
            Err(error) => {
                said = error.to_string();
                log(&format!("waiting for the own node: {said}"));
            }
        }
        sleep(RETRY).await;
    }
}

/// Blocks its thread while it writes, so it must be the future of `block_on`. The links run on other threads.
pub(crate) async fn run(directory: Directory, identity: Identity, options: Options) -> Result<()> {
    let end = end_requested()?;
    tokio::pin!(end);
    let mut engine = tokio::select! {
        engine = Engine::start(directory, identity, options) => engine?,
        () = &mut end => return Ok(()),
    };
    loop {
        let next = engine.turn()?;
        tokio::select! {
            biased;
            () = &mut end => break,
            error = engine.serving.ended() => return Err(error).context("cannot serve appends any more"),
            () = engine.wake.notified() => {}
            // A turn for each call is costly, and gains nothing while its entry would wait anyway.
            () = engine.called.notified(), if !engine.operator.is_gathering() => {}
            () = sleep_until(engine.started + Duration::from_millis(next)) => {}
        }
    }
    // Open calls learn why they fail, and their entries stay in the journal.
    drop((engine.calls, engine.appends));
    let _unreachable = timeout(FAREWELL, engine.serving.stop()).await;
    let _unreachable = engine.home.close().await;
    Ok(())
}

struct Engine {
    directory: Directory,
    me: u8,
    operator: Operator,
    store: Store,
    shelf: Shelf,
    home: Client,
    /// With the other operator's number, and the time until which its messages wait.
    links: Vec<(u8, Link, Millis)>,
    appends: Appends,
    serving: Serving,
    calls: mpsc::Receiver<Call>,
    /// Notified of each message, and of each call.
    wake: Arc<Notify>,
    called: Arc<Notify>,
    stored: watch::Sender<Tip>,
    recent: mpsc::Sender<Arc<Batch>>,
    copied: watch::Receiver<Copied>,
    stopped: watch::Sender<Option<String>>,
    reports: watch::Sender<Vec<u8>>,
    warnings: Vec<String>,
    next_report: Millis,
    next_rewrite: Millis,
    started: Instant,
    liar: Option<Liar>,
    die_at: Option<u64>,
}

impl Engine {
    async fn start(directory: Directory, identity: Identity, options: Options) -> Result<Self> {
        let roster = Arc::clone(&directory.roster);
        let signer = roster.signer(identity.clone());
        let signer =
            signer.with_context(|| format!("no operator of {} has the key {}", roster.name(), identity.peer_id()))?;
        let (me, wake, called) = (signer.number(), Arc::new(Notify::new()), Arc::new(Notify::new()));
        let mut appends = Appends::new(Arc::clone(&roster), me);
        let (store, tip, journal) = Store::open(&directory, me, |decided| appends.on_decided(decided))?;
        let (stored, stopped) = (watch::Sender::new(tip.clone()), watch::Sender::new(None));
        let reports = Status::publish(&directory);

        let home = connect_home(&directory, me, &identity, options.server.as_deref()).await?;
        let mut links = Vec::new();
        for (other, number) in roster.members().iter().zip(0..).filter(|(_, number)| *number != me) {
            links.push((number, Link::open(&roster, me, other, &home, &identity, &wake).await?, 0));
        }
        let (serving, calls) = appends::serve(&home, &roster, me, &called, stopped.subscribe()).await?;
        let ((copying, copied), (recent, to_copy)) = (watch::channel(Copied::default()), mpsc::channel(RECENT_BATCHES));
        let mirror = Mirror {
            home: home.clone(),
            directory: directory.clone(),
            tip: stored.subscribe(),
            recent: to_copy,
            copied: copying,
            in_doubt_since: Instant::now().into_std(),
            in_doubt_through: tip.entries,
        };
        tokio::spawn(mirror.run());
        log(&format!("ledger ready: {} as {}, with {} entries", roster.name(), roster.name_of(me), tip.entries));

        let liar = options.lie.map(|lie| Liar { lie, signer: signer.clone() });
        let operator = Operator::new(roster, signer, tip, &journal, !options.no_fast_path, 0);
        appends.resume(&operator);
        Ok(Self {
            shelf: directory.shelf()?,
            directory,
            me,
            operator,
            store,
            home,
            links,
            appends,
            serving,
            calls,
            wake,
            stored,
            recent,
            called,
            copied,
            stopped,
            reports,
            warnings: Vec::new(),
            next_report: 0,
            next_rewrite: 0,
            started: Instant::now(),
            liar,
            die_at: options.die_at,
        })
    }

    fn now(&self) -> Millis {
        self.started.elapsed().as_millis() as Millis
    }

    /// Returns the time of the next turn, unless a message or a call comes first.
    fn turn(&mut self) -> Result<Millis> {
        for _ in 0..self.calls.len() {
            if let Ok(call) = self.calls.try_recv() {
                self.appends.on_call(call, &mut self.operator, &mut self.shelf)?;
            }
        }
        self.read_messages();
        let output = self.operator.poll(self.now());
        self.maybe_die(&output);
        self.store.keep(&output, &self.operator)?;
        self.maybe_die(&output);
        self.send(&output)?;
        self.maybe_die(&output);
        if !output.decided.is_empty() {
            output.decided.iter().for_each(|decided| self.appends.on_decided(decided));
            output.decided.iter().for_each(|decided| _ = self.recent.try_send(Arc::clone(&decided.batch)));
            self.stored.send_replace(self.operator.tip().clone());
        }
        if self.now() >= self.next_report {
            self.report()?;
        }
        let unread = self.links.iter().filter(|(_, link, _)| !link.inbox.is_empty()).map(|(.., resumes)| *resumes);
        Ok(unread.fold(self.operator.next_poll().min(self.next_report), Millis::min))
    }

    /// Takes one message of each operator in turn, so that a flood delays the others by little.
    fn read_messages(&mut self) {
        let started = self.started;
        let (mut now, mut more) = (self.now(), true);
        let end = now + TURN;
        while more && now < end {
            more = false;
            for (from, link, resumes) in &mut self.links {
                let Some(bytes) = (*resumes <= now).then(|| link.inbox.try_recv().ok()).flatten() else { continue };
                let (message, height, before) = (Message::decode(bytes), self.operator.tip().height, now);
                let is_page = matches!(message, Ok(Message::Page(_)));
                let is_invalid = self.operator.receive(*from, message, now).is_err();
                (now, more) = (started.elapsed().as_millis() as Millis, true);
                if is_invalid || (is_page && self.operator.tip().height == height) {
                    *resumes = now + (PENALTY * (now - before + 1)).min(MAX_PENALTY);
                }
            }
        }
    }

    fn send(&mut self, output: &Output) -> Result<()> {
        for (to, message) in &output.messages {
            self.send_one(*to, message);
        }
        for &(to, from) in &output.pages {
            if self.links.iter().any(|(number, link, _)| *number == to && link.has_room_for_page()) {
                let page = self.shelf.page(from, self.operator.tip().height)?;
                self.send_one(Some(to), &Message::Page(page));
            }
        }
        Ok(())
    }

    fn send_one(&mut self, to: Option<u8>, message: &Message) {
        let bytes = message.encode();
        for (number, link, _) in self.links.iter_mut().filter(|(number, ..)| to.is_none_or(|to| to == *number)) {
            match &self.liar {
                None => link.send(bytes.clone()),
                Some(liar) => {
                    liar.twist(*number, message, self.operator.tip()).into_iter().for_each(|lie| link.send(lie))
                }
            }
        }
    }

    fn maybe_die(&mut self, output: &Output) {
        if let Some(left) = self.die_at.as_mut().filter(|_| output.must_sync() || !output.decided.is_empty()) {
            *left = left.saturating_sub(1);
            if *left == 0 {
                let _never_returns =
                    rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::KILL);
            }
        }
    }

    fn why_stopped(&self, rows: &[Row]) -> Option<String> {
        if self.home.connection().is_none() {
            return Some("the connection to the own node is lost".to_owned());
        }
        // An operator whose node is down still sends heartbeats, but hears nothing.
        let away: Vec<_> = rows.iter().filter(|row| row.silent_secs.is_some() || row.link_problem.is_some()).collect();
        let how = if away.iter().all(|row| row.silent_secs.is_some()) { "are silent" } else { "cannot be reached" };
        let (roster, names) = (&self.directory.roster, away.iter().map(|row| row.name.as_str()).collect::<Vec<_>>());
        let (size, quorum) = (roster.size(), roster.quorum());
        (away.len() > roster.tolerated())
            .then(|| format!("{quorum} of the {size} operators are needed, but {} {how}", names.join(", ")))
    }

    fn report(&mut self) -> Result<()> {
        let (roster, tip, now) = (&self.directory.roster, self.operator.tip(), self.now());
        let row = |(peer, number): (&sinew_ledger::Peer, u8)| {
            let (name, signed_twice) = (roster.name_of(number).to_owned(), peer.proof.as_ref().map(SignedTwice::of));
            let Some((_, link, _)) = self.links.iter().find(|(other, ..)| *other == number) else {
                return Row { name, entries: tip.entries, signed_twice, ..Row::default() };
            };
            Row {
                name,
                entries: peer.entries,
                silent_secs: peer.silent_for(now).map(|time| time / 1_000),
                link_problem: link.problem(),
                invalid: peer.invalid,
                last_invalid: peer.last_invalid.map(|problem| problem.to_string()),
                dropped: peer.dropped + link.missed(),
                unsent: link.unsent,
                signed_twice,
            }
        };
        let operators: Vec<_> = self.operator.peers().iter().zip(0..).map(row).collect();
        let status = Status {
            version: VERSION,
            ledger: roster.name().to_owned(),
            operator: roster.name_of(self.me).to_owned(),
            stopped: self.why_stopped(&operators),
            entries: tip.entries,
            batches: tip.height - 1,
            head: tip.previous,
            round: self.operator.round(),
            waiting: self.operator.waiting(),
            refused: self.appends.refused,
            decided: self.operator.counts(),
            stream: self.copied.borrow().clone(),
            operators,
        };
        let warnings = status.warnings();
        warnings.iter().filter(|warning| !self.warnings.contains(warning)).for_each(|warning| log(warning));
        if self.stopped.send_replace(status.stopped.clone()).is_some() && status.stopped.is_none() {
            log("enough operators answer again");
        }
        let json = serde_json::to_vec(&status)?;
        if *self.reports.borrow() != json || now >= self.next_rewrite {
            self.reports.send_replace(json);
            self.next_rewrite = now + REWRITE;
        }
        (self.warnings, self.next_report) = (warnings, now + REPORT);
        Ok(())
    }
}
