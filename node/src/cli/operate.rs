//! Flags of the commands that monitor and operate a node.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use sinew_node::parse_duration;

use super::common::AdminFlags;
use super::node::NodeFlags;

const CHECK_HELP: &str = "\
Prints one line for Nagios, Icinga and compatible systems: the state, the reasons, and performance data after a |. Exit \
codes, of this command only: 0 ok, 1 warning, 2 critical, 3 unknown. An unreachable node is critical; a response from \
something other than a node is unknown.

Examples:
  sinew check
  sinew check --admin 10.0.0.5:4600 --min-peers 4 --drops-warning 0";

/// A value equal to a threshold still passes.
#[derive(Debug, Args)]
#[command(after_help = CHECK_HELP)]
pub(crate) struct Check {
    #[command(flatten)]
    pub(crate) admin: AdminFlags,
    /// Check only whether the store keeps its majority if this node stops now: exit code 0 if so, 2 if not
    #[arg(long)]
    pub(crate) may_stop: bool,
    /// Critical when fewer other nodes are up
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(crate) min_peers: u32,
    /// Warn when a queue is fuller than this
    #[arg(long, value_name = "PERCENT", default_value = "70", value_parser = parse_threshold)]
    pub(crate) queue_warning: f64,
    /// Critical when a queue is fuller than this
    #[arg(long, value_name = "PERCENT", default_value = "90", value_parser = parse_threshold)]
    pub(crate) queue_critical: f64,
    /// Warn when unintended drops per second exceed this
    #[arg(long, value_name = "RATE", default_value = "1", value_parser = parse_threshold)]
    pub(crate) drops_warning: f64,
    /// Critical when unintended drops per second exceed this
    #[arg(long, value_name = "RATE", default_value = "100", value_parser = parse_threshold)]
    pub(crate) drops_critical: f64,
    /// Warn when the pool of links to other nodes is fuller than this
    #[arg(long, value_name = "PERCENT", default_value = "80", value_parser = parse_threshold)]
    pub(crate) pool_warning: f64,
    /// Critical when the pool of links to other nodes is fuller than this
    #[arg(long, value_name = "PERCENT", default_value = "95", value_parser = parse_threshold)]
    pub(crate) pool_critical: f64,
    /// Warn when more deliveries per second are dropped because their node is lost
    #[arg(long, value_name = "RATE", default_value = "1", value_parser = parse_threshold)]
    pub(crate) away_warning: f64,
    /// Warn when threads wait for a CPU for more than this share of the workers' time
    #[arg(long, value_name = "PERCENT", default_value = "30", value_parser = parse_threshold)]
    pub(crate) cpu_wait_warning: f64,
    /// Interval over which rates are measured
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = parse_duration)]
    pub(crate) window: Duration,
}

#[derive(Debug, Args)]
pub(crate) struct Topics {
    #[command(flatten)]
    pub(crate) admin: AdminFlags,
    /// List only topics that have no subscriber in the realm
    #[arg(long)]
    pub(crate) unheard: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Clients {
    #[command(flatten)]
    pub(crate) admin: AdminFlags,
    /// List only clients that are falling behind or have missed messages
    #[arg(long)]
    pub(crate) slow: bool,
}

const DRAIN_HELP: &str = "\
Works like SIGTERM, also from another host: the node refuses new clients, delivers queued messages, closes its connections \
and exits. Exit code 3 if it had to discard messages, or if it has not exited in time and keeps draining.

Examples:
  sinew drain
  sinew drain --retire                                       before the machine is deleted
  sinew drain --server quic://127.0.0.1:4402                 the third node of `sinew up --nodes 5`";

#[derive(Debug, Args)]
#[command(after_help = DRAIN_HELP)]
pub(crate) struct Drain {
    #[command(flatten)]
    pub(crate) admin: AdminFlags,
    /// The node will not return: first move its replica to a free node, or else shrink the store. If it is restarted,
    /// it takes no replica until `sinew store add` names it
    #[arg(long)]
    pub(crate) retire: bool,
    /// How long to wait until the node has ended
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_duration)]
    pub(crate) wait: Duration,
}

const FORGET_HELP: &str = "\
The realm cannot tell a node that is gone from one that is cut off, so views stay incomplete and `sinew revoke` waits for it. \
This command makes all running nodes stop waiting. It does not shut the node out: if the node returns, it is a member again. \
Exit code 3 if a running node has not confirmed.

Examples:
  sinew forget hall                                          `sinew check` and `sinew realm` name the missing nodes
  sinew forget hall --server quic://127.0.0.1:4402           through the third node of `sinew up --nodes 5`";

#[derive(Debug, Args)]
#[command(after_help = FORGET_HELP)]
pub(crate) struct Forget {
    /// Names or ids of the nodes. A name stands for all missing nodes that have it
    #[arg(value_name = "NODE", required = true)]
    pub(crate) nodes: Vec<String>,
    #[command(flatten)]
    pub(crate) admin: AdminFlags,
}

const DOCTOR_HELP: &str = "\
Run it on the node's host with the node's configuration: the same file, variables and flags. Each check is passed, failed or \
unknown, and a failed one is followed by a fix. Exit code 1 if a check failed. --server selects another node.

Examples:
  sinew doctor
  sinew doctor --server quic://127.0.0.1:4403                the fourth node of `sinew up --nodes 5`
  sinew doctor --config /etc/sinew/sinew.toml --json";

#[derive(Debug, Args)]
#[command(after_help = DOCTOR_HELP)]
pub(crate) struct Doctor {
    #[command(flatten)]
    pub(crate) node: NodeFlags,
    /// The admin server of `--context`, if that selects the node.
    #[arg(skip)]
    pub(crate) saved: Option<AdminFlags>,
}

const TOP_HELP: &str = "\
Shows the realm's nodes, topics, procedures, slow subscribers, queues and events, updated twice a second; press ? for the \
keys. It reconnects automatically. NO_COLOR turns colours off.

Examples:
  sinew top
  sinew top --admin 10.0.0.5:4600 --admin-token \"$TOKEN\"
  sinew top --once --json | jq '.nodes[] | select(.state == \"lost\") | .node'";

#[derive(Debug, Args)]
#[command(after_help = TOP_HELP)]
pub(crate) struct Top {
    #[command(flatten)]
    pub(crate) admin: AdminFlags,
    /// Print one snapshot, which takes about a second, and exit; implied by --json and without a terminal
    #[arg(long)]
    pub(crate) once: bool,
}

const MAN_HELP: &str = "\
Examples:
  sinew man | man -l -
  sinew man --dir /usr/local/share/man/man1         a page for each command";

#[derive(Debug, Args)]
#[command(after_help = MAN_HELP)]
pub(crate) struct Man {
    /// Write the pages of all commands into this directory, which is made if it is missing
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
}

/// Percent, or events a second.
fn parse_threshold(text: &str) -> Result<f64, String> {
    let number = text.parse::<f64>().ok().filter(|number| number.is_finite() && *number >= 0.0);
    number.ok_or_else(|| "is not a number from 0".to_owned())
}
