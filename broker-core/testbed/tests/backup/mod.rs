//! Backup, restore and salvage, on nodes in memory and without faults of the network.

mod file;
mod qos2;
mod restore;
pub(crate) mod salvage;
