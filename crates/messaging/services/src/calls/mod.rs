//! Remote calls: routing, queueing, failover, streams and cached results.
//!
//! ```text
//!  caller ──► node A: routes the call ──link──► node B: protects its providers ──► provider
//!             cache, choice of provider,        concurrency limit, queue,
//!             retry, hedge                      overload
//! ```
//!
//! A and B may be the same node. Every link carries the frames of [`sinew_wire::call`], and nodes translate the call
//! numbers. The task that reads a connection passes each frame to the connection's [`CallEndpoint`], which does all the
//! work in that task. Outgoing frames go to the [`CallQueue`](sinew_connection::CallQueue) of their connection.
//!
//! ```text
//!  request ───────► accept ──► route ──► (provider's queue) ──► dispatch ──► to the provider or its node
//!                                ▲ retry
//!  reply ─────────► finish ──────┴─────────────────────────────────────────► to the caller
//!  data, credit ──► stream ────────────────────────────────────────────────► to the other end
//! ```
//!
//! These files, and `timers`, `hedge`, `gather`, `coalesce`, `no_provider`, `instance`, `inquiry`, `serve`,
//! `silence`, `moving`, `offer`, `drain`, `pace`, `notices`, `as_json` and `access`, add methods to one `Router`. The other files
//! define the state that it holds.
//!
//! **A call owns its state.** Only the events of `call::Call` change it. The router locks the call's stripe of the
//! table, applies an event, and performs the effects after unlocking. Only the frames to the caller that a later event
//! must not overtake are queued under the lock: credit, gathered answers, the request to send an argument again, and
//! the notice that a call waits.
//!
//! **Each call ends once.** A call has one entry in the call table, and the task that removes the entry ends the call.
//! Attempts are numbered, so a late reply to an earlier attempt is ignored, unless `silence` has kept that attempt
//! open. A hedge, or one part of a call to all providers, is a child call with an entry of its own.
//!
//! **Statuses are reliable.** `NotSent`, `Overloaded`, `NoProvider` and `Refused` guarantee that no attempt was
//! executed. A call that may have been executed ends as `Unknown`, and is retried only if it is idempotent.
//!
//! **Everything is bounded** by [`CallsConfig`]. Requests, buffered data and gathered answers are also charged to the
//! node's memory budget.
//!
//! Locks are held briefly and never across an await. Nested locks are taken in this order: a procedure's calls without
//! a provider, a link's incoming calls, a stripe of the call table, and then either a call queue or a procedure's
//! list of waiting calls. A link's conversions come between the stripe and the call queue.

mod accept;
mod access;
mod alarm;
mod answered_by;
mod answers;
mod as_json;
mod cache;
mod call;
mod coalesce;
mod config;
mod conversion;
mod directory;
mod dispatch;
mod drain;
mod endpoint;
mod finish;
mod gather;
mod handle;
mod handled;
mod hedge;
mod id;
mod inquiry;
mod instance;
mod link;
mod load;
mod moving;
mod no_provider;
mod node_links;
mod notices;
mod offer;
mod pace;
mod procedure;
mod procedures;
mod provider;
mod queue;
mod replies;
mod route;
mod router;
mod serve;
mod service_time;
mod silence;
mod span;
mod sticky;
mod stream;
mod table;
mod tally;
mod timers;
mod unary;
mod unary_slots;
mod unary_stream;
mod unserved;
mod view;
mod waiting;
mod wants;

pub use crate::choice::{BalanceConfig, BreakerConfig, BreakerState, InstanceView, RetryConfig};
pub use crate::find::Owner;
pub use config::{AttemptsConfig, CacheConfig, CallsConfig, HedgeConfig};
pub use directory::{Directory, DirectoryFuture};
pub use endpoint::CallEndpoint;
pub use handle::Calls;
pub use load::ProcedureLoad;
pub use no_provider::missing_nodes_text;
pub use unary::{UnaryCaller, UnaryOptions, UnaryReply};
pub use unary_stream::StreamedAnswers;
pub use view::{CallsView, ProcedureView, ProviderView};
