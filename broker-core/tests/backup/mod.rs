//! Backup, restore, salvage, segments and shard keys, on nodes in memory and without faults of the network.

mod backlog;
mod fan_out;
mod file;
mod memory_disk;
mod qos2;
mod restore;
mod salvage;
mod shard_key;
mod testbed;
