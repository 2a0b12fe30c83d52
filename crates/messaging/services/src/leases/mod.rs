//! The leases of one node's services, with expiry and quotas.
//!
//! A client announces a service name and gets a **lease**. The lease ends when it is not renewed within its time to
//! live, when it is withdrawn, or when its session ends. [`Registry`] holds the leases, and [`Snapshot`] lets readers
//! see them without a lock.
//!
//! - [`Limits`] bounds the number of leases, their metadata and their time to live. An [`AnnounceError`] names the
//!   limit that was exceeded.
//! - A lookup by name takes constant time, and a change logarithmic time.
//! - [`ChangeSet`] collects the changes to publish to other nodes.
//!
//! This module does no I/O and reads no clock. The current time is passed in.
//!
//! ```
//! use std::time::{Duration, Instant};
//!
//! use sinew_services::leases::{Limits, Offer, Owner, Registry};
//! use sinew_wire::PeerId;
//!
//! let now = Instant::now();
//! let mut registry = Registry::new(Limits::default());
//! let owner = Owner { session: 1, peer: PeerId::from_public_key([7; 32]), instance: 42 };
//! let (ttl, metadata) = (Duration::from_secs(30), Vec::new());
//! let offer = Offer { lease: 1, name: "resize.image", ttl, metadata, procedure: None };
//! registry.announce(owner, offer, now)?;
//!
//! let snapshot = registry.snapshot();
//! let instances = snapshot.get("resize.image").map_or(0, |service| service.live(now).count());
//! assert_eq!(instances, 1);
//!
//! registry.expire(now + Duration::from_secs(30), usize::MAX);
//! assert_eq!(registry.instances("resize.image"), 0);
//! # Ok::<(), sinew_services::leases::AnnounceError>(())
//! ```

mod changes;
mod error;
mod lease;
mod limits;
mod registry;
mod service;
mod snapshot;

pub use changes::ChangeSet;
pub use error::{AnnounceError, NoSuchLease};
pub use lease::{Announced, Ended, Instance, LeaseId, Metadata, Offer, Owner, Stamp};
pub use limits::{Limits, check_name};
pub use registry::Registry;
pub use service::Service;
pub use snapshot::Snapshot;
