//! Meshes on failing networks and in containers. These tests need root, and run one at a time.

mod access;
mod admin_token;
mod compose;
mod driver;
mod full_disk;
mod local_socket;
mod mesh_nat;
mod mesh_networks;
mod mesh_partition;
mod mesh_reach;
mod mesh_upgrade;
mod network;
mod slow_link;
mod sums;
