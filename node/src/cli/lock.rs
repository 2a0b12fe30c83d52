//! Flags of `lock`.

use std::ffi::OsString;
use std::time::Duration;

use clap::Args;
use sinew_node::parse_duration;

use super::values::parse_topic;

const HELP: &str = "\
The command gets the fencing number in SINEW_LOCK_FENCE, and cannot read from a terminal. The exit code is the \
command's. If the lock is lost, the command gets SIGTERM and then SIGKILL, and the exit code is 1.

Examples:
  sinew lock migration -- ./migrate.sh
  sinew lock backup --wait 0 -- ./backup.sh          not while it runs elsewhere";

#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Lock {
    /// Name of the lock: a key in the bucket
    #[arg(value_parser = parse_topic)]
    pub(crate) name: String,
    /// The program and its arguments
    #[arg(last = true, required = true)]
    pub(crate) command: Vec<OsString>,
    /// Exit with code 3 if the lock is not free within this time [default: no limit]
    #[arg(long, value_name = "TIME", value_parser = parse_duration, env = "SINEW_LOCK_WAIT", hide_env = true)]
    pub(crate) wait: Option<Duration>,
    /// How long the lock outlasts a holder that has died
    #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = "30s")]
    #[arg(env = "SINEW_LOCK_TTL", hide_env = true)]
    pub(crate) ttl: Duration,
    /// The bucket that keeps the lock; created if necessary
    #[arg(long, value_name = "NAME", default_value = "locks")]
    pub(crate) bucket: String,
}
