//! Real nodes in processes of their own, used through the SDK and the command line.

mod access;
mod arrays;
mod attention;
mod bad_input;
mod calls_across;
mod calls_failures;
mod calls_hostile;
mod calls_pools;
mod calls_streams;
mod health;
mod leaves;
mod live;
mod many_clients;
mod mesh_failures;
mod mesh_hostile;
mod mesh_messages;
mod mesh_missing;
mod mesh_realms;
mod mesh_services;
mod messages;
mod moving_on;
mod pressure;
mod queue_groups;
mod recovery;
mod replicas;
mod search;
mod silent_clients;
#[path = "../harness/size.rs"]
mod size;
mod streams;
mod supervisor;
mod top;
mod traces;
mod unix_links;
mod views;
