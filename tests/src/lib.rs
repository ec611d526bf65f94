//! Helpers for the integration tests: packet generators, supervised child processes, brokers and clusters,
//! real MQTT clients, and a minimal client that exposes every packet.

pub mod broker;
pub mod clients;
pub mod cluster;
pub mod installed;
pub mod link;
pub mod mutate;
pub mod numbered;
pub mod oracle;
pub mod packets;
pub mod process;
pub mod small_disk;
pub mod sources;
pub mod stage;
pub mod wire;
