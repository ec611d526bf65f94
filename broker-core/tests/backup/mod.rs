//! Backup, restore, salvage and message segments, on nodes in memory and without faults of the network.

mod backlog;
mod file;
mod memory_disk;
mod qos2;
mod restore;
mod salvage;
mod testbed;
