//! The command line of `quorate dev`.

use crate::commands::args::{architecture, architecture_option, flag, replicas_option};
use clap::{Arg, ArgMatches, Command, value_parser};
use quorate_common::config::ArchitectureOption;
use std::path::PathBuf;

/// Maximum number of nodes for `quorate dev`.
const DEV_NODES_MAX: i64 = 16;
/// Maximum port of the first node. Leaves enough higher ports for the other nodes and for the peer
/// listeners.
const DEV_PORT_MAX: i64 = 65_000;

/// Arguments of `quorate dev`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DevArgs {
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

impl Default for DevArgs {
    fn default() -> Self {
        DevArgs {
            nodes: 3,
            port: 1883,
            data: PathBuf::from("./quorate-dev"),
            restart: true,
            architecture: ArchitectureOption::default(),
        }
    }
}

impl DevArgs {
    /// Reads the arguments from the matches of [`command`].
    pub(crate) fn from_matches(matches: &ArgMatches) -> Self {
        let default = DevArgs::default();
        let architecture = architecture(matches);
        let nodes = if architecture == ArchitectureOption::Centralized { 1 } else { default.nodes };
        DevArgs {
            architecture,
            nodes: matches.get_one::<u16>("nodes").copied().unwrap_or(nodes),
            port: matches.get_one::<u16>("port").copied().unwrap_or(default.port),
            data: matches.get_one::<PathBuf>("data").cloned().unwrap_or(default.data),
            restart: !matches.get_flag("no-restart"),
        }
    }
}

/// Defines the subcommand.
pub(crate) fn command() -> Command {
    Command::new("dev")
                .about("Run a local development cluster. Each node is a separate process that can be killed")
                .args([
        architecture_option(),
        Arg::new("nodes")
            .long("nodes")
            .value_name("N")
            .value_parser(value_parser!(u16).range(1..=DEV_NODES_MAX))
            .help("Number of nodes; new nodes join the cluster in the data directory [default: 3]"),
        Arg::new("port")
            .long("port")
            .value_name("FIRST")
            .value_parser(value_parser!(u16).range(1..=DEV_PORT_MAX))
            .help("MQTT port of the first node; the others are consecutive. Peer ports are 100 higher [default: 1883]"),
        Arg::new("data")
            .long("data")
            .value_name("DIR")
            .value_parser(value_parser!(PathBuf))
            .help("The data directory for all nodes; kept between runs [default: ./quorate-dev]"),
        flag("no-restart", "Do not restart nodes that exit"),
        replicas_option(),
    ])
}
