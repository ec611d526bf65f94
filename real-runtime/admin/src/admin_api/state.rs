//! The state that all HTTP handlers share.

use super::access_control::SharedGuard;
use super::activity::anti_entropy::AntiEntropy;
use super::activity::file::ActivityFile;
use super::archive_state::Archive;
use super::cluster::Cluster;
use quorate_common::admin_types::v1::devices::DeviceSummary;
use quorate_common::config::{Config, Listeners};
use quorate_node::production::ProductionNet;
use quorate_node::transport::admission::Admission;
use quorate_node::transport::tls::Keys;
use std::cell::Cell;
use std::rc::Rc;
use tokio::time::Instant;

/// The state shared by all HTTP connections of a node.
pub(super) struct Server {
    pub(super) cluster: Cluster<ProductionNet>,
    pub(super) activity: AntiEntropy,
    pub(super) activity_file: Rc<ActivityFile>,
    pub(super) archive: Archive,
    /// The limits on new connections of each address, which also apply to logins over HTTP.
    pub(super) admission: Admission,
    /// The last summary of the devices, and when it expires.
    pub(super) device_summary: Cell<Option<(DeviceSummary, Instant)>>,
    pub(super) guard: SharedGuard,
    /// The TLS certificates in use.
    pub(super) keys: Keys,
    /// The configuration with which the node started.
    pub(super) config: Config,
}

impl Server {
    /// The client listeners with which the node started.
    pub(super) fn listeners(&self) -> Listeners {
        Listeners::new(&self.config)
    }
}
