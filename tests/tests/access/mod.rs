//! Tests the replicated users, rules, bans and limits through their commands, on real nodes.

mod backup;
mod cluster;
mod definitions;
mod import;
mod listeners;
mod password_cost;
mod payloads;
mod reload;
mod single_node;
mod unconfigured;

use std::net::SocketAddr;
use tests::{Client, Cluster, ConnectExt as _, Process, Workdir, eventually, v3};

/// The CONNACK return codes of MQTT 3.1.1.
const ACCEPTED: u8 = 0;
const UNAVAILABLE: u8 = 3;
const BAD_LOGIN: u8 = 4;
const NOT_AUTHORIZED: u8 = 5;

/// Writes `NODE.toml` for a standalone node with the password file `passwords-NODE`, followed by `more`.
fn configure(dir: &Workdir, node: u8, more: &str) {
    let file = format!("passwords-{node}");
    if !dir.path(&file).exists() {
        dir.write(&file, "");
    }
    let text = format!("listen = ['127.0.0.1:0']\ndata = 'data-{node}'\npassword_file = '{file}'\n{more}");
    dir.write(&format!("{node}.toml"), text);
}

/// Starts the standalone node 1 of [`configure`], with these users and passwords in its password file.
fn start_node(users: &[(&str, &str)], more: &str) -> (Workdir, Process, SocketAddr) {
    let dir = Workdir::new();
    for (user, password) in users {
        dir.succeed_with_input(&format!("passwd --stdin passwords-1 {user}"), password);
    }
    configure(&dir, 1, more);
    let (node, address) = dir.serve_node(1);
    (dir, node, address)
}

/// Starts three members with `more` sections. Their password files have `alice` with the password `one`.
fn start_cluster(dir: &Workdir, more: &str) -> [(Process, SocketAddr); 3] {
    dir.succeed_with_input("passwd --stdin passwords-1 alice", "one");
    for file in ["passwords-2", "passwords-3"] {
        dir.write(file, dir.read("passwords-1"));
    }
    let config = format!("password_file = 'passwords-{{node}}'\n{more}");
    let mut cluster = Cluster::builder(3).dir(dir).shards(2).config(&config).start();
    // A new cluster accepts settings once it has raised its feature level.
    eventually(|| dir.run("limits unset bytes_per_second_max --config 1.toml").status.success());
    [1, 2, 3].map(|node| (cluster.take(node), cluster.address(node)))
}

/// The first CONNACK code other than "server unavailable" for a clean session.
fn login(address: SocketAddr, client: &str, user: &str, password: &str) -> u8 {
    Client::when_available(address, &v3(client).login((user, password))).connack()[1]
}

/// Resumes or creates a durable session, and retries while the server is unavailable.
fn resume(address: SocketAddr, client: &str, login: (&str, &str)) -> Client {
    Client::when_available(address, &v3(client).durable().login(login)).accepted()
}
