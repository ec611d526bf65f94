//! The option `recovery.rejoin`: the step before startup that gives an empty data directory its node ID.

use super::{listen, writable};
use quorate_admin::rejoin::obtain_node_id;
use quorate_common::config::Config;
use quorate_common::error::Failure;
use quorate_node::storage::data_dir_identity;
use quorate_node::storage::file_disk::FileDisk;
use quorate_node::transport::tls::TlsKeys;
use quorate_node::transport::{SecureNet, TokioNet};

/// If the data directory is empty, waits until the node can start safely. If that takes a new node ID,
/// records it in the directory.
///
/// # Errors
/// If the directory, the cluster port or the credentials for it cannot be used.
pub(super) async fn run(config: &Config) -> Result<(), Failure> {
    let Some(cluster) = &config.cluster else { return Ok(()) };
    let mut disk = FileDisk::open_lazily(&config.data).map_err(|error| Failure::run(error.to_string()))?;
    if !data_dir_identity::verify(&mut disk, Some(cluster))?.is_new() {
        return Ok(());
    }
    writable::check(config)?;
    let (net, secret) = (SecureNet::new(TokioNet, TlsKeys::load(config)?), cluster.secret()?);
    let listener = listen::bind_cluster_port(&net, config).await?.expect("a member has a cluster port");
    let node = obtain_node_id(net, listener, cluster, secret).await;
    if node.0 == cluster.node {
        return Ok(());
    }
    // Record the ID at once. Otherwise each start that fails later would replace the member again.
    let mut successor = cluster.clone();
    successor.rejoin_as(node);
    data_dir_identity::check(&mut disk, Some(&successor))
}
