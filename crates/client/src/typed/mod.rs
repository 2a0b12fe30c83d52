//! Procedures that are declared once, with their types.

mod call;
mod error;
mod procedure;
mod serve;

pub use call::{ProcedureAnswer, ProcedureCall};
pub use error::{HandlerError, NoError, ProcedureError};
pub use procedure::Procedure;
pub use serve::ProcedureServer;
