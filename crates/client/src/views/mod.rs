//! Live views of presence and of retained values.

mod copy;
mod entries;
pub(crate) mod shared;
mod table;
mod versions;
mod view;

pub use entries::ViewChange;
pub use view::View;
