//! The TOML configuration file. Every option is documented, and unknown options are rejected.
//!
//! [`Config`] has a field for every option. [`options`] documents the options, and is the single
//! source for `quorate config` and `docs/reference/configuration.md`. [`file`] reads the file; its errors
//! give file, line, key and remedy. [`check`] rejects contradictory or unsafe values.

mod acl;
mod architecture;
mod bounds;
mod check;
mod discovery;
mod during_partition;
mod file;
mod host_names;
mod hostname_node_id;
mod listen_conflicts;
mod options;
mod paths;
#[cfg(not(madsim))]
pub(crate) mod replica_count;
mod sections;
pub(crate) mod webhook_url;

pub(crate) use acl::permissions;
#[cfg(not(madsim))]
pub(crate) use acl::{ANONYMOUS, shadowed_rules};
pub use acl::{AclAccess, AclAction, AclRule};
pub use architecture::ArchitectureOption;
pub use discovery::{Discovery, ParseDiscoveryError};
pub use file::{InvalidOption, Source};
pub use host_names::MemberNames;
pub use options::{markdown, template};
pub use sections::alerts::AlertOptions;
pub use sections::cluster::{ClusterOptions, MemberOption};
pub use sections::log::{AreaLevels, LOG_AREAS, LogFormat, LogLevel, LogOptions};
pub use sections::monitoring::{MONITORING_PORT, MonitoringOptions};
pub use sections::protection::ProtectionOptions;
pub use sections::proxy::{Network, ParseNetworkError, ProxyOptions};
pub use sections::tls::TlsOptions;
pub use sections::websocket::WebSocketOptions;

use crate::util::address::Address;
use broker_core::api::Durability;
use broker_core::auth::ClientIds;
use broker_core::limits::Limits;
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};

#[doc(hidden)]
pub use crate::compat::names::config::*;

/// The path of the password file in the template's example.
const PASSWORDS: &str = "./passwords";

/// Returns the [`template`], with `password_file` enabled if the example's password file already
/// exists in `folder`.
pub fn template_in(folder: &Path) -> String {
    let template = template();
    if folder.join(PASSWORDS).is_file() {
        template.replace("# password_file = ", "password_file = ")
    } else {
        template
    }
}

/// The complete configuration of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// The MQTT listen addresses that are given as IP addresses.
    pub listen: Vec<SocketAddr>,
    /// The MQTT listen addresses that are given as host names. In the file they are part of
    /// `listen`.
    #[serde(skip)]
    pub listen_names: Vec<Address>,
    /// The data directory, which holds the write-ahead log and its snapshots.
    pub data: PathBuf,
    /// Whether acknowledgements wait for fsync.
    pub durability: DurabilityOption,
    /// Interval in seconds at which the node publishes its counters under `$SYS`. 0 disables this.
    pub sys_interval_s: u32,
    /// Whether clients without a user name may connect, including from other hosts.
    pub allow_anonymous: bool,
    /// The file with user names and password hashes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password_file: Option<PathBuf>,
    /// Whether the user name replaces the client identifier.
    pub user_name_as_client_id: bool,
    /// The allowed prefixes of client identifiers. If empty, any identifier is accepted.
    pub client_id_prefixes: Vec<String>,
    /// Whether clients may subscribe to filters wider than their read permissions. They then
    /// receive only the permitted messages.
    pub wide_subscriptions: bool,
    /// The path of the audit log.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub audit_file: Option<PathBuf>,
    /// The access rules for publishing and subscribing. The first matching rule wins.
    pub acl: Vec<AclRule>,
    /// TLS for clients. Without it, their connections are not encrypted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<TlsOptions>,
    /// Listeners for MQTT over WebSocket.
    pub websocket: WebSocketOptions,
    /// The HTTP endpoints for the dashboard, metrics and health checks. Disabled if `None`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub monitoring: Option<MonitoringOptions>,
    /// Alert thresholds and the webhook.
    pub alerts: AlertOptions,
    /// Log level and format.
    pub log: LogOptions,
    /// Limits on concurrent password checks.
    pub auth: AuthOptions,
    /// Socket timeouts and I/O threads.
    pub net: NetOptions,
    /// Settings of the write-ahead log.
    pub storage: StorageOptions,
    /// Protocol and resource limits of the broker.
    pub limits: Limits,
    /// Memory, connection and rate limits that protect the node from overload.
    pub protection: ProtectionOptions,
    /// Load balancers in front of this node.
    pub proxy: ProxyOptions,
    /// The cluster that this node belongs to. `None` for a standalone node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterOptions>,
}

