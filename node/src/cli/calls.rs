//! Flags of `call`, `serve` and `svc`.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::ArgPredicate;
use clap::{ArgGroup, Args, Subcommand, ValueEnum};
use sinew_node::parse_duration;
use sinew_wire::rollout::parse_weight;

use super::common::AdminFlags;
use super::values::{parse_count, parse_header, parse_pair, parse_short_header, parse_topic};

const CALL_HELP: &str = "\
Prints the result and ends it with a newline; --raw prints the exact bytes. Exit codes: 1 the procedure failed or refused, \
3 timed out, 4 no provider, 5 cannot connect, 6 denied.

Placeholders of --template: {{ n }} (1, 2, ...), {{time}}, {{unix_ms}}, {{uuid}}, {{int:MIN:MAX}}, {{random:LENGTH}}.

Examples:
  sinew call math.square 12
  sinew call images.resize --file photo.jpg --header width=200 --raw > small.jpg
  sinew call test.echo --lines < poem.txt               an item for each line, for a procedure that takes a stream
  sinew call cache.flush --strategy all --json          call every provider
  sinew call math.square 12 --count 1000 --parallel 16";

#[derive(Debug, Args)]
#[command(after_help = CALL_HELP, group = ArgGroup::new("streams").args(["stream", "lines"]).multiple(true))]
pub(crate) struct Call {
    /// Name of the procedure: tokens separated by dots
    #[arg(value_parser = parse_topic)]
    pub(crate) name: String,
    /// Argument as text, or - to read standard input; empty when left out
    #[arg(conflicts_with_all = ["file", "lines"], allow_negative_numbers = true)]
    pub(crate) payload: Option<String>,
    /// Read the argument from a file
    #[arg(long, conflicts_with = "lines")]
    pub(crate) file: Option<PathBuf>,
    /// How long the whole call may take [default: the --timeout if it is given, or 10s]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub(crate) deadline: Option<Duration>,
    /// How many times to call
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = parse_count)]
    pub(crate) count: u64,
    /// Calls open at once; results are printed in the order of the calls
    #[arg(long, value_name = "P", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub(crate) parallel: u16,
    /// Receive a stream of results and print each as it arrives
    #[arg(long)]
    pub(crate) stream: bool,
    /// Send each line of standard input as an item of a stream, byte for byte: only the LF is removed
    #[arg(long, conflicts_with = "count")]
    pub(crate) lines: bool,
    /// Keep the stream open without a deadline, if the provider allows that
    #[arg(long, requires = "streams")]
    pub(crate) endless: bool,
    /// Call only this provider, by its id or instance number in `sinew svc get --json`
    #[arg(long, env = "SINEW_CALL_INSTANCE", hide_env = true, value_name = "ID", conflicts_with_all = ["key", "strategy"])]
    pub(crate) instance: Option<String>,
    /// Call only providers with this metadata `version`
    #[arg(long, env = "SINEW_CALL_FOR_VERSION", hide_env = true, value_name = "VERSION")]
    pub(crate) for_version: Option<String>,
    /// Header of the call; may be repeated
    #[arg(long, value_name = "K=V", value_parser = parse_header)]
    pub(crate) header: Vec<(String, String)>,
    /// Header as K:V or K=V, split at the first : or =; may be repeated
    #[arg(short = 'H', value_name = "K:V", value_parser = parse_short_header)]
    pub(super) short_header: Vec<(String, String)>,
    /// Expand placeholders in the argument and header values: see below
    #[arg(long)]
    pub(crate) template: bool,
    /// Set by `sinew req`.
    #[arg(skip)]
    pub(crate) asks_subscribers: bool,
    /// How to choose among several providers
    #[arg(long, default_value = "balanced", conflicts_with = "key")]
    pub(crate) strategy: Strategy,
    /// Send calls with the same key to the same provider while it is available
    #[arg(long)]
    pub(crate) key: Option<String>,
    /// With --strategy all: stop after N results [default: wait for all]
    #[arg(long, value_name = "N")]
    pub(crate) answers: Option<u16>,
    /// A call overtakes waiting calls of lower priority if it would miss its deadline
    #[arg(long, value_name = "0-255")]
    pub(crate) priority: Option<u8>,
    /// The call is safe to repeat: retry even if it may have been executed
    #[arg(long)]
    pub(crate) idempotent: bool,
    /// Also call a second provider when the first is slower than usual; only for idempotent calls
    #[arg(long)]
    pub(crate) hedged: bool,
    /// Print the exact bytes of the result, without adding a newline
    #[arg(long)]
    pub(crate) raw: bool,
    /// Don't take the answer from a cache
    #[arg(long)]
    pub(crate) fresh: bool,
}

