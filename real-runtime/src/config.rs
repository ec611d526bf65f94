//! The TOML configuration file. Every option is documented, and unknown options are rejected.
//!
//! [`Source`] reads the file, and its errors give file, line, key and remedy. [`Config`] holds the main
//! options, and [`Config::check`] rejects contradictory or unsafe values. [`template`] lists every option.

#[doc(inline)]
pub use quorate_common::config::{
    AclAccess, AclAction, AclRule, AdmissionLimits, AlertOptions, ArchitectureOption, AreaLevels,
    AuthOptions, ClusterOptions, Discovery, DurabilityOption, InvalidOption, LOG_AREAS, LogFormat, LogLevel,
    LogOptions, MONITORING_PORT, MemberNames, MemberOption, MonitoringOptions, NetOptions, Network,
    ParseDiscoveryError, ParseNetworkError, ProtectionOptions, ProxyOptions, StorageOptions, TlsOptions,
    WebSocketOptions, markdown, template, template_in,
};
#[doc(inline)]
pub use quorate_common::released::{Config, Source};

#[doc(hidden)]
pub use crate::compat::names::config::*;
