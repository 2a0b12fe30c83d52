//! The logs of all nodes, with the virtual time and the host. A warning without a fault breaks a rule.

use std::fmt::{self, Write};
use std::sync::OnceLock;

use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::subscriber::Interest;
use tracing::{Event, Level, Metadata, Subscriber, span};
use tracing_subscriber::filter::Targets;

use crate::kernel::{self, clock, host_name};
use crate::network::HostId;
use crate::network::packet::Packet;
use crate::rules::{Rule, broken, idle};
use crate::runner::variable;

/// The warning that every unoptimised node logs.
const UNOPTIMISED: &str = "sinew_node::optimisation";

/// Logs each member that goes down. A look at the members would miss one that returns at once.
const MEMBERS: &str = "sinew_peers::realm::driver::events";

static FILTER: OnceLock<Targets> = OnceLock::new();

/// Call it before the simulation starts, so that what it allocates and hashes does not change the run.
pub(crate) fn install() {
    if let Some(filter) = variable("SINEW_TRACE") {
        FILTER.get_or_init(|| filter);
    }
    tracing::subscriber::set_global_default(Log).expect("is the first subscriber");
}

/// Adds a line of the simulator itself to the logs, if they are printed.
pub(crate) fn note(text: fmt::Arguments<'_>) {
    if FILTER.get().is_some() {
        print(format_args!("***** {text}"));
    }
}

/// Prints a packet, with the checksum of the trace up to it, if the filter has `packets=trace`.
pub(crate) fn packet(sender: HostId, packet: &Packet, digest: u32) {
    if FILTER.get().is_some_and(|filter| filter.would_enable("packets", &Level::TRACE)) {
        let (protocol, bytes) = (packet.protocol(), packet.size());
        print_for(
            &host_name(sender),
            format_args!("{protocol:?} {} > {}, {bytes} bytes, trace {digest:08x}", packet.from, packet.to),
        );
    }
}

fn print(text: fmt::Arguments<'_>) {
    print_for(&current_host(), text);
}

fn print_for(host: &str, text: fmt::Arguments<'_>) {
    println!("{:>10.4} {host:<6} {text}", clock::now().as_secs_f64());
}

fn current_host() -> String {
    kernel::with(|kernel| kernel.current_host()).map(host_name).unwrap_or_default()
}

fn is_printed(metadata: &Metadata<'_>) -> bool {
    FILTER.get().is_some_and(|filter| filter.would_enable(metadata.target(), metadata.level()))
}

/// It has no spans, because their bookkeeping would make a run with logs differ from one without.
struct Log;

impl Subscriber for Log {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let least = if metadata.target() == MEMBERS { Level::INFO } else { Level::WARN };
        metadata.is_event() && (*metadata.level() <= least || is_printed(metadata))
    }

    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        if self.enabled(metadata) { Interest::always() } else { Interest::never() }
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        FILTER.get().is_none().then_some(LevelFilter::INFO)
    }

    fn event(&self, event: &Event<'_>) {
        let metadata = event.metadata();
        let mut line = Line(format!("{:<5} {}:", metadata.level(), metadata.target()));
        event.record(&mut line);

        if is_printed(metadata) {
            print(format_args!("{}", line.0));
        }
        if metadata.target() == MEMBERS
            && line.0.contains("a node is gone")
            && line.0.contains("reason=Failed")
            && crate::truth::has_realm()
            && let Some(host) = kernel::with(|kernel| kernel.current_host())
        {
            idle::record_verdict(host, &line.0);
        }
        if *metadata.level() <= Level::WARN && metadata.target() != UNOPTIMISED && crate::truth::is_undisturbed() {
            broken(Rule::Undisturbed, || format!("without a fault, {} logged {}", current_host(), line.0));
        }
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}

struct Line(String);

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let _infallible = match field.name() {
            "message" => write!(self.0, " {value:?}"),
            name => write!(self.0, " {name}={value:?}"),
        };
    }
}
