//! Explains a limit that the core reports by name, with the option and its configured value.

use broker_core::limits::Limits;
use quorate_common::config::{Config, ProtectionOptions};

/// The limits in effect on this node.
#[derive(Debug)]
pub(super) struct ConfiguredLimits {
    limits: Limits,
    pub(super) protection: ProtectionOptions,
    checks_waiting_max: u32,
}

impl ConfiguredLimits {
    pub(super) fn of(config: &Config) -> Self {
        ConfiguredLimits {
            limits: config.limits.clone(),
            protection: config.protection.clone(),
            checks_waiting_max: config.auth.checks_waiting_max,
        }
    }

    /// Explains `limit`, which is one name, or several joined by "or".
    pub(super) fn explain(&self, limit: &str) -> Option<String> {
        let parts: Option<Vec<String>> = limit.split(" or ").map(|name| self.explain_one(name)).collect();
        Some(parts?.join(", and "))
    }

    fn explain_one(&self, name: &str) -> Option<String> {
        let ConfiguredLimits { limits, protection, checks_waiting_max } = self;
        let name = name.strip_prefix("auth.").unwrap_or(name);
        let size = |section: &str, max: u64| format!("`{section}.{name}` is {max}");
        let count = |section: &str, max: u32, items: &str| {
            format!("there would be {} {items}, but {}", u64::from(max) + 1, size(section, max.into()))
        };
        Some(match name {
            "subscriptions_max" => count("limits", limits.subscriptions_max, "subscriptions in the session"),
            "connections_max" => count("limits", limits.connections_max, "clients"),
            "sessions_max" => count("limits", limits.sessions_max, "sessions"),
            "checks_waiting_max" => count("auth", *checks_waiting_max, "pending password checks"),
            "packet_bytes_max" => size("limits", limits.packet_bytes_max.into()),
            "receive_max" => size("limits", limits.receive_max.into()),
            "queue_messages_max" => size("limits", limits.queue_messages_max.into()),
            "queue_bytes_max" => size("limits", limits.queue_bytes_max),
            "outbox_bytes_max" => size("limits", limits.outbox_bytes_max.into()),
            "topic_levels_max" => size("limits", limits.topic_levels_max.into()),
            "topic_bytes_max" => size("limits", limits.topic_bytes_max.into()),
            "retained_messages_max" => size("limits", limits.retained_messages_max.into()),
            "retained_bytes_max" => size("limits", limits.retained_bytes_max),
            "client_id_bytes_max" => size("limits", limits.client_id_bytes_max.into()),
            "publishes_per_second_max" => size("protection", protection.publishes_per_second_max.into()),
            "bytes_per_second_max" => size("protection", protection.bytes_per_second_max.into()),
            "memory_max_mib" => match protection.memory_max_mib {
                0 => format!("{} (three quarters of the available memory)", size("protection", 0)),
                max => size("protection", max.into()),
            },
            _ => return None,
        })
    }
}
