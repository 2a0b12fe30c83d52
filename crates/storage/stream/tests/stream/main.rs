//! Tests of the state machine, through its encoded items.

mod copies;
mod decoders;
mod formats;
mod large;
mod model;
mod plain;
mod ruled;
mod rules;
mod support;
