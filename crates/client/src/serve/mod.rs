//! Remote calls, from the provider's side.

mod batch_handlers;
mod batches;
pub(crate) mod builder;
pub(crate) mod dispatch;
pub(crate) mod execute;
pub(crate) mod held;
mod inquiry;
pub(crate) mod opening;
mod pause;
pub(crate) mod procedure;
mod reference;
pub(crate) mod request;
pub(crate) mod response;
pub(crate) mod serving;
pub(crate) mod stopping;

pub use builder::ServeBuilder;
pub use reference::FailureReference;
pub use request::{ItemSender, Items, Request};
pub use response::{IntoResponse, Response};
pub use serving::Serving;
