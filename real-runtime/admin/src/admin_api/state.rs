//! The state that all HTTP handlers share.

use super::access_control::SharedTokenChecker;
use super::activity::anti_entropy::AntiEntropy;
use super::activity::file::ActivityFile;
use super::cluster::ClusterApi;
use quorate_common::admin_types::v1::devices::DeviceSummary;
use quorate_common::config::{Config, Listeners};
use quorate_node::production::ProductionNet;
use quorate_node::transport::admission::ConnectionLimiter;
use quorate_node::transport::tls::TlsKeys;
use std::cell::Cell;
use std::rc::Rc;
use tokio::time::Instant;

/// The state shared by all HTTP connections of a node.
pub(super) struct ApiServer {
    pub(super) cluster: ClusterApi<ProductionNet>,
    pub(super) activity: AntiEntropy,
    pub(super) activity_file: Rc<ActivityFile>,
    /// The limits on new connections of each address, which also apply to logins over HTTP.
    pub(super) admission: ConnectionLimiter,
    /// The last summary of the devices, and when it expires.
    pub(super) device_summary: Cell<Option<(DeviceSummary, Instant)>>,
    pub(super) guard: SharedTokenChecker,
    /// The TLS certificates in use.
    pub(super) keys: TlsKeys,
    /// The configuration with which the node started.
    pub(super) config: Config,
}

impl ApiServer {
    /// The client listeners with which the node started.
    pub(super) fn listeners(&self) -> Listeners {
        Listeners::new(&self.config)
    }
}
