//! The caller's side of remote calls, and the parts that it shares with the provider's side.

pub(crate) mod builder;
pub(crate) mod dispatch;
pub(crate) mod growth;
mod idle;
pub(crate) mod inflow;
mod inquiry;
pub(crate) mod open;
pub(crate) mod parent;
pub(crate) mod pipe;
pub(crate) mod reply;
pub(crate) mod shares;
pub(crate) mod slots;
pub(crate) mod stream;
pub(crate) mod table;
pub(crate) mod transfer;
pub(crate) mod turns;
pub(crate) mod upload;
pub(crate) mod window;
mod wrapped;

pub use builder::CallBuilder;
pub use inquiry::Describable;
pub use reply::Reply;
pub use stream::{Answers, CallSender, Gathered, GatheredAnswer};
pub use upload::Exchange;
