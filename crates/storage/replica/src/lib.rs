//! A replica of the log that holds the durable streams of a realm.
//!
//! | module | job |
//! |---|---|
//! | `log` | [`Log`], the handle that the rest of the node uses |
//! | `consensus` | Raft, the set of replicas and checkpoints, without a runtime, sockets or a clock |
//! | `run` | the task and threads of a running replica |
//! | `host` | randomness, the wall clock and files, which the simulation replaces |
//! | `manage` | creating the log, adding and removing replicas, copying files, forced recovery |
//! | `backup` | backups over the network |
//! | `notice`, `verdict`, `hold`, `health` | what every node knows of the store: which log is the realm's, and how it is |
//! | [`serve`] | the requests of clients: streams, consumers and buckets |

mod arrival;
mod backup;
mod bugs;
mod cache;
mod channel;
mod consensus;
mod error;
mod health;
mod hold;
mod host;
mod log;
mod machine;
mod majority_site;
mod manage;
mod metrics;
mod network;
mod news;
mod notice;
mod outage;
mod proposals;
mod retired;
mod run;
mod seen;
pub mod serve;
mod shared;
// Only with this flag of `.cargo/config.toml` does tokio take a seed.
#[cfg(all(test, tokio_unstable))]
mod simulation;
#[cfg(test)]
#[path = "../../../../tests/harness/size.rs"]
mod size;
mod status;
mod tables;
mod verdict;

pub use backup::{BackupHead, ListVersion, ValuesPart, receive_backup};
pub use channel::Channel;
#[doc(hidden)]
pub use consensus::message::fuzz_envelope;
pub use error::LogError;
pub use log::Log;
pub use machine::{Application, Batch, Location};
pub use manage::rollout::ROLLOUT_CHECK;
pub use network::{Network, NodeLocation, Peer, PeerPath, Tag};
pub use outage::Outage;
pub use proposals::{Lane, Proposal, Turn};
pub use shared::{LogConfig, Offer, View, store_directory};
pub use sinew_store::CACHE_BYTES;
pub use status::{IndexRecovery, Recovery, RefilledStream, ReplicaStatus, Retirement, Status, StoreRequest};

#[cfg(all(test, not(tokio_unstable)))]
mod simulation {
    #[test]
    #[ignore = "the store's simulation needs `--cfg tokio_unstable` in RUSTFLAGS"]
    fn the_store_keeps_its_promises() {
        panic!("RUSTFLAGS replaces the flags of .cargo/config.toml; add `--cfg tokio_unstable` to it");
    }
}
