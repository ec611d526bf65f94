//! Starts the monitoring server.

use super::access_control::Guard;
use super::cluster::Cluster;
use super::routes::serve;
use super::server::Server;
use crate::config::{Config, MonitoringOptions};
use crate::node::SharedNode;
use crate::peer::Secret;
use crate::transport::tls::Keys;
use crate::transport::{Listener, Net, Stream};
use std::rc::Rc;
use tokio::task::spawn_local;

/// The access control of the monitoring server.
pub(crate) struct Access(Guard);

impl Access {
    /// Reads the token, if one is configured. Returns `None` if there is no `[monitoring]` section.
    ///
    /// # Errors
    /// If the token file is unreadable or the token is invalid.
    pub(crate) fn read(config: &Config) -> Result<Option<Self>, String> {
        let Some(MonitoringOptions { token_file, .. }) = &config.monitoring else { return Ok(None) };
        Guard::new(token_file.as_deref()).map(|guard| Some(Access(guard)))
    }
}

/// Spawns a server task for each listener. The tasks run until the runtime shuts down.
pub(crate) fn start<N, L>(
    node: &SharedNode<N::Stream>,
    net: &N,
    config: &Config,
    secret: Secret,
    keys: &Keys,
    Access(guard): Access,
    listeners: Vec<L>,
) where
    N: Net + Clone + 'static,
    L: Listener + 'static,
    L::Stream: Stream,
{
    node.borrow_mut().set_data_dir(config.data.clone());
    let cluster = Cluster::new(node.clone(), net, config.cluster.as_ref(), secret);
    let certificate = config.tls.as_ref().map(|tls| tls.certificate.clone());
    let server = Rc::new(Server { cluster, guard, keys: keys.clone(), certificate });
    for listener in listeners {
        spawn_local(serve(listener, server.clone()));
    }
}
