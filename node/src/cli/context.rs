//! Flags of `context`.

use clap::Subcommand;

use super::common::AdminFlags;

const ADD_HELP: &str = "\
Saves --server (required), --realm, --identity, --admin and --admin-token, whether given as flags or as variables.

Examples:
  sinew context add plant --server quic://node1:4400,quic://node2:4400 --realm plant
  sinew sub 'sensors.>' --context plant
  sinew context use plant                            make it the default";

#[derive(Debug, Subcommand)]
pub(crate) enum ContextCommand {
    /// Save a context
    #[command(after_help = ADD_HELP)]
    Add {
        /// Name of the context: letters, digits, dots, dashes and underscores
        name: String,
        #[command(flatten)]
        admin: AdminFlags,
        /// Replace an existing context of this name
        #[arg(long)]
        replace: bool,
    },
    /// List the contexts
    #[command(alias = "list")]
    Ls,
    /// Set the default context
    #[command(alias = "select")]
    Use {
        /// Name of the context, or "none" for no default
        name: String,
    },
    /// Show a context, without its token
    Show {
        /// Name of the context [default: the one in use]
        name: Option<String>,
    },
    /// Delete a context
    Rm {
        /// Name of the context
        name: String,
    },
}
