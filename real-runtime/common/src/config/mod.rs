//! The TOML configuration file. Every option is documented, and unknown options are rejected.
//!
//! [`Config`] has a field for every option. Each option is declared once, with its description and
//! its default; `quorate config` and `docs/reference/configuration.md` are generated from these
//! declarations. [`ConfigSource`] reads the file, and its errors give file, line, key and remedy.
//! [`Config::check`] rejects contradictory or unsafe values.

mod acl;
mod architecture;
mod check;
mod credentials;
pub mod definitions;
mod discovery;
mod during_partition;
mod environment;
mod file;
mod hostname_node_id;
mod invalid_option;
mod listen_conflicts;
mod listeners;
mod options;
mod paths;
pub mod replica_count;
mod schema;
mod sections;
pub mod webhook_url;

pub use acl::{
    ANONYMOUS, InvalidFilter, explain_names, overridden_denial_warning, permissions, reader_permissions,
    shadow_warning, shadowed_rules,
};
pub use acl::{AccessList, AclAccess, AclAction, AclRule};
pub use architecture::ArchitectureOption;
pub use credentials::Credentials;
pub use discovery::{DiscoveryMethod, ParseDiscoveryError};
pub use file::ConfigSource;
pub use hostname_node_id::host_name;
pub use invalid_option::InvalidOption;
pub use listeners::{ListenerConfig, ListenerSource, Listeners, TlsFiles};
pub use options::{check_type, is_option, markdown, template};
pub use sections::alerts::AlertOptions;
pub use sections::archive::ArchiveSection;
pub use sections::auth::AuthOptions;
pub use sections::backup::BackupSection;
pub use sections::bridge::{BridgeOptions, bridge_configs, is_valid_name};
pub use sections::cluster::{ClusterOptions, MemberOption};
pub(crate) use sections::limits::deserialize as deserialize_limits;
pub use sections::listener::{AuthMethod, ListenerOptions, ListenerProtocol, LoginPolicy};
pub use sections::log::{LOG_AREAS, LogFormat, LogLevel, LogOptions};
pub use sections::monitoring::{MONITORING_PORT, MonitoringOptions};
pub use sections::net::NetOptions;
pub use sections::notifications::{EmailOptions, SmtpEncryption};
pub use sections::protection::{AdmissionLimits, ProtectionOptions};
pub use sections::proxy::{IpNetwork, ParseNetworkError, ProxyOptions};
pub use sections::recovery::{REJOIN_ID_STEP, configured_id};
pub use sections::storage::StorageOptions;
pub use sections::tls::TlsOptions;
pub use sections::websocket::WebSocketOptions;

use crate::address::Address;
use broker_core::Durability;
use broker_core::auth::ClientIdPolicy;
use broker_core::limits::Limits;
use environment::EnvironmentOptions;
use schema::section;
use sections::admin::AdminOptions;
use sections::backlog::BacklogSection;
use sections::balancing::BalancingOptions;
use sections::messages::MessagesSection;
use sections::notifications::WebhookOptions;
use sections::recovery::RecoverySection;
use sections::routing::RoutingSection;
use sections::sharding::ShardingOptions;
use sections::validation::ValidationSection;
use serde::{Deserialize, Serialize};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};

/// The path of the password file in the template's example.
const PASSWORDS: &str = "./passwords";

/// Returns the [`template`], with `password_file` enabled if the example's password file already
/// exists in `folder`.
pub fn template_in(folder: &Path) -> String {
    let template = template();
    if folder.join(PASSWORDS).is_file() {
        // Uncomment only the first `password_file`, the top-level one. `[email]` has another.
        template.replacen("# password_file = ", "password_file = ", 1)
    } else {
        template
    }
}

