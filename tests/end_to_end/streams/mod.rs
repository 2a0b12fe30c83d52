//! Streams, buckets and queues as users see them: real nodes, commands and SDK.

mod access;
mod checkers;
mod commands;
mod erase;
mod failures;
mod healing;
mod import;
mod index;
mod leases;
mod many_topics;
mod runner;
mod sdk;
mod support;
