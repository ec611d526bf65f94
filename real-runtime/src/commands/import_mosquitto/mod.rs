//! `quorate import-mosquitto`: converts a mosquitto installation to the files of a node or cluster.
//!
//! Every line of the configuration is converted, listed in the report, or fails the import. A line
//! fails the import if leaving it out could give a client more access than it had; some such
//! lines are accepted with `--accept-wider-access`.
//!
//! `conf` groups the lines, `plan` converts them with one module for each subject, and `output`
//! writes the result.

mod access;
mod bridge_topics;
mod bridges;
mod conf;
mod directive;
mod dynamic_security;
mod files;
mod filters;
mod limits;
mod listeners;
mod locator;
mod output;
mod persistence;
mod plan;
mod plugins;
mod sessions;
mod tls;
mod unsupported;

use crate::commands::args::{flag, value};
use clap::error::ErrorKind;
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use conf::Version;
use persistence::{DATABASE_MIB_DEFAULT, DatabaseChoice};
use plan::{Plan, Request};
use quorate_common::address::Host;
use quorate_common::error::Failure;
use quorate_common::mosquitto_conf;
use std::path::{Path, PathBuf};

/// Defines the subcommand.
pub(super) fn command() -> Command {
    let path = |id, name| Arg::new(id).value_name(name).value_parser(value_parser!(PathBuf));
    let nodes = Arg::new("nodes").long("nodes").value_name("ADDRESS").num_args(1..).value_delimiter(',');
    let map = Arg::new("map").long("map").value_name("FROM=TO").action(ArgAction::Append);
    Command::new("import-mosquitto")
        .about("Convert a mosquitto configuration, with its users, rules, bridges and stored messages")
        .args([
            path("file", "FILE").required(true).help("The mosquitto.conf"),
            path("output", "DIR").long("output").default_value("imported").help("A new or empty directory"),
            nodes
                .value_parser(value_parser!(Host))
                .help("Create a cluster on these hosts instead of one node"),
            map.value_parser(parse_map)
                .help("Read the paths below FROM from TO, as for a container's volume"),
            path("database", "FILE").long("database").help("The mosquitto.db, instead of the configured one"),
            flag("no-database", "Import no sessions and messages").conflicts_with("database"),
            Arg::new("database-mib-max")
                .long("database-mib-max")
                .value_name("MIB")
                .value_parser(value_parser!(u32).range(1..))
                .help(format!("The largest database to load into memory [default: {DATABASE_MIB_DEFAULT}]")),
            Arg::new("mosquitto-version")
                .long("mosquitto-version")
                .value_name("VERSION")
                .value_parser(["2.0", "2.1"])
                .help("The version that ran these files, if they do not show it; 2.0 includes older ones"),
            flag(
                "accept-wider-access",
                "Report restrictions that Quorate cannot enforce, instead of failing",
            ),
        ])
        .after_help(
            "Examples:\n  quorate import-mosquitto /etc/mosquitto/mosquitto.conf\n  \
             quorate import-mosquitto mosquitto.conf --nodes 192.168.1.5 192.168.1.6 192.168.1.7",
        )
}

/// Runs the subcommand with its parsed arguments.
pub(super) fn execute(matches: &ArgMatches) -> Result<(), Failure> {
    let request = Request {
        conf: value(matches, "file"),
        maps: matches.get_many("map").into_iter().flatten().cloned().collect(),
        database: match matches.get_one::<PathBuf>("database") {
            Some(path) => DatabaseChoice::File(path.clone()),
            None if matches.get_flag("no-database") => DatabaseChoice::None,
            None => DatabaseChoice::Configured,
        },
        database_mib_max: matches.get_one("database-mib-max").copied().unwrap_or(DATABASE_MIB_DEFAULT),
        version: matches.get_one::<String>("mosquitto-version").map(|version| match &**version {
            "2.0" => Version::V2_0,
            _ => Version::V2_1,
        }),
        accepts_wider_access: matches.get_flag("accept-wider-access"),
        nodes: matches.get_many("nodes").into_iter().flatten().cloned().collect(),
    };
    output::write(&Plan::new(&request)?, &request.nodes, &value::<PathBuf>(matches, "output"))
}

/// Converts the file `conf` to the configuration of a single node, without writing anything. The
/// paths in the file are taken to be below `root`.
///
/// # Errors
/// If the import would fail.
pub fn convert(conf: &Path, root: &Path) -> Result<String, Failure> {
    let maps = ["/", ""].map(|prefix| (prefix.into(), root.to_owned())).into();
    let request = Request {
        conf: conf.to_owned(),
        maps,
        database: DatabaseChoice::Configured,
        database_mib_max: DATABASE_MIB_DEFAULT,
        version: None,
        accepts_wider_access: false,
        nodes: Vec::new(),
    };
    Plan::new(&request).map(|plan| plan.configurations.concat())
}

/// Replaces the usage `error` if the process arguments name a `mosquitto.conf`, as in `quorate -c FILE`.
pub(super) fn advice_for(error: &clap::Error) -> Option<Failure> {
    let arguments = || std::env::args_os().skip(1);
    if !matches!(error.kind(), ErrorKind::UnknownArgument | ErrorKind::InvalidSubcommand)
        || arguments().next()? == command().get_name()
    {
        return None;
    }
    // Consider only regular files, because opening a named pipe could block.
    let mut files = arguments().map(PathBuf::from).filter(|path| path.is_file());
    let conf =
        files.find(|path| locator::read(path).is_ok_and(|text| mosquitto_conf::is_recognized(&text)))?;
    Some(Failure::usage(format!("{}: {}", conf.display(), mosquitto_conf::ADVICE)))
}

fn parse_map(text: &str) -> Result<(PathBuf, PathBuf), &'static str> {
    let (from, to) = text.split_once('=').ok_or("write two paths, as in /mosquitto/config=./config")?;
    Ok((from.replace('\\', "/").into(), to.into()))
}
