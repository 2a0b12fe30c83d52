//! The leader's part in schedules. Only it reads patterns and time zones, and the log gets the resulting dates.

mod admit;
mod message;
mod owners;
mod task;
mod timing;

pub(super) use admit::admit;
pub(super) use owners::review;
pub(super) use task::run;
