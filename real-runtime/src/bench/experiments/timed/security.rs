//! Measures the CPU time of TLS and of logins on unthrottled standalone nodes, for `bench --calibrate`.
//!
//! The simulator uses the differences between the nodes. So they alternate in short steps, in which the speed
//! of the host does not change.

use crate::experiments::brokers::{BrokerKind, Brokers, LOG_ERRORS};
use crate::experiments::{failed, failure, new_password};
use broker_core::auth::Password;
use broker_core::codec::packet::Publish;
use broker_core::codec::{Packet, QoS};
use futures_util::future::try_join_all;
use quorate_common::error::Failure;
use quorate_loadgen::BenchClient;
use quorate_loadgen::proc_stats::cpu;
use serde_json::{Map, Value};
use std::io;
use std::time::Duration;
use tokio::time::timeout;

/// The number of users. They all connect at once.
const USERS: u32 = 25;
/// Linux reports CPU time in steps of 10 ms, so cheap operations need many repetitions.
const CONNECTS_PER_USER: u32 = 80;
const MESSAGES: u32 = 20_000;
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns a JSON object with the CPU time of each operation in microseconds.
pub(super) async fn measure_round() -> Result<Value, Failure> {
    let (secret, hash) = new_password()?;
    let nodes =
        [BrokerKind::QuorateAsync.start()?, BrokerKind::QuorateTls.start()?, start_with_users(&hash)?];
    let ([plain, tls, with_users], password) = (&nodes, Password::new(secret));
    let mut results = Map::new();
    let mut before = cpu_times(&nodes)?;
    let mut record = |names: [Option<&str>; 3], count: u32| {
        let after = cpu_times(&nodes)?;
        for (node, name) in names.into_iter().enumerate() {
            let each_us = ((after[node] - before[node]) / count).as_nanos() as f64 / 1e3;
            results.extend(name.map(|name| (name.to_owned(), each_us.into())));
        }
        before = after;
        Ok::<(), Failure>(())
    };
    connect_users(with_users, Some(&password)).await?;
    record([None, None, Some("first-login")], USERS)?;
    for _ in 0..CONNECTS_PER_USER {
        for (node, password) in [(plain, None), (tls, None), (with_users, Some(&password))] {
            connect_users(node, password).await?;
        }
    }
    record(["connect", "tls-connect", "cached-login"].map(Some), USERS * CONNECTS_PER_USER)?;
    echo_messages([plain, tls]).await.map_err(|error| failed("deliver a message", error))?;
    record([Some("message"), Some("tls-message"), None], MESSAGES)?;
    Ok(results.into())
}

/// Starts a node without TLS, whose users all have the password `hash`. The cache has an entry for each.
fn start_with_users(hash: &str) -> Result<Brokers, Failure> {
    let node = Brokers::quorate(None)?;
    let lines: String = (0..USERS).map(|user| format!("user-{user}:{hash}\n")).collect();
    node.write("passwords", &lines).map_err(failure)?;
    let options = format!("{LOG_ERRORS}durability = 'async'\npassword_file = {:?}", node.path("passwords"));
    node.with_nodes(1, &options)?.start()
}

/// Connects and disconnects each user once, with a clean session.
async fn connect_users(node: &Brokers, password: Option<&Password>) -> Result<(), Failure> {
    let visits = (0..USERS).map(|user| async move {
        let name = format!("user-{user}");
        let mut connect = node.endpoint().connect_packet(name.clone(), true);
        (connect.user_name, connect.password) = (password.map(|_| name.into()), password.cloned());
        BenchClient::connect_with(node.endpoint(), connect).await?.disconnect().await
    });
    try_join_all(visits).await.map(drop).map_err(|error| failed("connect a client", error))
}

/// A client of each node publishes to itself with QoS 0, so each message takes one read and one write.
async fn echo_messages(nodes: [&Brokers; 2]) -> io::Result<()> {
    let mut clients = Vec::new();
    for node in nodes {
        let mut client = BenchClient::connect(node.endpoint(), "echo".to_owned(), true).await?;
        client.subscribe("echo", QoS::AtMostOnce).await?;
        clients.push(client);
    }
    let (publish, mut received) = (Packet::Publish(Publish::new("echo", "x".repeat(64))), Vec::new());
    for _ in 0..MESSAGES {
        for client in &mut clients {
            client.queue(&publish);
            client.send().await?;
            while received.pop().is_none() {
                timeout(DELIVERY_TIMEOUT, client.receive(&mut received)).await??;
            }
        }
    }
    Ok(())
}

fn cpu_times(nodes: &[Brokers]) -> Result<Vec<Duration>, Failure> {
    nodes.iter().map(|node| cpu(node.pid())).collect()
}
