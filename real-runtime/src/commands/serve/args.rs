//! The command line of `quorate serve`.

use crate::commands::args::flag;
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use quorate_common::address::Address;
use std::net::SocketAddr;
use std::path::PathBuf;

/// Arguments of `quorate serve`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServeArgs {
    /// The configuration file.
    pub config: Option<PathBuf>,
    /// The `--listen` values that are IP addresses. If this or `listen_names` is non-empty, the two
    /// replace the configured listen addresses.
    pub listen: Vec<SocketAddr>,
    /// The `--listen` values that have host names.
    pub listen_names: Vec<Address>,
    /// Overrides the configured data directory.
    pub data: Option<PathBuf>,
    /// Whether to shut down at EOF on standard input.
    pub until_stdin_ends: bool,
}

impl ServeArgs {
    /// Reads the arguments from the matches of [`command`].
    pub(crate) fn from_matches(matches: &ArgMatches) -> Self {
        let listen = || matches.get_many::<Address>("listen").into_iter().flatten();
        ServeArgs {
            config: matches.get_one::<PathBuf>("config").cloned(),
            listen: listen().filter_map(Address::socket_addr).collect(),
            listen_names: listen().filter(|address| address.socket_addr().is_none()).cloned().collect(),
            data: matches.get_one::<PathBuf>("data").cloned(),
            until_stdin_ends: matches.get_flag("until-stdin-ends"),
        }
    }
}

/// Defines the subcommand.
pub(crate) fn command() -> Command {
    Command::new("serve").about("Serve MQTT, standalone or as a cluster member").args([
        Arg::new("config")
            .long("config")
            .value_name("FILE")
            .value_parser(value_parser!(PathBuf))
            .help("The configuration file"),
        Arg::new("listen")
            .long("listen")
            .value_name("ADDR:PORT")
            .action(ArgAction::Append)
            .value_parser(value_parser!(Address))
            .help("Listen on this address instead of the configured ones; can be repeated"),
        Arg::new("data")
            .long("data")
            .value_name("DIR")
            .value_parser(value_parser!(PathBuf))
            .help("Use this data directory instead of the configured one"),
        flag(
            "until-stdin-ends",
            "Stop at EOF on standard input, so that this process does not outlive its parent",
        ),
    ])
}
