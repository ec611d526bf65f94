//! The configuration, a TOML file. Every option is documented, and an unknown option is refused.
//!
//! [`Config`] has a field for every option. [`options`] documents the options, and is the only
//! source of `quorate config` and of `docs/configuration.md`. [`file`] reads the file; its errors
//! name file, line, key and remedy. [`check`] refuses values that contradict each other or are not
//! safe.

mod acl;
mod alerts;
mod architecture;
mod bounds;
mod check;
mod cluster;
mod discovery;
mod doors;
mod during_partition;
mod file;
mod log;
mod monitoring;
mod names;
mod options;
mod own_number;
mod paths;
mod protection;
mod proxy;
mod tls;
mod websocket;

pub(crate) use acl::permissions;
#[cfg(not(madsim))]
pub(crate) use acl::{ANONYMOUS, shadowed_rules};
pub use acl::{AclAccess, AclAction, AclRule};
pub use alerts::AlertOptions;
pub use architecture::ArchitectureOption;
pub use cluster::{ClusterOptions, MemberOption};
pub use discovery::{Discovery, NoDiscovery};
pub use file::{Complaint, Source};
pub use log::{AreaLevels, LOG_AREAS, LogFormat, LogLevel, LogOptions};
pub use monitoring::{MONITORING_PORT, MonitoringOptions};
pub use names::MemberNames;
pub use options::{markdown, template};
pub use protection::ProtectionOptions;
pub use proxy::{Network, NoNetwork, ProxyOptions};
pub use tls::TlsOptions;
pub use websocket::WebSocketOptions;

use crate::address::Address;
use broker_core::auth::ClientIds;
use broker_core::face::Durability;
use broker_core::limits::Limits;
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};

/// The password file that the template proposes.
const PASSWORDS: &str = "./passwords";

/// The [`template`]. Turns passwords on if `folder` already has the password file that the template
/// proposes.
pub fn template_in(folder: &Path) -> String {
    let template = template();
    if folder.join(PASSWORDS).is_file() {
        template.replace("# password_file = ", "password_file = ")
    } else {
        template
    }
}

/// Everything that can be set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// The addresses to serve MQTT on, as far as they have numbers.
    pub listen: Vec<SocketAddr>,
    /// Those that have names. In a file they stand among the others.
    #[serde(skip)]
    pub listen_names: Vec<Address>,
    /// The folder of the write-ahead log and its snapshots.
    pub data: PathBuf,
    /// What an acknowledgement waits for.
    pub durability: DurabilityOption,
    /// How often the node publishes its counters under `$SYS`, in seconds; 0 is never.
    pub sys_interval_s: u32,
    /// Whether clients without a user name may connect, also from other machines.
    pub allow_anonymous: bool,
    /// The file with the users and their passwords.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password_file: Option<PathBuf>,
    /// Whether the user name replaces the client identifier.
    pub user_name_as_client_id: bool,
    /// The texts that client identifiers may begin with. If there are none, any identifier is
    /// accepted.
    pub client_id_prefixes: Vec<String>,
    /// Whether clients may subscribe to more than they may read.
    pub wide_subscriptions: bool,
    /// The file with who came, was refused and went.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub audit_file: Option<PathBuf>,
    /// Who may publish and subscribe where; the first rule that matches decides.
    pub acl: Vec<AclRule>,
    /// TLS for clients. Without it, their connections are not encrypted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<TlsOptions>,
    /// Where browsers connect.
    pub websocket: WebSocketOptions,
    /// Where people and programs see what is going on. Without it, nowhere.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub monitoring: Option<MonitoringOptions>,
    /// When an administrator is told, and how.
    pub alerts: AlertOptions,
    /// What is logged, and how.
    pub log: LogOptions,
    /// The checking of passwords.
    pub auth: AuthOptions,
    /// The sockets.
    pub net: NetOptions,
    /// The write-ahead log.
    pub storage: StorageOptions,
    /// The bounds of the broker.
    pub limits: Limits,
    /// What clients may do to others.
    pub protection: ProtectionOptions,
    /// Load balancers in front of this node.
    pub proxy: ProxyOptions,
    /// The cluster that this node is a member of. Without it, the node holds everything itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterOptions>,
}

/// `durability`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DurabilityOption {
    /// The message is on disk before it is acknowledged.
    #[default]
    Sync,
    /// The message is written in the background.
    Async,
}

/// `[auth]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AuthOptions {
    /// Passwords checked at the same time.
    pub checks_at_once_max: u16,
    /// Passwords waiting to be checked.
    pub checks_waiting_max: u32,
}

/// `[net]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NetOptions {
    /// How long a connection that is being closed may take to accept its last bytes.
    pub close_timeout_ms: u32,
    /// How long clients may take to accept their last bytes at a shutdown.
    pub shutdown_timeout_ms: u32,
    /// How many threads may help the node's own one with the sockets of clients.
    pub io_threads_max: u16,
}

/// `[storage]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct StorageOptions {
    /// The size of one file of the log.
    pub segment_bytes: u64,
    /// Bytes of records after which a snapshot is taken at the latest.
    pub snapshot_log_bytes: u64,
    /// How long a write that no acknowledgement waits for may stay unsynced.
    pub sync_delay_max_ms: u32,
    /// Bytes that may wait for the disk. Beyond it, no client is read.
    pub queue_bytes_max: u64,
}

impl Config {
    /// Refuses values that contradict each other or are not safe.
    ///
    /// # Errors
    /// Names the key and says what to do.
    pub fn check(&self) -> Result<(), Complaint> {
        check::check(self)
    }

    /// The addresses to serve MQTT on.
    pub fn listens_on(&self) -> Vec<Address> {
        let numbers = self.listen.iter().copied().map(Address::from);
        numbers.chain(self.listen_names.iter().cloned()).collect()
    }

    /// Refuses access rules whose filter is invalid.
    ///
    /// # Errors
    /// As [`Config::check`].
    pub fn check_acl(&self) -> Result<(), Complaint> {
        check::check_acl(self)
    }

    /// Which client identifiers are accepted.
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
