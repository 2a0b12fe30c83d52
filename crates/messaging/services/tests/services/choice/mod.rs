//! The choice of a provider.

mod failing;
mod model;
mod spread;
mod weights;
mod workers;
