//! The TOML configuration file. Every option is documented, and unknown options are rejected.
//!
//! [`ConfigSource`] reads the file, and its errors give file, line, key and remedy. [`Config`] holds the
//! options, and [`Config::check`] rejects contradictory or unsafe values. [`template`] lists every option.

#[doc(inline)]
pub use quorate_common::config::{
    AclAccess, AclAction, AclRule, AdmissionLimits, AlertOptions, ArchitectureOption, AuthOptions,
    ClusterOptions, Config, ConfigSource, DiscoveryMethod, DurabilityOption, InvalidOption, IpNetwork,
    LOG_AREAS, LogFormat, LogLevel, LogOptions, MONITORING_PORT, MemberOption, MonitoringOptions, NetOptions,
    ParseDiscoveryError, ParseNetworkError, ProtectionOptions, ProxyOptions, StorageOptions, TlsOptions,
    WebSocketOptions, markdown, template, template_in,
};
