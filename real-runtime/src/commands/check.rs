//! `quorate check`: reports whether a node could start with a configuration, without starting it.
//!
//! This module has no checks of its own. It runs the normal startup sequence up to the first write
//! and prints the result.

use crate::commands::output::print;
use broker_core::membership::ClusterMetadata;
use clap::Args;
use quorate_common::config::replica_count;
use quorate_common::config::{
    AuthMethod, ClusterOptions, Config, ConfigSource, ListenerConfig, ListenerSource, Listeners,
    shadowed_rules,
};
use quorate_common::error::Failure;
use quorate_node::storage::data_dir_identity::adopt_rejoined_id;
use quorate_server::serve::{DryRunReport, dry_run};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

/// Check whether a node could start with a configuration, without starting it
#[derive(Args)]
pub(crate) struct CheckOptions {
    /// The configuration file; referenced files are also checked
    #[arg(value_name = "FILE", required_unless_present = "config")]
    file: Option<PathBuf>,
    /// The same as FILE, as `quorate serve` spells it
    #[arg(long, value_name = "FILE", conflicts_with = "file")]
    config: Option<PathBuf>,
}

/// Runs the subcommand with its parsed arguments.
pub(super) fn execute(options: &CheckOptions) -> Result<(), Failure> {
    run(options.file.as_ref().or(options.config.as_ref()).expect("one of the two is required"))
}

/// Checks the configuration at `path`, and prints what a node would do with it. Changes nothing on
/// disk, and works while the node runs.
///
/// # Errors
/// With the same error that a real start would report. Also if the node would start with a
/// certificate that its peers reject.
fn run(path: &Path) -> Result<(), Failure> {
    let mut config = ConfigSource::read(path)?.checked()?;
    adopt_rejoined_id(&mut config);
    let report = dry_run(&config)?;
    print(&summary(&config, &Listeners::new(&config), &report))
}

fn summary(config: &Config, listeners: &Listeners, report: &DryRunReport) -> String {
    let mut out = String::new();
    let mut line = |label: &str, value: String| {
        writeln!(out, "{label:<10}{value}").expect("writing to a String cannot fail");
    };
    for listener in listeners.iter() {
        line(listener.protocol.scheme(), describe(listener));
    }
    line(
        "users",
        match report.users {
            Some(count) => count.to_string(),
            None if listeners.iter().any(|listener| listener.login.requires_certificate) => {
                "clients with a certificate, on the TLS listeners".to_owned()
            }
            None => "anyone, without a password".to_owned(),
        },
    );
    line(
        "rules",
        match config.acl.len() {
            0 => "none: every user may read and write everything".to_owned(),
            count => count.to_string(),
        },
    );
    line("data", config.data.display().to_string());
    if report.is_running {
        line(
            "running",
            "a running node holds the data directory, so its log and its ports were not checked".to_owned(),
        );
    }
    if let Some(cluster) = &config.cluster {
        let encrypted = if cluster.ca.is_some() { "encrypted" } else { "not encrypted" };
        let metadata = report.metadata.as_ref();
        let members = metadata.map_or(cluster.members.len(), |metadata| metadata.members().len());
        line(
            "cluster",
            format!("node {} of {:?}, {members} members, {encrypted}", cluster.node, cluster.name),
        );
        line("failures", fault_tolerance(cluster, metadata));
    }
    for warning in report.warnings.iter().cloned().chain(shadowed_rules(&config.acl)) {
        line("warning", warning);
    }
    out + "A node can start with this configuration.\n"
}

/// The addresses of a listener, followed by its policy if it has its own.
fn describe(listener: &ListenerConfig) -> String {
    let addresses = listener.addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    if listener.source == ListenerSource::Shorthand {
        return addresses;
    }
    let login = listener.login;
    let mut policy = String::from(match login.authentication {
        AuthMethod::None => "anonymous",
        AuthMethod::Password => "password",
        AuthMethod::Certificate => "certificate",
        AuthMethod::CertificateOrPassword => "certificate or password",
        AuthMethod::CertificateAndPassword => "certificate and password",
    });
    if login.allows_anonymous && login.authentication != AuthMethod::None {
        policy += " or anonymous";
    }
    if login.requires_certificate && !login.authentication.uses_common_name() {
        policy += "; certificate required";
    }
    if login.uses_certificates() && !listener.protocol.is_encrypted() {
        policy += "; the proxy verifies certificates";
    }
    if listener.connections_max > 0 {
        policy += &format!("; connection limit {}", listener.connections_max);
    }
    format!("{addresses} ({policy})")
}

/// Describes how many nodes may fail while every shard keeps a quorum.
fn fault_tolerance(cluster: &ClusterOptions, metadata: Option<&ClusterMetadata>) -> String {
    if cluster.federation().is_some() {
        return replica_count::UNREPLICATED.to_owned();
    }
    let assigned =
        metadata.and_then(|known| known.assignments().values().map(|group| group.replicas.len()).min());
    let (replicas, source) = match assigned {
        Some(replicas) => (replicas, ""),
        // A joining node's configuration may list only some members, so the cluster size is
        // unknown.
        None if cluster.joins => (cluster.replicas.into(), ", according to the configuration"),
        None => (cluster.members.len().min(cluster.replicas.into()), ", according to the configuration"),
    };
    format!("{}{source}", replica_count::fault_tolerance(replicas))
}

#[cfg(test)]
mod tests {
    use super::{
        ClusterMetadata, ClusterOptions, Config, DryRunReport, Listeners, fault_tolerance, run, summary,
    };
    use broker_core::ids::NodeId;
    use broker_core::membership::Member;
    use std::fs;

    #[test]
    fn summary_describes_the_configuration() {
        let config = Config::default();
        let text = summary(&config, &Listeners::new(&config), &DryRunReport::default());
        assert!(text.starts_with("mqtt      127.0.0.1:1883, [::1]:1883\nusers     anyone"), "{text}");
    }

    #[test]
    fn missing_referenced_file_is_reported() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let path = folder.path().join("q.toml");
        fs::write(&path, "password_file = \"/nowhere/passwords\"\n").expect("writable");
        assert!(
            run(&path).expect_err("the password file is missing").to_string().contains("/nowhere/passwords")
        );
        fs::write(&path, "listen = [\"127.0.0.1:0\"]\ndata = \"/dev/null\"\n").expect("writable");
        assert!(
            run(&path).expect_err("/dev/null is not a directory").to_string().contains("is not a directory")
        );
    }

    #[test]
    fn the_directory_decides_how_many_failures_are_tolerated() {
        let text = "name = 'lab'\nnode = 9\nlisten = '127.0.0.1:1'\njoins = true";
        let cluster: ClusterOptions = toml::from_str(text).expect("well-formed");
        let expected =
            "the cluster tolerates 1 node failure (3 replicas of each shard), according to the configuration";
        assert_eq!(fault_tolerance(&cluster, None), expected);
        for (members, replicas, expected) in [
            (5, 5, "the cluster tolerates 2 node failures (5 replicas of each shard)"),
            (5, 3, "the cluster tolerates 1 node failure (3 replicas of each shard)"),
            (4, 5, "the cluster tolerates 1 node failure (4 replicas of each shard)"),
            (1, 3, "the cluster tolerates 0 node failures (1 replica of each shard)"),
        ] {
            let members = (1..=members).map(NodeId).map(|node| (node, Member::plain(node, "a:1")));
            let metadata = ClusterMetadata::bootstrap(4, replicas, members.collect());
            assert_eq!(fault_tolerance(&cluster, Some(&metadata)), expected);
        }
    }
}
