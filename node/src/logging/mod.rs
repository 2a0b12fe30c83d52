//! Logging to stderr: rate-limited, and coloured on a terminal.

mod limit;
mod queue;

use std::fmt;
use std::io::{self, IsTerminal, Write};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use sinew_node::{Log, LogFormat};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Format;
use tracing_subscriber::fmt::writer::BoxMakeWriter;

use self::limit::{Limited, Style};
use self::queue::LogQueue;
use crate::cli::Common;
use crate::escape;

pub(crate) use self::limit::Suppressed;

/// How long a node that ends waits for its last lines to be written.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(500);

/// The log of a running node. Dropping it writes what is left.
pub(crate) struct NodeLog {
    pub(crate) suppressed: Suppressed,
    queue: Arc<LogQueue>,
}

impl Drop for NodeLog {
    fn drop(&mut self) {
        self.suppressed.finish();
        self.queue.drain(FLUSH_TIMEOUT);
    }
}

/// A log of the connections that a command serves. A reader of stderr that stalls loses lines, and delays no connection.
#[derive(Clone)]
pub(crate) struct ConnectionLog {
    /// `None` with --quiet.
    queue: Option<Arc<LogQueue>>,
}

impl ConnectionLog {
    pub(crate) fn start(common: &Common) -> anyhow::Result<Self> {
        let queue = (!common.quiet).then(LogQueue::start).transpose();
        Ok(Self { queue: queue.context("can't start the thread that writes the log")? })
    }

    /// Logs one line. Control characters are replaced, because the line may quote a name that somebody else has chosen.
    pub(crate) fn write(&self, words: impl fmt::Display) {
        if let Some(mut queue) = self.queue.as_deref() {
            let line = words.to_string().replace(escape::is_control, "?") + "\n";
            let _never_fails = queue.write_all(line.as_bytes());
        }
    }

    /// Waits briefly until the last lines are written.
    pub(crate) fn flush(&self) {
        if let Some(queue) = &self.queue {
            queue.drain(FLUSH_TIMEOUT);
        }
    }
}

/// Log of a client command: quiet unless asked.
pub(crate) fn client(common: &Common) -> anyhow::Result<()> {
    let level = match (common.quiet, common.verbose) {
        (true, _) => "error",
        // The commands report these failures themselves.
        (false, 0) => "warn,quinn_udp=error,sinew_client::flush=error,sinew_client::stale=error",
        (false, 1) => "info",
        (false, _) => "debug",
    };
    start(&Log { level: level.to_owned(), format: LogFormat::Text }, BoxMakeWriter::new(io::stderr)).map(drop)
}

/// Silences Kademlia's warning about having no peers, which is normal for a realm's first node.
const FALSE_ALARM: &str = "libp2p_kad::behaviour=error";

/// Silences the warning for each datagram that has no route, such as one to an IPv6 address from a host without IPv6. The
/// node reports the dials that fail.
const NO_ROUTE: &str = "quinn_udp=error";

/// Leaves out the lines in which the nodes of `up --nodes` report each other. Five nodes would write 25 of them.
const LOCAL_MESH: &str = "info,libp2p_swarm=warn,sinew_peers::realm::driver=warn";

/// Starts a node's log at the configured level, unless -q or -v overrides it. The caller must run
/// [`Suppressed::keep_reporting`].
pub(crate) fn node(common: &Common, log: &Log, nodes: u16) -> anyhow::Result<NodeLog> {
    let level = match (common.quiet, common.verbose) {
        (true, _) => "warn",
        (false, 0) => &log.level,
        (false, 1) => "debug",
        (false, _) => "trace",
    };
    // Keep the warning if the user asked for libp2p's log.
    let wanted = common.verbose > 0 || level.contains("libp2p");
    let wants_quinn = common.verbose > 0 || level.contains("quinn");
    // Programs that read the log get every line.
    let level = if nodes > 1 && level == "info" && io::stderr().is_terminal() { LOCAL_MESH } else { level };
    let level = if wanted { level.to_owned() } else { format!("{FALSE_ALARM},{level}") };
    let level = if wants_quinn { level } else { format!("{NO_ROUTE},{level}") };
    let queue = LogQueue::start().context("can't start the thread that writes the log")?;
    let suppressed = start(&Log { level, format: log.format }, BoxMakeWriter::new(Arc::clone(&queue)))?;
    Ok(NodeLog { suppressed, queue })
}

fn start(log: &Log, writer: BoxMakeWriter) -> anyhow::Result<Suppressed> {
    let mut filter = EnvFilter::try_new(&log.level).with_context(|| format!("log level {:?}", log.level))?;

    // The reports count only lines that have passed the filter, so they pass it too, unless the user names their target.
    if !log.level.contains(limit::REPORT) {
        filter = filter.add_directive(format!("{}=info", limit::REPORT).parse()?);
    }

    let colour = io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    let subscriber = tracing_subscriber::fmt().with_env_filter(filter).with_writer(writer).with_ansi(colour);
    // It would report a failed write with `eprintln!`, which panics when standard error can't be written.
    let subscriber = subscriber.log_internal_errors(false);
    let suppressed = Suppressed::new();
    let given = suppressed.clone();
    match log.format {
        LogFormat::Text => {
            let limited =
                |format: Format| Limited { format: format.with_ansi(colour), style: Style::Text, suppressed: given };
            subscriber.map_event_format(limited).init();
        }
        LogFormat::Json => {
            let limited = |format| Limited { format, style: Style::Json, suppressed: given };
            subscriber.json().flatten_event(true).map_event_format(limited).init();
        }
    }
    Ok(suppressed)
}
