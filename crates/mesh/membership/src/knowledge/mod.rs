//! What a node knows of its realm, and so whether its results are complete.
//!
//! [`Knowledge`] has a state for each member: it is up, it is up and its published state is arriving, or it is lost. A
//! lost member has failed in this run, is remembered from the last run, or was reported by another member. `facts`
//! takes the facts in, `majority` decides whether the node is cut off, and `answers` has what the results read.

mod answers;
mod facts;
mod majority;
mod member;
mod pause;
mod standing;
#[cfg(test)]
mod tests;
mod unsteady;

pub use self::answers::{MissingMember, USUAL_DELAY};
pub use self::facts::{Knowledge, Requests, Standing, UNKNOWN_TIME};
pub use self::majority::Probes;
pub use self::member::{AbsentMember, KeyStorage, Memory, Subscriptions, Traits};
pub use self::standing::Outlook;
