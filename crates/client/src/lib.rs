//! The Sinew client SDK: publish, subscribe, call, reconnect.
//!
//! ```no_run
//! use sinew_client::Event;
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let client = sinew_client::Client::builder().connect().await?;
//!     let mut readings = client.subscribe("sensors.>").await?;
//!     client.publish("sensors.kitchen.temp", "21.5").await?;
//!
//!     while let Some(event) = readings.next().await {
//!         match event {
//!             Event::Message(message) => {
//!                 println!("{}: {:?}", message.topic(), message.payload());
//!                 break;
//!             }
//!             Event::Lagged(missed) => eprintln!("too slow: missed {missed} messages"),
//!             _ => {}
//!         }
//!     }
//!     client.close().await?; // sends what was published, and says goodbye
//!     Ok(())
//! }
//! ```
//!
//! End each program with [`Client::close`]. Otherwise the last messages may not leave the process.
//!
//! # Overview
//!
//! | to | use |
//! |---|---|
//! | connect | [`connect`] or [`Client::builder`]; the client reconnects automatically and reports it in [`Client::events`] |
//! | publish | [`Client::publish`]; [`Client::message`] for headers, ids and reports; [`Client::publisher`] for high rates |
//! | subscribe | [`Client::subscribe`]; [`Client::subscription`] for options; [`Subscription::messages`] to skip gap events |
//! | store and replay messages, use keys and work queues | the module [`streams`] |
//! | call | [`Client::call`]; [`Client::calling`] for deadlines, headers, retries and streamed bodies |
//! | serve | [`Client::serve`]; [`ServeBuilder::batch_handler`] for several calls at once |
//! | ask what a procedure takes | [`Client::describe`] |
//! | let the compiler check both sides of a call | [`Procedure`] |
//! | carry bytes, as TCP does | [`CallBuilder::tunnel`], [`Request::tunnel`] |
//! | announce and find services | [`Client::announce`], [`Client::lookup`], [`Client::services`], [`Client::watch_services`] |
//! | see who is here, and share state | [`Client::presence`], [`Client::retained`] |
//! | use JSON | [`Draft::json`], [`Message::json`], [`Client::call_typed`], [`Request::json`], [`Response::json`] |
//! | wait until other nodes know a subscription | [`Client::settle`], [`Subscription::ready`] |
//! | shut down gracefully | [`Subscription::stop`], [`Serving::run`], [`Serving::stop`], [`Client::close`] |
//! | test code without a node | [`Request::new`], [`Message::new`] |
//! | do without `async` | the module [`blocking`] |
//!
//! Each operation has its own error type, and `?` converts all of them to [`Error`].
//!
//! # Topics and wildcards
//!
//! A topic is a list of tokens separated by dots, such as `sensors.kitchen.temp`. A subscription's pattern can use two
//! wildcards, each as a whole token: `*` matches exactly one token, and a final `>` matches one or more.
//!
//! | pattern | matches | does not match |
//! |---|---|---|
//! | `sensors.*.temp` | `sensors.kitchen.temp` | `sensors.temp`, `sensors.hall.east.temp` |
//! | `sensors.>` | `sensors.kitchen`, `sensors.hall.east.temp` | `sensors` |
//!
//! A topic has at most 512 bytes and 32 tokens, and no white space. Topics that start with `$` are reserved.
//!
//! # What success means
//!
//! | function | `Ok` means |
//! |---|---|
//! | [`Client::publish`] | the message is queued for sending; each subscriber gets it at most once (level *fire*) |
//! | [`Client::flush`] | the node has processed everything published before |
//! | [`Draft::report`] | the message is in the subscribers' queues; [`Report::delivered`] says in how many |
//! | [`Draft::acked`] | subscribers have read the message at least once (level *acked*); [`Report::delivered`] says how many |
//! | [`Draft::durable`] | a majority of the replicas has synced the message to disk (level *durable*) |
//! | [`Client::announce`] | the node holds a lease and is informing the other nodes |
//! | [`Client::call`] | the procedure was executed, and this is its result |
//! | [`ServeBuilder::handler`] | the node holds a lease, and calls may arrive |
//! | [`Client::settle`] | other nodes know all earlier subscriptions; [`Settled::nodes`] says how many |
//!
//! Losses are reported. A subscriber sees each gap in its stream ([`Event::Lagged`], [`Event::Resumed`]). A publisher
//! learns how many messages may have been lost with a connection ([`ConnectionEvent::Disconnected`],
//! [`FlushError::Disconnected`], [`PublishError::Disconnected`]). A failed call says whether the procedure ran
//! ([`CallError::executed`]).
//!
//! # Bounds
//!
//! | queue | bound | when it is full |
//! |---|---|---|
//! | unsent messages | 256 KiB plus one message | publishing waits |
//! | messages that the node has not processed | the node's publish window | publishing waits |
//! | unread messages | the subscription's [window](SubscriptionBuilder::window) | they queue at the node, under the subscription's [`Policy`] |
//! | open calls | [`Builder::max_calls`] | further calls wait |
//! | calls of a served procedure | N running and N queued, where N is the [concurrency](ServeBuilder::concurrency) | [`CallError::Overloaded`] |
//! | unread data of a call | the call's [window](CallBuilder::window) | the sender waits |
//!
//! # Tasks
//!
//! A client runs two tasks on the tokio runtime in which it connected: one reads and reconnects, the other writes.
//! While that runtime runs, you can use the client from any thread and with any executor. Making a call spawns no task.
//! Handlers run in their own tasks, so a slow one delays nothing else.
//!
//! # Tracing
//!
//! Each call has a `tracing` span at level `DEBUG`: `call{procedure}` at the caller, and `serve{procedure, caller}`
//! around the handler. While that level is disabled, a span costs one level check and allocates nothing.