/// How a provider is chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Strategy {
    /// One with a free slot, preferably a near and fast one
    Balanced,
    /// The one that answers soonest
    Fastest,
    /// Round-robin
    RoundRobin,
    /// All of them: each answer is printed as it comes
    All,
}

const SERVE_HELP: &str = "\
With --exec a shell runs the command once per call, with the argument on standard input. Its output is the result. A non-zero \
exit code reaches the caller as an application error, with the command's standard error. In a realm with an access list, and \
over an uplink, the caller gets the standard output instead, and a reference to the standard error in this provider's log. The \
process group is killed when the call is cancelled or its deadline passes. Its environment has SINEW_CALL_NAME, SINEW_CALL_CALLER, SINEW_CALL_LOGIN, and \
TRACEPARENT if the caller gave one. It lacks the variables of the flags of serve, such as SINEW_TTL.

With --workers the command keeps running. For each call it reads one line, and prints and flushes one line; anything else goes \
to standard error. A worker that ends, or whose call is cancelled, is replaced. An argument of several lines is refused.

With --tcp each caller of `sinew forward` gets a connection to that address. The target sees all of them as coming from this \
host. If the target does not accept the connection, the caller goes to another provider.

With --stdio a shell starts the command for each caller of `sinew forward`, and the connection is its standard input and \
output. That suits an MCP server. Its environment is as with --exec. When the connection or the command ends, the command's \
process group gets SIGTERM, and SIGKILL 2 s later.

SIGINT or SIGTERM withdraws the procedure and waits for the calls that are open; a second one doesn't wait.

Examples:
  sinew serve math.square --exec 'read n; echo $((n * n))'
  sinew serve text.upper --exec 'stdbuf -oL tr a-z A-Z' --workers 4
  sinew serve ssh.hall --tcp 22
  sinew serve mcp.notes --stdio 'python3 notes_server.py'
  sinew serve test.echo --echo --concurrency 256";

#[derive(Debug, Args)]
#[command(after_help = SERVE_HELP, group = ArgGroup::new("how").args(["echo", "exec", "tcp", "stdio"]))]
pub(crate) struct Serve {
    /// Name of the procedure: tokens separated by dots
    #[arg(value_parser = parse_topic)]
    pub(crate) name: String,
    /// Return the argument, item by item for a stream; the default without --exec
    #[arg(long)]
    pub(crate) echo: bool,
    /// Run this command for each call
    #[arg(long, value_name = "CMD")]
    pub(crate) exec: Option<String>,
    /// Connect each caller of `sinew forward` to this address; a bare port means loopback
    #[arg(long, value_name = "[HOST:]PORT", value_parser = parse_target, conflicts_with_all = ["cache", "workers"])]
    pub(crate) tcp: Option<String>,
    /// Start this command for each caller of `sinew forward`, with the connection as its input and output
    #[arg(long, value_name = "CMD", conflicts_with_all = ["cache", "workers"])]
    pub(crate) stdio: Option<String>,
    /// Keep N processes of the command running: a line in and a line out for each call. Replaces --concurrency
    // SINEW_WORKERS is a setting of the node.
    #[arg(long, env = "SINEW_SERVE_WORKERS", value_name = "N", requires = "exec", conflicts_with = "echo",
          value_parser = clap::value_parser!(u32).range(1..=1_024))]
    pub(crate) workers: Option<u32>,
    /// Lease: the procedure expires if it is not renewed within this time
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_duration)]
    pub(crate) ttl: Duration,
    /// Calls that run at once; the others wait at the node. With --tcp or --stdio the others are refused, and --tcp
    /// defaults to 1024
    #[arg(long, value_name = "N", default_value_t = 64, default_value_if("tcp", ArgPredicate::IsPresent, "1024"),
          value_parser = clap::value_parser!(u32).range(1..=1_024))]
    pub(crate) concurrency: u32,
    /// One sentence that says what it does, for `sinew find`; at most 256 bytes
    #[arg(long, value_name = "TEXT")]
    pub(crate) about: Option<String>,
    /// Metadata that lookups return; may be repeated
    #[arg(long, value_name = "K=V", value_parser = parse_pair)]
    pub(crate) metadata: Vec<(String, String)>,
    /// This provider's share of the calls, relative to the others [default: 100]
    #[arg(long, env = "SINEW_SERVE_WEIGHT", hide_env = true, value_name = "0-10000", value_parser = parse_weight)]
    pub(crate) weight: Option<u16>,
    /// Calls are safe to repeat: nodes may retry one that may have been executed
    #[arg(long)]
    pub(crate) idempotent: bool,
    /// Let the callers' nodes cache a result for this long, for the login that has called
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub(crate) cache: Option<Duration>,
    /// A cached result is the same for all callers, so any login may get it
    #[arg(long, env = "SINEW_SERVE_CACHE_SHARED", requires = "cache")]
    pub(crate) cache_shared: bool,
    /// If no node is reachable at the start, keep trying instead of exiting with code 5
    #[arg(long)]
    pub(crate) wait_for_node: bool,
}

