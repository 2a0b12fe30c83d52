//! The choice of a provider.

mod model;
mod spread;
