//! Tests of the shard state machine with random entries: as a single shard, and in a small model
//! cluster.

mod cluster;
mod fencing;
mod limits;
mod shard;
mod single;