const FORWARD_HELP: &str = "\
The provider chooses the target, and this client needs the permission to call the name. A connection has no deadline. If it \
breaks, both ends get a reset; without --listen the exit code is then not 0.

Whoever can connect to --listen uses this client's permission.

Examples:
  sinew forward db.orders --listen 5432
  ssh -o ProxyCommand='sinew forward ssh.hall' pi@hall
  sinew forward mcp.notes                               as the command of an MCP client";

#[derive(Debug, Args)]
#[command(after_help = FORWARD_HELP)]
pub(crate) struct Forward {
    /// Name of the procedure: tokens separated by dots
    #[arg(value_parser = parse_topic)]
    pub(crate) name: String,
    /// Accept connections here; a bare port means loopback [default: one connection, on standard input and output]
    // SINEW_LISTEN is a setting of the node.
    #[arg(long, env = "SINEW_FORWARD_LISTEN", value_name = "[HOST:]PORT", value_parser = parse_tcp)]
    pub(crate) listen: Option<String>,
    /// If no node is reachable at the start, keep trying instead of exiting with code 5
    #[arg(long)]
    pub(crate) wait_for_node: bool,
}

/// Gives `HOST:PORT`. A name is resolved when it is used.
fn parse_tcp(text: &str) -> Result<String, String> {
    let text = text.strip_prefix("tcp://").unwrap_or(text);
    if text.parse::<SocketAddr>().is_ok() {
        return Ok(text.to_owned());
    }

    let (host, port) = text.rsplit_once(':').unwrap_or(("", text));
    match port.parse::<u16>() {
        Ok(port) if host.is_empty() => Ok(format!("127.0.0.1:{port}")),
        Ok(port) if !host.contains([':', '/', ' ']) => Ok(format!("{host}:{port}")),
        _ => Err("expected a port up to 65535, or a host and a port: 22, db.local:5432, [::1]:80".to_owned()),
    }
}

fn parse_target(text: &str) -> Result<String, String> {
    let target = parse_tcp(text)?;
    if target.ends_with(":0") { Err("nothing listens on port 0".to_owned()) } else { Ok(target) }
}

const ANNOUNCE_HELP: &str = "\
The lease is renewed until the program is interrupted, and then withdrawn.

Example:
  sinew svc announce math.square --ttl 30s --metadata version=2";

const WEIGHT_HELP: &str = "\
An instance keeps the weight until its program ends. With 0 it gets only calls to all, and calls that name it. This needs the \
permission to call the procedure, and manage for $admin.

Example:
  sinew svc weight orders.create 5 --for-version 2";

