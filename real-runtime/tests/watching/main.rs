//! The commands that ask a node by HTTP, against real nodes and a server that answers as they do.

#[path = "../support/mod.rs"]
mod support;

mod health;
mod live;
mod node;
mod top;