/// The value of `durability`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DurabilityOption {
    /// A message is fsynced before it is acknowledged.
    #[default]
    Sync,
    /// A message is acknowledged immediately and written in the background.
    Async,
}

/// The `[auth]` section.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AuthOptions {
    /// Maximum number of concurrent password checks.
    pub checks_at_once_max: u16,
    /// Maximum number of queued password checks.
    pub checks_waiting_max: u32,
}

/// The `[net]` section.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NetOptions {
    /// Time limit for flushing the remaining output of a closing connection.
    pub close_timeout_ms: u32,
    /// Time limit for flushing the remaining output to all clients at shutdown.
    pub shutdown_timeout_ms: u32,
    /// Maximum number of additional threads for client socket I/O.
    pub io_threads_max: u16,
}

/// The `[storage]` section.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct StorageOptions {
    /// Size of one WAL segment file.
    pub segment_bytes: u64,
    /// Number of WAL bytes after which a snapshot is due. A very large previous snapshot raises
    /// this threshold.
    pub snapshot_log_bytes: u64,
    /// Maximum time that a write may stay unsynced if no acknowledgement depends on it.
    pub sync_delay_max_ms: u32,
    /// Maximum number of bytes queued for the disk. Above this, the node stops reading from
    /// clients.
    pub queue_bytes_max: u64,
}

impl Config {
    /// Validates the configuration.
    ///
    /// # Errors
    /// If values are contradictory or unsafe. The error gives the key and a remedy.
    pub fn check(&self) -> Result<(), InvalidOption> {
        check::check(self)
    }

    /// All plaintext MQTT listen addresses, with IP addresses first and host names after them.
    pub fn listens_on(&self) -> Vec<Address> {
        let numbers = self.listen.iter().copied().map(Address::from);
        numbers.chain(self.listen_names.iter().cloned()).collect()
    }

    /// Validates only the access rules.
    ///
    /// # Errors
    /// If a rule has an invalid topic filter.
    pub fn check_acl(&self) -> Result<(), InvalidOption> {
        check::check_acl(self)
    }

    /// The policy for client identifiers.
    pub fn client_ids(&self) -> ClientIds {
        match &self.client_id_prefixes[..] {
            _ if self.user_name_as_client_id => ClientIds::UserName,
            [] => ClientIds::Any,
            prefixes => ClientIds::Prefixed(prefixes.to_vec()),
        }
    }
}

impl From<DurabilityOption> for Durability {
    fn from(option: DurabilityOption) -> Self {
        match option {
            DurabilityOption::Sync => Durability::Sync,
            DurabilityOption::Async => Durability::Async,
        }
    }
}

impl Default for Config {
    fn default() -> Self {
        Config {
            listen: vec![
                SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 1883),
                SocketAddr::new(IpAddr::V6(Ipv6Addr::LOCALHOST), 1883),
            ],
            listen_names: Vec::new(),
            data: PathBuf::from("./quorate-data"),
            durability: DurabilityOption::Sync,
            sys_interval_s: 10,
            allow_anonymous: false,
            password_file: None,
            user_name_as_client_id: false,
            client_id_prefixes: Vec::new(),
            wide_subscriptions: false,
            acl: Vec::new(),
            tls: None,
            websocket: WebSocketOptions::default(),
            monitoring: None,
            alerts: AlertOptions::default(),
            log: LogOptions::default(),
            audit_file: None,
            auth: AuthOptions::default(),
            net: NetOptions::default(),
            storage: StorageOptions::default(),
            limits: Limits::default(),
            protection: ProtectionOptions::default(),
            proxy: ProxyOptions::default(),
            cluster: None,
        }
    }
}

impl Default for AuthOptions {
    fn default() -> Self {
        AuthOptions { checks_at_once_max: 2, checks_waiting_max: 1_000 }
    }
}

impl Default for NetOptions {
    fn default() -> Self {
        NetOptions { close_timeout_ms: 5_000, shutdown_timeout_ms: 10_000, io_threads_max: 3 }
    }
}

impl Default for StorageOptions {
    fn default() -> Self {
        StorageOptions {
            segment_bytes: 16 << 20,
            snapshot_log_bytes: 256 << 20,
            sync_delay_max_ms: 200,
            queue_bytes_max: 64 << 20,
        }
    }
}
