//! Tests the HTTP API and the commands for clients, sessions and messages, on real nodes.

mod commands;
mod connection;
mod dashboard;
mod dead_letters;
mod devices;
mod probes;
mod routes;
mod sessions;

use serde_json::Value;
use std::net::SocketAddr;
use tests::{Cluster, eventually, http};

const MONITOR: &str = "Authorization: Bearer monitor-0123456789abcdef\r\n";
const ADMIN: &str = "Authorization: Bearer admin-0123456789abcdef\r\n";

/// Starts a cluster, or a standalone node if `count` is 1, with both tokens, an audit log and HTTPS.
fn start(count: u8) -> Cluster {
    let config = "audit_file = 'audit-{node}'\n\
                  [tls]\nlisten = ['127.0.0.1:0']\ncertificate = 'certs/node.crt'\nkey = 'certs/node.key'\n\
                  [monitoring]\nlisten = ['{http}']\nlisten_tls = ['{https}']\n\
                  token_file = 'monitoring-token'\n[admin]\ntoken_file = 'admin-token'";
    let mut nodes = Cluster::builder(count).standalone_if_single().shards(6).config(config).build();
    nodes.succeed("certs certs node,127.0.0.1");
    nodes.write("monitoring-token", "monitor-0123456789abcdef");
    nodes.write("admin-token", "admin-0123456789abcdef");
    nodes.start_all();
    for address in nodes.nodes().map(|node| nodes.http_address(node)) {
        eventually(|| http::request(address, "GET", "/ready", "", "").status() == 200);
    }
    nodes
}

/// Reads a route below `/api/v1` with the monitoring token.
fn get(address: SocketAddr, path: &str) -> Value {
    http::request(address, "GET", &format!("/api/v1/{path}"), MONITOR, "").json()
}
