//! Integration tests. They share one executable, so that they build once and run side by side.

mod guide;
mod linearizability;
mod raft_store;
