//! Integration tests. They share one executable, so that they build once and run side by side.

mod engine;
mod guide;
mod linearizability;
mod raft_store;
mod timeline;
