//! Tests the commands that query a node over HTTP, against real nodes and a mock server.

mod health;
mod live;

mod top;
