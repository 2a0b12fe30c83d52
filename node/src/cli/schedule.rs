//! Flags of `queue schedule`.

use std::time::Duration;

use clap::{ArgGroup, Args};
use sinew_node::parse_duration;

use super::values::parse_topic;

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("timing").required(true).args(["every", "cron"])))]
pub(crate) struct Schedule {
    /// Name of the queue
    pub(crate) queue: String,
    /// Name of the schedule; it replaces an earlier one of this name
    #[arg(value_name = "NAME")]
    pub(crate) schedule: String,
    /// Job as text, or - to read standard input [default: empty]
    #[arg(allow_negative_numbers = true)]
    pub(crate) payload: Option<String>,
    /// Add the job each time that this has passed; at least 1s
    #[arg(long, value_name = "TIME", env = "SINEW_SCHEDULE_EVERY", hide_env = true, value_parser = parse_duration)]
    pub(crate) every: Option<Duration>,
    /// Add it when minute, hour, day, month and weekday match, as in '30 2 * * mon-fri' or @daily
    #[arg(long, value_name = "PATTERN")]
    pub(crate) cron: Option<String>,
    /// Time zone of --cron, such as Europe/Berlin [default: UTC]
    #[arg(long, value_name = "ZONE", aliases = ["tz", "timezone"], conflicts_with = "every")]
    pub(crate) time_zone: Option<String>,
    /// The jobs with one key run one after the other
    #[arg(long, env = "SINEW_SCHEDULE_KEY", hide_env = true, value_parser = parse_topic)]
    pub(crate) key: Option<String>,
}
