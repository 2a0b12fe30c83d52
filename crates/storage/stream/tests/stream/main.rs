//! Tests of the state machine, through its encoded items.

mod ahead;
mod calendar;
mod codes;
mod copies;
mod decoders;
mod filters;
mod formats;
mod imports;
mod jobs;
mod keyed;
mod large;
mod latest;
mod leases;
mod lookup;
mod marks;
mod model;
mod order;
mod outages;
mod periods;
mod plain;
mod quotas;
mod replaced;
mod replies;
mod ruled;
mod rules;
mod schedules;
mod series;
#[path = "../../../../../tests/harness/size.rs"]
mod size;
mod sources;
mod support;
mod transactions;