section! {
    name = "";

    /// Every option with its default. An omitted option has the value shown here.
    ///
    /// This is the complete configuration of a node. It is internal, so it can gain fields. The sections are
    /// declared in the order of the documentation.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    pub struct Config {
        /// The MQTT listen addresses, IPv4 and IPv6, each "ADDRESS:PORT", "\[ADDRESS\]:PORT" or
        /// "NAME:PORT". A name resolves to its addresses that are local to this host. `0.0.0.0` is
        /// every IPv4 address, and `[::]` every IPv6 address; for both, list both. If the host does
        /// not have an address yet, Quorate waits for it. Without `password_file` or
        /// `allow_anonymous` only loopback addresses are accepted.
        pub listen: Vec<Address> = vec![
            SocketAddr::from((Ipv4Addr::LOCALHOST, 1883)).into(),
            SocketAddr::from((Ipv6Addr::LOCALHOST, 1883)).into(),
        ],
        /// The directory for the write-ahead log and its snapshots, relative to the working
        /// directory, or to this file's directory if the data or the other files are there. It is
        /// created if it does not exist. Only one process at a time can use it.
        pub data: PathBuf = PathBuf::from("./quorate-data"),
        /// When a message is acknowledged. "sync": after it is on disk (fdatasync). "async":
        /// without waiting for the disk; the message is written in the background, and a crash may
        /// lose recently acknowledged messages.
        pub durability: DurabilityOption = DurabilityOption::Sync,
        /// The latency that may be added to a message to save CPU time and disk writes under light
        /// load, in milliseconds, up to 100. The node then handles its traffic in batches, six times
        /// per budget. Durability does not change. The default, 0, adds no delay.
        #[serde(skip_serializing_if = "is_default")]
        #[example = "60"]
        pub latency_budget_ms: u32 = 0,
        /// The interval at which the node publishes its counters, in seconds: retained under
        /// `$SYS/brokers/NODE/`, and under `$SYS/broker/` for mosquitto monitoring tools. 0
        /// disables publishing. The values expire after three intervals without an update.
        pub sys_interval_s: u32 = 10,
        /// Whether clients may connect without a user name. Without a `password_file` any client
        /// may connect, but only on loopback addresses unless this option is true. Each
        /// `[[listener]]` has its own option.
        pub allow_anonymous: bool = false,
        /// The file of users and password hashes (Argon2id), created by `quorate passwd FILE USER`.
        /// A `mosquitto_passwd` file also works. Quorate reads it at startup and on SIGHUP. If a
        /// reload fails, nothing changes and the reason is logged. Existing connections stay open,
        /// except those of removed users, whose queues are locked. Users of `quorate users` override
        /// the entries of the same name.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[example = "\"./passwords\""]
        pub password_file: Option<PathBuf> = None,
        /// Whether the user name replaces the client identifier, so that each user has exactly one
        /// session. Requires `password_file`. A client without a user name is refused with 0x85
        /// (v3.1.1: 0x02).
        pub user_name_as_client_id: bool = false,
        /// If not empty, client identifiers must begin with one of these prefixes. `%u` expands to
        /// the user name and requires `password_file`. Other identifiers are refused with 0x85
        /// (v3.1.1: 0x02). With `%u:` only alice can use `alice:1`, because user names cannot
        /// contain a colon.
        pub client_id_prefixes: Vec<String> = Vec::new(),
        /// The audit log: one line of JSON for each client connect, refusal and disconnect, and for
        /// each change to users, rules and members. It contains no passwords or payloads. If
        /// `logrotate` renames the file, Quorate creates a new one.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[example = "\"./audit.log\""]
        pub audit_file: Option<PathBuf> = None,
        /// Whether clients may subscribe to filters wider than their `[[acl]]` rules allow. If
        /// true, they receive only the messages they may read, as in mosquitto. Otherwise such a
        /// SUBSCRIBE is refused with 0x87 (v3.1.1: 0x80), as a wider shared subscription always is.
        pub wide_subscriptions: bool = false,
    }
    sections {
        /// The expansion of environment variables.
        #[serde(skip_serializing_if = "is_default")]
        pub environment: EnvironmentOptions = EnvironmentOptions::default(),
        /// TLS for clients. Without it, their connections are not encrypted.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub tls: Option<TlsOptions> = None,
        /// Listeners for MQTT over WebSocket.
        pub websocket: WebSocketOptions = WebSocketOptions::default(),
        /// Client listeners with their own authentication, certificates and limit.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub listener: Vec<ListenerOptions> = Vec::new(),
        /// The HTTP endpoints for the dashboard, metrics and health checks. Disabled if `None`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub monitoring: Option<MonitoringOptions> = None,
        /// Queues on disk.
        #[serde(skip_serializing_if = "is_default")]
        pub backlog: BacklogSection = BacklogSection::default(),
        /// Optional handling of messages, such as arrival times.
        #[serde(skip_serializing_if = "is_default")]
        pub messages: MessagesSection = MessagesSection::default(),
        /// Optional checks of packets.
        #[serde(skip_serializing_if = "is_default")]
        pub validation: ValidationSection = ValidationSection::default(),
        /// The placement of topics in shards.
        #[serde(skip_serializing_if = "is_default")]
        pub sharding: ShardingOptions = ShardingOptions::default(),
        /// Link costs, and the parameters of a router.
        #[serde(skip_serializing_if = "is_default")]
        pub routing: RoutingSection = RoutingSection::default(),
        /// Access to the admin API.
        #[serde(skip_serializing_if = "is_default")]
        pub admin: AdminOptions = AdminOptions::default(),
        /// Alert thresholds and the webhook.
        pub alerts: AlertOptions = AlertOptions::default(),
        /// The monitoring of scheduled backups.
        #[serde(skip_serializing_if = "is_default")]
        pub backup: BackupSection = BackupSection::default(),
        /// This node's copy of the archive.
        #[serde(skip_serializing_if = "is_default")]
        pub archive: ArchiveSection = ArchiveSection::default(),
        /// Services that receive alerts.
        #[serde(skip_serializing_if = "is_default")]
        pub webhooks: WebhookOptions = WebhookOptions::default(),
        /// Alerts by e-mail.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub email: Option<EmailOptions> = None,
        /// Log level and format.
        pub log: LogOptions = LogOptions::default(),
        /// Limits on concurrent password checks.
        pub auth: AuthOptions = AuthOptions::default(),
        /// Socket timeouts and I/O threads.
        pub net: NetOptions = NetOptions::default(),
        /// Settings of the write-ahead log.
        pub storage: StorageOptions = StorageOptions::default(),
        /// Protocol and resource limits of the broker.
        #[serde(deserialize_with = "deserialize_limits")]
        pub limits: Limits = sections::limits::defaults(),
        /// Memory, connection and rate limits that protect the node from overload.
        pub protection: ProtectionOptions = ProtectionOptions::default(),
        /// Load balancers in front of this node.
        pub proxy: ProxyOptions = ProxyOptions::default(),
        /// The distribution of clients among members.
        #[serde(skip_serializing_if = "is_default")]
        pub balancing: BalancingOptions = BalancingOptions::default(),
        /// The recovery of a member that has lost its data.
        #[serde(skip_serializing_if = "is_default")]
        pub recovery: RecoverySection = RecoverySection::default(),
        /// The cluster that this node belongs to. `None` for a standalone node.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub cluster: Option<ClusterOptions> = None,
        /// Bridges to other brokers.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub bridge: Vec<BridgeOptions> = Vec::new(),
        /// The access rules for publishing and subscribing. The first matching rule wins.
        pub acl: Vec<AclRule> = Vec::new(),
    }
}