#![warn(missing_docs)]

/// Compiles the code in the README and the manual as doctests.
#[cfg(doctest)]
mod manual {
    #[doc = include_str!("../../../README.md")]
    struct Readme;
    #[doc = include_str!("../../../docs/guides/rust.md")]
    struct Guide;
    #[doc = include_str!("../../../docs/guides/publish-subscribe.md")]
    struct PublishSubscribe;
    #[doc = include_str!("../../../docs/guides/calls.md")]
    struct Calls;
    #[doc = include_str!("../../../docs/guides/forwarding.md")]
    struct Forwarding;
    #[doc = include_str!("../../../docs/guides/embedding.md")]
    struct Embedding;
    #[doc = include_str!("../../../docs/guides/schedules.md")]
    struct Schedules;
    #[doc = include_str!("../../../docs/guides/queues.md")]
    struct Queues;
    #[doc = include_str!("../../../docs/guides/buckets.md")]
    struct Buckets;
    #[doc = include_str!("../../../docs/guides/streams.md")]
    struct Streams;
    #[doc = include_str!("../../../docs/guides/presence.md")]
    struct Presence;
    #[doc = include_str!("../../../docs/guides/search.md")]
    struct Search;
    #[doc = include_str!("../../../docs/guides/attention.md")]
    struct Attention;
    #[doc = include_str!("../../../docs/start/tutorial.md")]
    struct Tutorial;
}

/// Implements `Debug` with only the listed fields or getters, so that a handle does not print the client's whole state.
macro_rules! debug_fields {
    ($name:ident $(<$($generic:tt),+>)? $(, $field:ident $(($($none:tt)*))?)*) => {
        impl $(<$($generic),+>)? std::fmt::Debug for $name $(<$($generic),+>)? {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.debug_struct(stringify!($name))
                    $(.field(stringify!($field), &self.$field $(($($none)*))?))*
                    .finish_non_exhaustive()
            }
        }
    };
}

/// Gives a typed builder the options of the untyped builder in its field `builder`.
macro_rules! forward_options {
    ($builder:ident: $($option:ident($($name:ident: $kind:ty),*);)*) => {$(
        #[doc = concat!("See [`", stringify!($builder), "::", stringify!($option), "`].")]
        pub fn $option(self, $($name: $kind),*) -> Self {
            Self { builder: self.builder.$option($($name),*), ..self }
        }
    )*};
}

