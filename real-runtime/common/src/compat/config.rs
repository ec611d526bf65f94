//! The released `Config` and `Source`.
//!
//! Programs build this `Config` with struct literals, so it cannot gain fields. It has no logic of its own,
//! and converts to and from the internal type.

use crate::address::Address;
use crate::config::{
    self, AclRule, AlertOptions, AuthOptions, ClusterOptions, DurabilityOption, InvalidOption, LogOptions,
    MonitoringOptions, NetOptions, ProtectionOptions, ProxyOptions, StorageOptions, TlsOptions,
    WebSocketOptions,
};
use crate::error::Failure;
use broker_core::auth::ClientIds;
use broker_core::limits::Limits;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// The main options of a node. `quorate config` describes them in full.
///
/// A file can have further sections, such as `[[bridge]]`, which [`Source`] validates but does not return.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// The MQTT listen addresses that are given as IP addresses.
    pub listen: Vec<SocketAddr>,
    /// The directory for the write-ahead log and its snapshots.
    pub data: PathBuf,
    /// When a message is acknowledged.
    pub durability: DurabilityOption,
    /// The interval at which the node publishes its counters, in seconds. 0 disables publishing.
    pub sys_interval_s: u32,
    /// Whether clients may connect without a user name.
    pub allow_anonymous: bool,
    /// The file of users and password hashes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password_file: Option<PathBuf>,
    /// Whether the user name replaces the client identifier.
    pub user_name_as_client_id: bool,
    /// If not empty, client identifiers must begin with one of these prefixes.
    pub client_id_prefixes: Vec<String>,
    /// The audit log.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub audit_file: Option<PathBuf>,
    /// Whether clients may subscribe to filters wider than their access rules allow.
    pub wide_subscriptions: bool,
    /// The MQTT listen addresses that are given as host names. In the file they are part of
    /// `listen`.
    #[serde(skip)]
    pub listen_names: Vec<Address>,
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
    #[serde(deserialize_with = "config::deserialize_limits")]
    pub limits: Limits,
    /// Memory, connection and rate limits that protect the node from overload.
    pub protection: ProtectionOptions,
    /// Load balancers in front of this node.
    pub proxy: ProxyOptions,
    /// The cluster that this node belongs to. `None` for a standalone node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterOptions>,
}

impl Config {
    /// Validates the configuration.
    ///
    /// # Errors
    /// If values are contradictory or unsafe. The error gives the key and a remedy.
    pub fn check(&self) -> Result<(), InvalidOption> {
        config::Config::from(self.clone()).check()
    }

    /// Validates only the access rules.
    ///
    /// # Errors
    /// If a rule has an invalid topic filter.
    pub fn check_acl(&self) -> Result<(), InvalidOption> {
        config::Config::from(self.clone()).check_acl()
    }

    /// All plaintext MQTT listen addresses, with IP addresses first and host names after them.
    pub fn plaintext_addresses(&self) -> Vec<Address> {
        config::Config::from(self.clone()).plaintext_addresses()
    }

    /// The policy for client identifiers.
    pub fn client_ids(&self) -> ClientIds {
        config::Config::from(self.clone()).client_ids()
    }

    /// Whether clients can authenticate with a certificate, which then determines their user name.
    pub fn accepts_client_certificates(&self) -> bool {
        config::Config::from(self.clone()).accepts_client_certificates()
    }

    /// Whether TLS clients must present a certificate, because neither passwords nor anonymous
    /// access are enabled.
    pub fn needs_certificates(&self) -> bool {
        config::Config::from(self.clone()).needs_certificates()
    }
}

impl Default for Config {
    fn default() -> Self {
        config::Config::default().into()
    }
}

#[doc(hidden)]
impl From<config::Config> for Config {
    fn from(config: config::Config) -> Self {
        Config {
            listen: config.listen,
            data: config.data,
            durability: config.durability,
            sys_interval_s: config.sys_interval_s,
            allow_anonymous: config.allow_anonymous,
            password_file: config.password_file,
            user_name_as_client_id: config.user_name_as_client_id,
            client_id_prefixes: config.client_id_prefixes,
            audit_file: config.audit_file,
            wide_subscriptions: config.wide_subscriptions,
            listen_names: config.listen_names,
            acl: config.acl,
            tls: config.tls,
            websocket: config.websocket,
            monitoring: config.monitoring,
            alerts: config.alerts,
            log: config.log,
            auth: config.auth,
            net: config.net,
            storage: config.storage,
            limits: config.limits,
            protection: config.protection,
            proxy: config.proxy,
            cluster: config.cluster,
        }
    }
}

#[doc(hidden)]
impl From<Config> for config::Config {
    fn from(config: Config) -> Self {
        config::Config {
            listen: config.listen,
            data: config.data,
            durability: config.durability,
            sys_interval_s: config.sys_interval_s,
            allow_anonymous: config.allow_anonymous,
            password_file: config.password_file,
            user_name_as_client_id: config.user_name_as_client_id,
            client_id_prefixes: config.client_id_prefixes,
            audit_file: config.audit_file,
            wide_subscriptions: config.wide_subscriptions,
            listen_names: config.listen_names,
            acl: config.acl,
            tls: config.tls,
            websocket: config.websocket,
            monitoring: config.monitoring,
            alerts: config.alerts,
            log: config.log,
            auth: config.auth,
            net: config.net,
            storage: config.storage,
            limits: config.limits,
            protection: config.protection,
            proxy: config.proxy,
            cluster: config.cluster,
            ..Self::default()
        }
    }
}

/// The text of a configuration file, kept so that errors can name the line.
#[derive(Debug)]
pub struct Source(config::Source);

impl Source {
    /// Reads the file at `path`.
    ///
    /// # Errors
    /// If it cannot be read.
    pub fn read(path: &Path) -> Result<Self, Failure> {
        config::Source::read(path).map(Source)
    }

    /// Parses the file without validating it. Relative paths are resolved against the working
    /// directory if the files exist there, and against the directory of this file otherwise.
    ///
    /// # Errors
    /// On a syntax error, an unknown key or a malformed value. The message gives file, line, key and remedy.
    pub fn parse(&self) -> Result<Config, Failure> {
        self.0.parse().map(Config::from)
    }

    /// Parses and validates the file.
    ///
    /// # Errors
    /// If parsing fails, or values are contradictory or unsafe. The message gives file, line, key and remedy.
    pub fn checked(&self) -> Result<Config, Failure> {
        self.0.checked().map(Config::from)
    }

    /// Converts `error` to a `Failure` that names the file and, if the file sets the key, its line.
    pub fn failure(&self, error: &InvalidOption) -> Failure {
        self.0.failure(error)
    }
}

#[cfg(test)]
mod tests {
    use super::{Config, Path, Source, config};

    #[test]
    fn released_type_reads_the_template_and_a_written_default() {
        for text in [config::template(), toml::to_string(&config::Config::default()).expect("TOML")] {
            assert_eq!(toml::from_str(&text), Ok(Config::default()));
        }
    }

    #[test]
    fn other_sections_are_validated_and_then_dropped() {
        let source = |text: &str| config::Source::from_text(Path::new("q.toml"), text.to_owned());
        let text = "listen = ['localhost:1']\ndata = 'a'\nlimits.connections_max = 5\n";
        let released = Source(source(&format!("{text}recovery.rejoin = true")));
        assert_eq!(released.parse().map(config::Config::from), source(text).parse());
        assert!(released.checked().is_err_and(|error| error.to_string().contains("recovery.rejoin")));
    }
}