/// Omits an unused section from a written file, because an earlier release refuses a section that it does not
/// know. The [`template`] has such a section as a comment.
fn is_default<T: Default + PartialEq>(section: &T) -> bool {
    *section == T::default()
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

impl Config {
    /// Validates the configuration.
    ///
    /// # Errors
    /// If values are contradictory or unsafe. The error gives the key and a remedy.
    pub fn check(&self) -> Result<(), InvalidOption> {
        check::check(self)
    }

    /// Whether the client identifier options refuse every client that has no user name.
    fn client_ids_need_user_name(&self) -> bool {
        let prefixes = &self.client_id_prefixes;
        self.user_name_as_client_id
            || (!prefixes.is_empty() && prefixes.iter().all(|prefix| prefix.contains("%u")))
    }

    /// All plaintext MQTT listen addresses, with IP addresses first and host names after them.
    pub fn plaintext_addresses(&self) -> Vec<Address> {
        let mut addresses = self.listen.clone();
        addresses.sort_by_key(|address| address.socket_addr().is_none());
        addresses
    }

    /// Validates only the access rules.
    ///
    /// # Errors
    /// If a rule has an invalid topic filter.
    pub fn check_acl(&self) -> Result<(), InvalidOption> {
        check::check_acl(self)
    }

    /// The policy for client identifiers.
    pub fn client_ids(&self) -> ClientIdPolicy {
        match &self.client_id_prefixes[..] {
            _ if self.user_name_as_client_id => ClientIdPolicy::UserName,
            [] => ClientIdPolicy::Any,
            prefixes => ClientIdPolicy::Prefixed(prefixes.to_vec()),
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
