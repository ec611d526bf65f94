//! The state that all HTTP handlers share.

use super::access_control::SharedGuard;
use super::cluster::Cluster;
use crate::config::{Config, ExtraOptions, Listeners};
use crate::node::SharedNode;
use crate::transport::tls::Keys;
use crate::transport::{Net, SecureNet, TokioNet};

/// The network of `quorate serve`. Naming it keeps the route table and its handlers non-generic.
pub(crate) type ApiNet = SecureNet<TokioNet>;
/// The node of `quorate serve`.
pub(crate) type ApiNode = SharedNode<<ApiNet as Net>::Stream>;

/// The state shared by all HTTP connections of a node.
pub(super) struct Server {
    pub(super) cluster: Cluster<ApiNet>,
    pub(super) guard: SharedGuard,
    /// The TLS certificates in use.
    pub(super) keys: Keys,
    /// The configuration with which the node started.
    pub(super) config: Config,
    pub(super) extra: ExtraOptions,
}

impl Server {
    /// The client listeners with which the node started.
    pub(super) fn listeners(&self) -> Listeners {
        Listeners::new(&self.config, &self.extra.listener)
    }
}
