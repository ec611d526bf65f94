//! Describes the cluster that `quorate deploy` is about to start, from the configuration that it will have.

use crate::commands::admin::render::fields;
use quorate_common::config::{Config, Listeners, replica_count};
use quorate_common::error::Failure;
use std::path::Path;

/// The settings in the plan. `config` is that of the first node, and `archive` describes the archive's filter.
///
/// # Errors
/// If the cluster cannot load the backup that `restored` describes.
pub(super) fn settings(
    config: &Config,
    certs: &Path,
    archive: &str,
    restored: Option<String>,
) -> Result<String, Failure> {
    let cluster = config.cluster.as_ref();
    let is_federated = cluster.is_some_and(|cluster| cluster.federation().is_some());
    if is_federated && restored.is_some() {
        return Err(Failure::usage(
            "a backup cannot be restored into a federated architecture; omit --restore",
        ));
    }
    let nodes = match cluster {
        None => "a single node tolerates no failure".to_owned(),
        Some(_) if is_federated => replica_count::UNREPLICATED.to_owned(),
        Some(cluster) => replica_count::fault_tolerance(cluster.members.len().min(cluster.replicas.into())),
    };
    let is_secured = Listeners::new(config).iter().all(|listener| {
        listener.protocol.is_encrypted() && !listener.login.admits_anonymous(config.password_file.is_some())
    });
    let security = if is_secured { "TLS and logins" } else { "some listeners lack TLS or logins" };
    let ca = if certs.join("ca.crt").exists() { "the CA" } else { "a new CA" };
    let copies = if cluster.is_some() { "three copies" } else { "one copy" };
    let archive = match is_federated {
        true => "none, because this architecture has no archive".to_owned(),
        false => format!("{archive}; {copies} in /var/lib/quorate, until the disk is nearly full"),
    };
    let settings = [
        ("nodes", nodes),
        ("security", format!("{security}, with {ca} in {}", certs.display())),
        ("archive", archive),
        ("backups", "daily on each host, in /var/lib/quorate-backups".to_owned()),
    ];
    Ok(fields(settings.into_iter().chain(restored.map(|backup| ("restore", backup)))))
}

#[cfg(test)]
mod tests {
    use super::{Path, settings};
    use crate::commands::prepare::default_configurations;
    use quorate_common::config::ConfigSource;

    fn plan(hosts: u8, (old, new): (&str, &str)) -> String {
        let addresses = Vec::from_iter((1..=hosts).flat_map(|host| format!("192.0.2.{host}").parse()));
        let text = default_configurations(&addresses)[0].replace(old, new);
        let config = ConfigSource::from_text(Path::new("q.toml"), text).checked().expect("a configuration");
        settings(&config, Path::new("lab/certs"), "all topics", None).expect("a plan")
    }

    #[test]
    fn the_plan_follows_the_configuration() {
        let unchanged = ("", "");
        for (hosts, edit, claim) in [
            (1, unchanged, "a single node tolerates no failure"),
            (1, unchanged, "one copy"),
            (3, unchanged, "tolerates 1 node failure"),
            (3, unchanged, "TLS and logins, with a new CA"),
            (5, unchanged, "tolerates 2 node failures"),
            (3, ("[cluster]", "[cluster]\nreplicas = 1"), "tolerates 0 node failures"),
            (3, ("[cluster]", "[cluster]\narchitecture = 'routes'"), "has no archive"),
            (3, ("listen = []", "listen = ['192.0.2.1:1883']"), "lack TLS"),
        ] {
            let plan = plan(hosts, edit);
            assert!(plan.contains(claim), "{claim}:\n{plan}");
        }
    }
}
