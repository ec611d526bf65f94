//! The command line of `quorate dev`.

use crate::commands::args::{ArchitectureArg, ReplicasArg};
use clap::{Args, value_parser};
use quorate_common::config::ArchitectureOption;
use std::path::PathBuf;

/// Maximum number of nodes for `quorate dev`.
const DEV_NODES_MAX: i64 = 16;
/// Maximum port of the first node. Leaves enough higher ports for the other nodes and for the peer
/// listeners.
const DEV_PORT_MAX: i64 = 65_000;

/// The cluster that [`DevOptions`] describe, with the defaults applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DevClusterSettings {
    /// Number of nodes.
    pub nodes: u16,
    /// MQTT port of the first node. The other nodes use consecutive ports.
    pub port: u16,
    /// Parent directory for the files of all nodes.
    pub data: PathBuf,
    /// Whether to restart a node that exits.
    pub restart: bool,
    /// The cluster architecture.
    pub architecture: ArchitectureOption,
}

impl Default for DevClusterSettings {
    fn default() -> Self {
        DevClusterSettings {
            nodes: 3,
            port: 1883,
            data: PathBuf::from("./quorate-dev"),
            restart: true,
            architecture: ArchitectureOption::default(),
        }
    }
}

impl DevClusterSettings {
    pub(crate) fn from_options(options: &DevOptions) -> Self {
        let default = DevClusterSettings::default();
        let architecture = options.architecture.or_default();
        let nodes = if architecture == ArchitectureOption::Centralized { 1 } else { default.nodes };
        DevClusterSettings {
            architecture,
            nodes: options.nodes.unwrap_or(nodes),
            port: options.port.unwrap_or(default.port),
            data: options.data.clone().unwrap_or(default.data),
            restart: !options.no_restart,
        }
    }
}

/// Run a local development cluster. Each node is a separate process that can be killed
#[derive(Args)]
pub(crate) struct DevOptions {
    #[command(flatten)]
    architecture: ArchitectureArg,
    /// Number of nodes; new nodes join the cluster in the data directory [default: 3]
    #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(1..=DEV_NODES_MAX))]
    nodes: Option<u16>,
    /// MQTT port of the first node; the others are consecutive. Peer ports are 100 higher [default: 1883]
    #[arg(long, value_name = "FIRST", value_parser = value_parser!(u16).range(1..=DEV_PORT_MAX))]
    port: Option<u16>,
    /// The data directory for all nodes; kept between runs [default: ./quorate-dev]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Do not restart nodes that exit
    #[arg(long)]
    no_restart: bool,
    /// Show all log lines of the nodes. Otherwise a terminal shows only warnings and errors
    #[arg(long)]
    pub(crate) verbose: bool,
    #[command(flatten)]
    pub(crate) replicas: ReplicasArg,
}
