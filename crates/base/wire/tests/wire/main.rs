//! The encodings: golden layouts, round trips and malformed input.

mod arrays;
mod call;
mod causes;
mod control;
mod entries;
mod headers;
mod live;
mod mesh;
mod pack;
mod peer;
mod runs;
mod samples;
#[path = "../../../../../tests/harness/size.rs"]
mod size;
mod spread;
