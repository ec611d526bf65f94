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

use crate::commands::args::one_of;
use clap::error::ErrorKind;
use clap::{ArgAction, Args, value_parser};
use conf::MosquittoVersion;
use persistence::{DATABASE_MIB_DEFAULT, PersistenceFileChoice};
use plan::ImportPlan;
use quorate_common::address::Host;
use quorate_common::error::Failure;
use quorate_common::mosquitto_conf;
use std::path::{Path, PathBuf};

const AFTER_HELP: &str = "Examples:\n  quorate import-mosquitto /etc/mosquitto/mosquitto.conf\n  \
    quorate import-mosquitto mosquitto.conf --nodes 192.168.1.5 192.168.1.6 192.168.1.7";

/// Convert a mosquitto configuration, with its users, rules, bridges and stored messages
#[derive(Args, Default)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct ImportMosquittoOptions {
    /// The mosquitto.conf
    file: PathBuf,
    /// A new or empty directory
    #[arg(long, value_name = "DIR", default_value = "imported")]
    output: PathBuf,
    /// Create a cluster on these hosts instead of one node
    #[arg(long, value_name = "ADDRESS", action = ArgAction::Set, num_args = 1.., value_delimiter = ',')]
    nodes: Vec<Host>,
    /// Read the paths below FROM from TO, as for a container's volume
    #[arg(long, value_name = "FROM=TO", value_parser = parse_map)]
    map: Vec<(PathBuf, PathBuf)>,
    /// The mosquitto.db, instead of the configured one
    #[arg(long, value_name = "FILE")]
    database: Option<PathBuf>,
    /// Import no sessions and messages
    #[arg(long, conflicts_with = "database")]
    no_database: bool,
    #[arg(
        long,
        value_name = "MIB",
        value_parser = value_parser!(u32).range(1..),
        help = format!("The largest database to load into memory [default: {DATABASE_MIB_DEFAULT}]")
    )]
    database_mib_max: Option<u32>,
    /// The version that ran these files, if they do not show it; 2.0 includes older ones
    #[arg(
        long,
        value_name = "VERSION",
        value_parser = one_of([("2.0", MosquittoVersion::V2_0), ("2.1", MosquittoVersion::V2_1)])
    )]
    mosquitto_version: Option<MosquittoVersion>,
    /// Report restrictions that Quorate cannot enforce, instead of failing
    #[arg(long)]
    accept_wider_access: bool,
}

impl ImportMosquittoOptions {
    fn database_choice(&self) -> PersistenceFileChoice {
        match &self.database {
            Some(path) => PersistenceFileChoice::File(path.clone()),
            None if self.no_database => PersistenceFileChoice::None,
            None => PersistenceFileChoice::Configured,
        }
    }
}

/// Runs the subcommand with its parsed arguments.
pub(super) fn execute(options: &ImportMosquittoOptions) -> Result<(), Failure> {
    output::write(&ImportPlan::new(options)?, &options.nodes, &options.output)
}

/// Converts the file `conf` to the configuration of a single node, without writing anything. The
/// paths in the file are taken to be below `root`.
///
/// # Errors
/// If the import would fail.
pub fn convert(conf: &Path, root: &Path) -> Result<String, Failure> {
    let map = ["/", ""].map(|prefix| (prefix.into(), root.to_owned())).into();
    let options = ImportMosquittoOptions { file: conf.to_owned(), map, ..Default::default() };
    ImportPlan::new(&options).map(|plan| plan.configurations.concat())
}

/// Replaces the usage `error` if the process arguments name a `mosquitto.conf`, as in `quorate -c FILE`.
pub(super) fn advice_for(error: &clap::Error) -> Option<Failure> {
    let arguments = || std::env::args_os().skip(1);
    if !matches!(error.kind(), ErrorKind::UnknownArgument | ErrorKind::InvalidSubcommand)
        || arguments().next()? == "import-mosquitto"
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