#[derive(Debug, Subcommand)]
pub(crate) enum Svc {
    /// List the services of the realm; exit code 3 when a node is missing
    Ls {
        /// Accept a list that lacks the services of missing nodes
        #[arg(long, env = "SINEW_SVC_LS_STALE", hide_env = true)]
        stale: bool,
    },
    /// Show who provides a service, and its schema; exit code 4 when nobody does
    Get {
        /// Name of the service
        #[arg(value_parser = parse_topic)]
        name: String,
        /// Accept a list that may lack instances, instead of exit code 3
        #[arg(long, env = "SINEW_SVC_GET_STALE", hide_env = true)]
        stale: bool,
    },
    /// Change the share of the calls that running instances get
    #[command(after_help = WEIGHT_HELP, group = ArgGroup::new("which").args(["instance", "for_version"]).required(true))]
    Weight {
        /// Name of the procedure
        #[arg(value_parser = parse_topic)]
        name: String,
        /// From 0 to 10000; a provider's default is 100
        #[arg(value_parser = parse_weight)]
        weight: u16,
        /// Change this instance, by its number in `sinew svc get`
        #[arg(long, env = "SINEW_SVC_INSTANCE", hide_env = true, value_name = "ID")]
        instance: Option<String>,
        /// Change every instance of this version
        #[arg(long, env = "SINEW_SVC_FOR_VERSION", hide_env = true, value_name = "VERSION")]
        for_version: Option<String>,
    },
    /// Print the OpenAPI document of the HTTP API, with a typed path for each procedure that you may call
    Openapi {
        /// Accept a document that may lack procedures or versions, instead of exit code 3
        #[arg(long, env = "SINEW_SVC_OPENAPI_STALE", hide_env = true)]
        stale: bool,
    },
    /// Show the running calls, free slots and waiting calls of each procedure in the realm
    Load {
        /// Show only this procedure, even if nobody provides or calls it
        #[arg(value_parser = parse_topic)]
        name: Option<String>,
        /// Accept sums that lack missing nodes, instead of exit code 3
        #[arg(long, env = "SINEW_SVC_LOAD_STALE", hide_env = true)]
        stale: bool,
        #[command(flatten)]
        admin: AdminFlags,
    },
    /// Announce a service for as long as the program runs
    #[command(after_help = ANNOUNCE_HELP)]
    Announce {
        /// Name of the service: tokens separated by dots; several may be given
        #[arg(required = true, value_parser = parse_topic)]
        name: Vec<String>,
        /// Lease: the service expires if it is not renewed within this time
        #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_duration)]
        ttl: Duration,
        /// One sentence that says what it does, for `sinew find`; at most 256 bytes
        #[arg(long, value_name = "TEXT")]
        about: Option<String>,
        /// Metadata that lookups return; may be repeated
        #[arg(long, value_name = "K=V", value_parser = parse_pair)]
        metadata: Vec<(String, String)>,
    },
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use clap::error::ErrorKind;

    use super::super::{Cli, Command};
    use super::*;

    fn parse(line: &str) -> Result<Cli, clap::Error> {
        Cli::try_parse_from(line.split_whitespace())
    }

    #[test]
    fn a_call_takes_what_the_contract_says() {
        let line =
            "sinew call math.square -12 --deadline 2s --count 3 --parallel 2 --stream --header a=b --strategy all";
        let Command::Call(call) = parse(line).expect(line).command else { panic!("another command") };
        assert_eq!((call.name.as_str(), call.payload.as_deref()), ("math.square", Some("-12")));
        assert_eq!((call.deadline, call.count, call.parallel), (Some(Duration::from_secs(2)), 3, 2));
        assert!(call.stream && call.strategy == Strategy::All && call.header.len() == 1);
        let line = "sinew serve math.square --exec x --ttl 30s";
        let Command::Serve(serve) = parse(line).expect(line).command else { panic!("another command") };
        assert_eq!((serve.exec.as_deref(), serve.ttl), (Some("x"), Duration::from_secs(30)));
    }

    #[test]
    fn wrong_usage_is_refused() {
        for (line, kind) in [
            ("sinew call", ErrorKind::MissingRequiredArgument),
            ("sinew call a --count 0", ErrorKind::ValueValidation),
            ("sinew call a --parallel 257", ErrorKind::ValueValidation),
            ("sinew call a b --file c", ErrorKind::ArgumentConflict),
            ("sinew call a --lines --count 2", ErrorKind::ArgumentConflict),
            ("sinew call a --key k --strategy all", ErrorKind::ArgumentConflict),
            ("sinew serve", ErrorKind::MissingRequiredArgument),
            ("sinew serve a --echo --exec b", ErrorKind::ArgumentConflict),
            ("sinew serve a --tcp 22 --stdio b", ErrorKind::ArgumentConflict),
            ("sinew serve a --echo --concurrency 0", ErrorKind::ValueValidation),
            ("sinew bench call a --size 65MiB", ErrorKind::ValueValidation),
        ] {
            assert_eq!(parse(line).expect_err(line).kind(), kind, "{line}");
        }
    }
}
