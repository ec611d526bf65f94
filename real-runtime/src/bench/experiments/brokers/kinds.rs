//! The single brokers that the experiments compare.

use super::{Brokers, quorate};
use crate::experiments::{failed, failure};
use quorate_common::error::Failure;
use quorate_process::loopback::free_address;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

/// A broker and configuration to benchmark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BrokerKind {
    QuorateAsync,
    QuorateSync,
    QuorateTls,
    Mosquitto,
    Rumqttd,
    FlashMq,
}

impl BrokerKind {
    pub(crate) const ALL: [BrokerKind; 6] = [
        BrokerKind::QuorateAsync,
        BrokerKind::QuorateSync,
        BrokerKind::QuorateTls,
        BrokerKind::Mosquitto,
        BrokerKind::Rumqttd,
        BrokerKind::FlashMq,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            BrokerKind::QuorateAsync => "quorate async",
            BrokerKind::QuorateSync => "quorate sync",
            BrokerKind::QuorateTls => "quorate async, TLS",
            BrokerKind::Mosquitto => "mosquitto",
            BrokerKind::Rumqttd => "rumqttd",
            BrokerKind::FlashMq => "FlashMQ",
        }
    }

    /// The path of the broker's executable, if it is installed.
    pub(crate) fn program(self) -> Option<PathBuf> {
        match self {
            BrokerKind::QuorateAsync | BrokerKind::QuorateSync | BrokerKind::QuorateTls => quorate().ok(),
            BrokerKind::Mosquitto => find_on_path("mosquitto"),
            BrokerKind::Rumqttd => find_on_path("rumqttd"),
            BrokerKind::FlashMq => find_on_path("flashmq"),
        }
    }

    /// Starts the broker and waits until it accepts connections. All brokers are configured alike: anonymous
    /// clients, no logging, and limits that drop no message.
    pub(crate) fn start(self) -> Result<Brokers, Failure> {
        let program =
            self.program().ok_or_else(|| failed(&format!("start {}", self.name()), "it is not installed"))?;
        let mut broker = Brokers::new(&program)?;
        let address = free_address().map_err(failure)?;
        let port = address.port();
        let (file, text) = match self {
            BrokerKind::QuorateAsync => return Brokers::start_nodes(1, "durability = 'async'"),
            BrokerKind::QuorateSync => return Brokers::start_nodes(1, "durability = 'sync'"),
            BrokerKind::QuorateTls => return broker.start_tls_node("durability = 'async'"),
            BrokerKind::Mosquitto => (
                "mosquitto.conf",
                format!(
                    "listener {port} 127.0.0.1\nallow_anonymous true\nlog_type none\nmax_inflight_messages 256\n\
                     max_queued_messages 100000\nset_tcp_nodelay true\nuser root\n"
                ),
            ),
            BrokerKind::Rumqttd => (
                "rumqttd.toml",
                format!(
                    "id = 0\n[router]\nid = 0\nmax_connections = 10010\nmax_outgoing_packet_count = 200\n\
                     max_segment_size = 104857600\nmax_segment_count = 10\n[v4.1]\nname = \"v4-1\"\n\
                     listen = \"{address}\"\nnext_connection_delay_ms = 1\n[v4.1.connections]\n\
                     connection_timeout_ms = 60000\nmax_payload_size = 20480\nmax_inflight_count = 256\n"
                ),
            ),
            // FlashMQ drops the messages beyond its pending limits, so these exceed the load. A second
            // thread would compete with the load generator.
            BrokerKind::FlashMq => (
                "flashmq.conf",
                format!(
                    "thread_count 1\nallow_anonymous true\nlog_level error\n\
                     max_qos_msg_pending_per_client 65535\nmax_qos_bytes_pending_per_client 104857600\n\
                     listen {{\nprotocol mqtt\ninet_protocol ip4\ninet4_bind_address 127.0.0.1\n\
                     port {port}\ntcp_nodelay true\n}}\n"
                ),
            ),
        };
        broker.add_peer(self.name(), address, |dir| {
            let mut command = Command::new(&program);
            command.arg("-c").arg(dir.join(file));
            fs::write(dir.join(file), text).map(|()| command)
        })?;
        broker.start()
    }
}

pub(crate) fn find_on_path(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    let system = [PathBuf::from("/usr/sbin")];
    std::env::split_paths(&path).chain(system).map(|dir| dir.join(program)).find(|path| path.is_file())
}
