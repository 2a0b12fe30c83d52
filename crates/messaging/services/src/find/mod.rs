//! Finding services: local leases, the directory of the realm, the DHT.
//!
//! ```text
//!  client ──announce, renew, withdraw──► registry ──► LocalChanges ──► other nodes' directories
//!     │                                     │    └──► provider records in the DHT
//!     │                                     └─snapshot──► answers to other nodes' questions
//!     └──lookup──► snapshot, then the table of the service, then a question to each node that it lacks
//! ```
//!
//! Every node has a *directory*: the names of all services, and how many instances each node has. A service that is
//! looked up or called also gets a *table*, with a row for each node that has it. A row keeps that node's *listing* of
//! its instances until that node reports a change. Lookups, the [`Providers`] of calls and each [`PresenceView`] are read
//! from the same table.
//!
//! A *search* ranks the services by their descriptions. It asks every node that has services for its best matches, and
//! caches nothing.
//!
//! The DHT serves nodes whose directory is full. In a small realm, where it is cheap, it also finds the names that are
//! still on their way. Each node publishes at most [`DiscoveryConfig::dht_names`] names there, and is asked directly if
//! it has more. [`DiscoveryConfig`] lists all other limits.
//!
//! Locks are held briefly and never across an await. The state is locked before a watcher and before the knowledge of
//! the realm.

mod absent;
mod answer;
mod cache;
mod config;
mod coverage;
mod departures;
mod dht;
mod directory;
mod discovery;
mod facts;
mod fetch;
mod listing;
mod local;
mod locate;
mod lookup;
mod maintenance;
mod network;
mod notices;
mod page;
mod presence;
mod protocol;
mod provider;
mod provider_sets;
mod readers;
mod refusal;
mod roster;
mod search;
mod shortlist;
mod shown;
mod state;
mod stats;
mod successions;
mod table;
mod watch;
mod watchers;

pub use crate::leases::{Limits, Owner, Stamp};
pub use config::DiscoveryConfig;
pub use departures::Parting;
pub use discovery::{AnnounceSpec, Discovery, Grant};
pub use facts::is_watching_flag;
pub use local::LocalChanges;
pub use network::Network;
pub use presence::PresenceView;
pub(crate) use provider::Scope;
pub use provider::{Provider, Providers, ProvidersError};
pub use stats::Stats;
pub use watch::{Watch, Watched};
