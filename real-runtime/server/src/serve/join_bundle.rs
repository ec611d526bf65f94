//! The secrets and settings that this member hands to an invited node.

use crate::inheritance::error::BundleError;
use crate::inheritance::revocations;
use crate::inheritance::settings::InheritedSettings;
use quorate_common::config::{Config, ConfigSource, Listeners, TlsFiles};
use quorate_common::text_file;
use quorate_node::node::JoinBundleSource;
use quorate_node::peer::admin_protocol::JoinBundle;
use std::collections::BTreeSet;
use std::path::Path;

const FILE_BYTES_MAX: u64 = 16 << 20;

/// Returns a function that loads the secrets and settings to send to a joining node. It uses this
/// node's startup configuration, but each call rereads everything that SIGHUP reloads. `None`
/// without cluster TLS, since an eavesdropper could then read the secret.
pub(super) fn source(config: &Config, config_path: Option<&Path>) -> Option<JoinBundleSource> {
    let cluster = config.cluster.as_ref().filter(|cluster| cluster.ca.is_some())?;
    let (tls, cluster_ca) = (TlsFiles::from(config.tls.as_ref()?), cluster.ca.clone());
    let secret_file = cluster.secret_file.clone()?;
    let (started_with, config_path) = (config.clone(), config_path.map(Path::to_owned));
    let listeners = Listeners::new(config);
    let load = move |has_replicated_rules: bool| -> Result<JoinBundle, BundleError> {
        let read = |path: &Path| {
            text_file::read(path, FILE_BYTES_MAX).map_err(|error| BundleError::read(path, error))
        };
        let mut config = started_with.clone();
        if let Some(path) = &config_path {
            let current =
                ConfigSource::read(path).and_then(|source| source.parse()).map_err(BundleError::Config)?;
            (config.acl, config.alerts.webhook) = (current.acl, current.alerts.webhook);
            (config.bridge, config.webhooks, config.email) =
                (current.bridge, current.webhooks, current.email);
            // Refuse if all access rules have disappeared since startup, as a reload on SIGHUP
            // does. An empty rule list would allow everything on the new node.
            if config.acl.is_empty() && !started_with.acl.is_empty() && !has_replicated_rules {
                return Err(BundleError::RulesRemoved(path.clone()));
            }
        }
        let with_revocations = |path: &Path| {
            let of_clients = listeners.with_tls().map(|(_, tls)| (&tls.client_ca, tls));
            let users = of_clients.chain([(&cluster_ca, &tls)]).filter(|(ca, _)| ca.as_deref() == Some(path));
            let crls: BTreeSet<String> =
                users.map(|(_, tls)| revocations::external_crls(path, tls)).collect::<Result<_, _>>()?;
            Ok(read(path)? + &String::from_iter(crls))
        };
        let token_file = config.monitoring.as_ref().and_then(|monitoring| monitoring.token_file.as_deref());
        Ok(JoinBundle {
            secret: read(&secret_file)?,
            passwords: config.password_file.as_deref().map(read).transpose()?,
            rules: InheritedSettings::encode(
                &config,
                config.admin.token_file.as_deref().map(read).transpose()?,
                with_revocations,
            )?,
            monitoring_token: token_file.map(read).transpose()?,
        })
    };
    Some(Box::new(move |has_replicated_rules| Ok(load(has_replicated_rules)?)))
}
