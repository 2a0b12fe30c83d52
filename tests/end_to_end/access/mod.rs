//! Access control as operators and clients use it: real commands, nodes and SDK.

mod clients;
mod consumers;
mod discovery;
mod editing;
mod ended;
mod leaves;
#[cfg(target_os = "linux")]
mod local_socket;
mod matrix;
mod nodes;
mod plant;
mod private;
mod rotation;
mod saved_lists;
mod services;
mod shared_issuers;
mod stopped;
mod told;
mod views;
