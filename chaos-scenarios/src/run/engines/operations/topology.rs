//! The true state of the hosts and their links. All times are milliseconds since the start of the run.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::task::Waker;

pub(super) const FOUNDERS: RangeInclusive<usize> = 1..=3;
/// The host that can join later. It is the last one, and host 0 runs the clients.
pub(super) const JOINER: usize = 4;
/// The time in which the cluster must recover from a change of the topology.
pub(super) const SETTLE_MS: u64 = 10_000;

/// Each connection to this port comes from an address of its own.
pub(super) const MQTT_PORT: u16 = 1883;
/// Connections to this port come from [`GUEST_NETWORK`].
pub(super) const GUEST_PORT: u16 = 1884;
/// All connections to this port come from one address.
pub(super) const NAT_PORT: u16 = 1885;
pub(super) const TLS_PORT: u16 = 8883;
pub(super) const PEERS_PORT: u16 = 7001;
pub(super) const HTTP_PORT: u16 = 9883;
pub(super) const GUEST_NETWORK: &str = "10.2.0.0/16";

pub(super) fn address(node: usize, port: u16) -> SocketAddr {
    (Ipv4Addr::new(192, 0, 2, 10 + node as u8), port).into()
}

/// The address from which a connection to `port` seems to come, although all clients share one host.
pub(super) fn client_address(port: u16, peer: SocketAddr) -> SocketAddr {
    let [high, low] = peer.port().to_be_bytes();
    let ip = match port {
        MQTT_PORT => [10, 1, high, low],
        GUEST_PORT => [10, 2, high, low],
        NAT_PORT => [10, 3, 0, 1],
        TLS_PORT => [10, 4, high, low],
        _ => return peer,
    };
    (ip, peer.port()).into()
}

#[derive(Default)]
pub(super) struct HostState {
    /// The node ID, which changes when the host loses its data. 0 until the host is a member.
    pub(super) id: u32,
    /// Whether all members know this ID.
    pub(super) is_listed: bool,
    pub(super) is_up: bool,
    pub(super) started_at: u64,
    pub(super) stopped_at: u64,
    pub(super) crashed_at: u64,
    pub(super) crashes: Vec<u64>,
    pub(super) wiped_at: u64,
    pub(super) clock_offset_ms: i64,
    pub(super) has_low_disk: bool,
    pub(super) must_stop: bool,
    pub(super) stop_waker: Option<Waker>,
}

#[derive(Default)]
pub(super) struct Topology {
    pub(super) hosts: [HostState; JOINER + 1],
    /// The broken links, each with the lower host first.
    pub(super) cuts: BTreeSet<(usize, usize)>,
    pub(super) changed_at: u64,
}

impl Topology {
    pub(super) fn members(&self) -> Vec<usize> {
        (1..=JOINER).filter(|node| self.hosts[*node].id > 0).collect()
    }

    pub(super) fn reaches(&self, a: usize, b: usize) -> bool {
        self.hosts[a].is_up && self.hosts[b].is_up && !self.cuts.contains(&(a.min(b), a.max(b)))
    }

    /// Whether `node` misses at most one member, and so reaches a quorum of every group.
    pub(super) fn has_quorum(&self, node: usize) -> bool {
        self.members().into_iter().filter(|other| !self.reaches(node, *other)).count() <= 1
    }

    pub(super) fn is_whole(&self) -> bool {
        self.cuts.is_empty() && self.members().into_iter().all(|node| self.hosts[node].is_up)
    }
}
