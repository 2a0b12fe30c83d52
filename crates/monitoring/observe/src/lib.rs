//! A node's metrics and health checks, and the admin HTTP server that serves them.
//!
//! This crate does not depend on the crates that report to it. Hot paths hold [`Counter`]s from [`Metrics`],
//! long-running tasks hold [`Health`] checks, and [`Admin`] only reads snapshots, so monitoring does not block traffic.

#![warn(missing_docs)]

mod admin;
pub mod api;
mod events;
mod gzip;
mod health;
mod loopback;
mod metrics;
mod outlet;
mod pulse;
mod reason;
mod run_queue;
mod spans;
mod ticks;
mod usage;
mod viewers;

pub use admin::{Admin, AdminConfig, Guard, LocalPass, Query, Route, RouteError, View, Views, console_file};
pub use events::{Events, Recorded, RoutingEvent, wall_clock_ms};
pub use health::{Check, FirstReadiness, Health, Heartbeat, Scope, StatusChange};
pub use loopback::{CLIENT_ADDRESS_HEADER, FORWARDING_HEADERS, TrustLoopback};
pub use metrics::{
    CacheCounters, CallSeries, Fill, Handles, Histogram, Metrics, ProcedureMetrics, Queues, Reading, Readings,
    Registry, encode, register_node_info, resident_bytes,
};
pub use outlet::{Outlet, Reported};
pub use prometheus_client::metrics::counter::Counter;
pub use prometheus_client::metrics::gauge::Gauge;
#[doc(hidden)]
pub use pulse::Jam;
pub use pulse::{Beats, Pulse};
pub use reason::{CloseReason, DropReason};
pub use spans::{Span, SpanId, SpanKind, Spans, new_span_id, publish_span_id};
pub use ticks::{next_tick, ticks, unalign_ticks};
pub use usage::{Allowance, UsageMeter, count_lost_log_line};
pub use viewers::{ViewerStats, Viewers};
