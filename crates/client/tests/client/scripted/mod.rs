//! The SDK against a node that follows a script, over real links.

mod arrays;
mod calls;
mod connect;
mod ending;
mod frames;
mod hostile;
mod liveness;
mod peer;
mod publish;
mod reconnect;
mod serve;
mod services;
mod subscribe;
