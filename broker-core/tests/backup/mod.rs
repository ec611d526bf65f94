//! Backup, restore and salvage, on nodes in memory and without faults of the network.

mod file;
mod memory_disk;
mod qos2;
mod restore;
mod salvage;
mod testbed;
