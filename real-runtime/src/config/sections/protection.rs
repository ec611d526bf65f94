//! The `[protection]` section: limits that keep one client from overloading the node.

use crate::transport::admission::AdmissionLimits;
use broker_core::api::RateLimits;
use serde::{Deserialize, Serialize};

/// The `[protection]` section. 0 means unlimited, except for `memory_max_mib`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ProtectionOptions {
    /// Memory limit of the process, in MiB. 0 means three quarters of the host's or container's
    /// memory.
    pub memory_max_mib: u32,
    /// Maximum number of connections per IP address.
    pub connections_per_address_max: u32,
    /// Maximum number of new connections per second per IP address.
    pub connects_per_second_max: u32,
    /// Maximum number of PUBLISH packets per second per client.
    pub publishes_per_second_max: u32,
    /// Maximum number of bytes per second read from one client.
    pub bytes_per_second_max: u32,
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