mod access;
pub mod arrays;
mod attention;
mod backoff;
pub mod blocking;
mod builder;
mod calls;
mod client;
mod clock;
mod compress;
mod config;
#[doc(hidden)]
pub mod defaults;
mod demand;
mod dial;
mod discovery;
mod draft;
mod error;
mod events;
mod fallback;
mod flush;
mod hooked;
pub mod hooks;
mod in_place;
mod inbox;
mod json;
mod latest;
mod lifecycle;
mod liveness;
mod login;
mod members;
mod messages;
mod outgoing;
mod overrides;
mod own_host;
mod pauses;
mod publisher;
mod received;
mod reconnect;
mod relocate;
mod report;
mod request;
mod results;
mod schema;
mod search;
mod serve;
mod services;
mod session;
mod signal;
mod standby;
mod standing;
mod state;
mod store_waits;
pub mod streams;
mod subscribe;
mod subscription;
mod token_renewal;
mod trace;
mod tunnel;
mod typed;
mod views;

pub use attention::Attention;
pub use builder::Builder;
pub use calls::{Answers, CallBuilder, CallSender, Describable, Exchange, Gathered, GatheredAnswer, Reply};
pub use client::Client;
pub use config::Reconnect;
pub use demand::Demand;
pub use draft::Draft;
pub use error::{
    AnnounceError, AppError, CallError, ConnectError, Error, Executed, FindError, FlushError, ListError, LookupError,
    PublishError, SendError, SettleError, SubscribeError, WatchError,
};
pub use events::{Connection, ConnectionEvent, DisconnectReason, Events};
pub use messages::Messages;
pub use publisher::Publisher;
pub use received::{Message, MessageRef, Run, RunIntoIter, RunIter};
pub use report::Report;
pub use schema::{Description, Schema};
#[doc(hidden)]
pub use serve::FailureReference;
pub use serve::{IntoResponse, ItemSender, Items, Request, Response, ServeBuilder, Serving};
pub use services::{
    Announcement, Found, FoundService, LookupReport, Service, ServiceEvent, ServiceWatch, Services, ServicesReport,
    Settled,
};
pub use subscribe::SubscriptionBuilder;
pub use subscription::{Event, RunEvent, Subscription};
pub use tunnel::Tunnel;
pub use typed::{HandlerError, NoError, Procedure, ProcedureAnswer, ProcedureCall, ProcedureError, ProcedureServer};
pub use views::{View, ViewChange};

// Types of other crates that appear in this API.
pub use sinew_link::{Address, AddressError, DialError, Identity, IdentityError, LinkError, WebAddress};
pub use sinew_topic::{NameError, Pattern};
#[doc(hidden)]
pub use sinew_wire::Mark;
#[doc(hidden)]
pub use sinew_wire::call::MissingNodes;
pub use sinew_wire::call::{AnsweredBy, Strategy};
pub use sinew_wire::view::Presence;
pub use sinew_wire::{
    CachePolicy, Cause, DecodeError, HeaderIter, Headers, Limit, OverQuota, PeerId, Policy, ProviderHealth, Quota,
    Refusal, RefusedRun, ServiceInstance, ServiceSummaryRow,
};

/// Connects to a node with the defaults of [`Client::builder`]. `servers` is one URL, or several separated by commas,
/// which are tried in order.
///
/// ```no_run
/// # async fn example() -> Result<(), sinew_client::ConnectError> {
/// let client = sinew_client::connect("unix:///run/sinew/node.sock, quic://127.0.0.1:4400").await?;
/// # Ok(())
/// # }
/// ```
///
/// Cancel safe, and must be called in a tokio runtime.
///
/// # Errors
/// See [`Builder::connect`].
pub async fn connect(servers: impl AsRef<str> + Send) -> Result<Client, ConnectError> {
    Client::builder().server(servers).connect().await
}
