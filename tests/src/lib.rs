//! The harness of the integration tests.
//!
//! | to | use |
//! |---|---|
//! | run `quorate` commands and single nodes in a temporary directory | [`Workdir`] |
//! | start, kill and restart the members of a cluster | [`Cluster`] |
//! | test MQTT behaviour that any broker must have | [`TestBroker`] |
//! | run any other program | [`Process`] |
//! | speak MQTT, packet by packet | [`Client`] |
//! | check for lost and duplicated messages while nodes fail | [`workload::Workload`] |
//! | wait for a condition | [`eventually`], [`poll_until`] |
//!
//! The harness panics on an unexpected error and after [`TIMEOUT`], unless a function returns a `Result`.

mod binaries;
mod broker;
mod client;
mod cluster;
pub mod external_clients;
pub mod http;
pub mod installed;
pub mod mutate;
pub mod numbered;
pub mod oracle;
pub mod packets;
mod process;
pub mod small_disk;
pub mod sources;
pub mod tls;
mod wait;
pub mod wire;
mod workdir;
pub mod workload;

pub use binaries::{bench_binary, binary_under_test, chaos_binary, quorate_binary};
pub use broker::TestBroker;
pub use client::{
    Client, ConnectExt, Endpoint, PACKET_ID, ack, connack, dial, is_admitted, is_connection_lost,
    is_unavailable, qos1, read_retained, return_code, v3, v5, will,
};
pub use cluster::{Cluster, ClusterBuilder};
pub use process::{FinishedProcess, Process, ProcessOutput, run, run_with_input, send_signal, succeed};
pub use wait::{TIMEOUT, block_on, eventually, poll_until, poll_within};
pub use workdir::{SERVE, Workdir, await_ready};

use quorate_process::loopback;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::ops::Range;

/// See [`loopback::free_address`].
pub fn free_address() -> SocketAddr {
    loopback::free_address().expect("a port is free")
}

/// Listens on a free port of 127.0.0.1, for a mock server or to occupy that port.
pub fn bind_loopback() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port is free");
    let address = listener.local_addr().expect("the socket is bound");
    (listener, address)
}

/// See [`loopback::free_port_range`].
pub fn free_port_range() -> Range<u16> {
    loopback::free_port_range().expect("a range of ports is free")
}

/// See [`loopback::free_hosts`]. Needs [`installed::has_loopback_network`].
pub fn free_hosts<const COUNT: usize>() -> [Ipv4Addr; COUNT] {
    loopback::free_hosts().expect("a loopback network is free")
}

/// The number in the environment variable `name`, or `default` if the variable is not set.
pub fn number_from_env(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().expect(name))
}
