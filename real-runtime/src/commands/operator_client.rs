//! Creates the client of the cluster port from a member's configuration.

use quorate_admin::admin_client::OperatorClient;
use quorate_common::config::{ClusterOptions, Config, ConfigSource};
use quorate_common::error::Failure;
use quorate_node::transport::tls::TlsKeys;
use quorate_node::transport::{SecureNet, TokioNet};
use std::path::Path;
use std::time::SystemTime;

/// Creates an admin client from the configuration file at `path`.
///
/// # Errors
/// If it is not a member's configuration, or its secret cannot be read.
pub(crate) fn client_from_file(path: &Path) -> Result<OperatorClient<SecureNet<TokioNet>>, Failure> {
    let config = ConfigSource::read(path)?.for_admin_command().checked()?;
    let mut client = client_from_config(&config, path)?;
    if config.recovery.rejoin {
        client.accept_successors();
    }
    Ok(client)
}

/// Creates an admin client from `config`. `path` is only used in error messages.
///
/// # Errors
/// As [`client_from_file`].
pub(crate) fn client_from_config(
    config: &Config,
    path: &Path,
) -> Result<OperatorClient<SecureNet<TokioNet>>, Failure> {
    let Some(cluster) = &config.cluster else {
        return Err(Failure::usage(format!(
            "{} configures a standalone node; pass the configuration of a cluster member, which has a \
             [cluster] section",
            path.display()
        )));
    };
    check_dynamic_membership(cluster)?;
    let keys = TlsKeys::load(config)?;
    Ok(OperatorClient::new(SecureNet::new(TokioNet, keys), cluster, cluster.secret()?))
}

/// Refuses a federated architecture, whose members cannot change at run time.
pub(super) fn check_dynamic_membership(cluster: &ClusterOptions) -> Result<(), Failure> {
    if cluster.federation().is_some() {
        return Err(Failure::usage(format!(
            "the {} architecture has a static membership; edit `cluster.members` in the configuration of \
             each member, and restart the members",
            cluster.architecture.name()
        )));
    }
    Ok(())
}

/// Adds the cause to the `failure` of a client from [`client_from_file`], if its certificate or CA has
/// expired.
pub(crate) fn explain_expiry(path: &Path, failure: &Failure) -> Option<Failure> {
    // If a file is unusable, `failure` says so already.
    let config = ConfigSource::read(path).ok()?.for_admin_command().checked().ok()?;
    let expiries = TlsKeys::load(&config).ok()?.expiries();
    Some(Failure::run(format!(
        "{} has expired, so the members accept no new connection; renew it with `quorate renew` or \
         `quorate certs` (docs/guide/security.md), or correct this host's clock ({failure})",
        expiries.blocking_members(SystemTime::now())?.file.display()
    )))
}
