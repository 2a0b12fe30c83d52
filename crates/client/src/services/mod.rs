//! Services: announce, look up, list, watch, search.

pub(crate) mod announcement;
pub(crate) mod find;
pub(crate) mod lease;
pub(crate) mod listing;
pub(crate) mod lookup;
pub(crate) mod query;
pub(crate) mod renewal;
pub(crate) mod settle;
pub(crate) mod watch;
pub(crate) mod watch_queue;

pub use announcement::{Announcement, Service};
pub use find::{Found, FoundService};
pub use listing::{Services, ServicesReport};
pub use lookup::LookupReport;
pub use settle::Settled;
pub use watch::{ServiceEvent, ServiceWatch};
