//! Flags of `store`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::access::HostFlags;

const HELP: &str = "\
All streams, buckets and queues of a realm are in one replicated log. A node is given by its name or its id.

Examples:
  sinew store                          the replicas, their leader and their free space
  sinew store add node4
  sinew store replace node2 node5
  sinew store backup /backups/monday   on the host of a replica, or with --server from anywhere";

#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Store {
    #[command(subcommand)]
    pub(crate) command: Option<StoreCommand>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum StoreCommand {
    /// List the replicas (the default); exit code 1 if there is a problem
    Status,
    /// Put a replica on a node, also on one that was retired
    Add {
        /// The node
        node: String,
        /// Never let it vote, for example at a distant site
        #[arg(long)]
        read_only: bool,
    },
    /// Remove a node's replica and delete its files
    Remove {
        /// The node, which may be down
        node: String,
    },
    /// Move a replica to another node
    Replace {
        /// The node that has it, which may be down
        old: String,
        /// The node that gets it
        new: String,
    },
    /// Set the number of replicas that the store keeps up; it removes none
    Want {
        /// The number
        #[arg(value_parser = clap::value_parser!(u8).range(1..))]
        replicas: u8,
    },
    /// Switch the log to the newest format once all replicas know it. Up to format 9, it switches by itself
    Upgrade,
    /// Confirm that the clock is right after the store was off for long; what is too old then expires
    ConfirmTime,
    /// Copy the replica on this host, running or not; or with only --server, over the network
    Backup {
        /// Directory for the backup; a node can later use it as its --data-dir
        dir: PathBuf,
        #[command(flatten)]
        host: HostFlags,
    },
    /// Continue with only the replica on --server, after a lost majority, damage or a restore
    Recover {
        /// Do it, and give up what only the other replicas have. Without it, only show what would be kept
        #[arg(long)]
        force: bool,
        /// Every recovery skips ahead
        #[arg(long, hide = true)]
        skip_ahead: bool,
    },
}
