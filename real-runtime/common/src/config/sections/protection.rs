//! The `[protection]` section: limits that keep one client from overloading the node.

use crate::config::schema::section;
use broker_core::RateLimits;
use serde::{Deserialize, Serialize};

section! {
    name = "protection";

    /// Limits that protect clients from each other. 0 means no limit, except for `memory_max_mib`.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    pub struct ProtectionOptions {
        /// Memory limit for the whole process, in MiB; 0 means three quarters of the host's or
        /// container's memory. From 90 % of the limit, new clients (0x89, v3.1.1: 0x03) and
        /// subscriptions (0x97) are refused. Above the limit, QoS 1, QoS 2 and retained messages
        /// are also refused (0x97; a v3.1.1 client is disconnected), and the clients with the
        /// largest backlogs are disconnected. Caches and the memory budget of the queues are shares of it.
        /// It is at most half of the address space: of `ulimit -v`, or of 3 GiB on a 32-bit system.
        pub memory_max_mib: u32,
        /// Maximum connections from one IP address; further connections are closed immediately.
        /// Devices behind one NAT router share its address. IPv6 addresses are counted per /64
        /// network.
        pub connections_per_address_max: u32,
        /// Maximum new connections per second from one IP address; further connections are closed
        /// immediately.
        pub connects_per_second_max: u32,
        /// Maximum PUBLISH packets per second from one client. A faster client is throttled by
        /// backpressure; no messages are lost.
        pub publishes_per_second_max: u32,
        /// Maximum bytes per second from one client, enforced like `publishes_per_second_max`.
        pub bytes_per_second_max: u32,
    }
}

/// Per-address connection limits. 0 means unlimited.
#[derive(Clone, Copy, Debug, Default)]
pub struct AdmissionLimits {
    /// Maximum number of open connections per IP address.
    pub per_address_max: u32,
    /// Maximum number of new connections per second per IP address.
    pub per_second_max: u32,
}

impl ProtectionOptions {
    /// The per-client rate limits.
    pub fn rates(&self) -> RateLimits {
        RateLimits { publishes_per_s: self.publishes_per_second_max, bytes_per_s: self.bytes_per_second_max }
    }

    /// The per-address connection limits.
    pub fn admission(&self) -> AdmissionLimits {
        AdmissionLimits {
            per_address_max: self.connections_per_address_max,
            per_second_max: self.connects_per_second_max,
        }
    }
}
