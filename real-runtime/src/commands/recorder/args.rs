//! The command line of `quorate recorder`.

use crate::commands::node_selector::ConnectionOptions;
use broker_core::TopicFilter;
use clap::Args;
use quorate_common::duration;
use quorate_common::error::Failure;
use quorate_common::filter_sets::covers;
use quorate_recorder::BrokerUrl;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

const AFTER_HELP: &str = "Examples:\n  \
    quorate recorder 'lab/#' readings.db --connection lab/connection.toml    set up, and record\n  \
    quorate recorder readings.db                                             continue\n  \
    quorate recorder 'lab/#' readings.db --broker mqtt://localhost:1883      use any broker\n  \
    quorate recorder readings.db --copy-to backup.db                         copy, even while it records\n\n\
    The setup adds a user and a read rule, and upgrades QoS 0. It saves the login in DATABASE.login,\n\
    so later starts need no admin token.";
/// A new database with such a name was probably meant to be an export.
const EXPORT_EXTENSIONS: [&str; 7] = ["csv", "tsv", "json", "jsonl", "ndjson", "txt", "xlsx"];
const RECORDING_OPTIONS: [&str; 5] = ["keep", "setup_only", "brokers", "user", "client_id"];
const HEADING: &str = "MQTT login";

/// Store messages in an SQLite database
#[derive(Args)]
#[command(after_help = AFTER_HELP, override_usage = "quorate recorder [OPTIONS] [FILTER]... <DATABASE>")]
pub(crate) struct RecorderArgs {
    /// The topic filters, and then the database file. Without a filter, the last accepted ones apply
    #[arg(value_name = "FILTER|DATABASE", required = true)]
    operands: Vec<String>,
    /// Delete readings that are older than this, such as 12h, 90d or 2y [default: keep all]
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_age, conflicts_with = "setup_only")]
    pub(super) keep: Option<u32>,
    /// Save the login, subscribe and exit; the broker queues the readings from then on
    #[arg(long)]
    pub(super) setup_only: bool,
    /// Write a consistent copy of the database to this new file, and exit; the recorder can keep running
    #[arg(long, value_name = "FILE", conflicts_with_all = RECORDING_OPTIONS)]
    pub(super) copy_to: Option<PathBuf>,
    /// Move the stored readings to this new file, and exit; the recorder can keep running
    #[arg(long, value_name = "FILE", conflicts_with_all = RECORDING_OPTIONS, conflicts_with = "copy_to")]
    pub(super) rotate_to: Option<PathBuf>,
    /// mqtt://HOST:PORT or mqtts://HOST:PORT; repeat it for each node [default: ask the cluster]
    #[arg(long = "broker", value_name = "URL", value_delimiter = ',', help_heading = HEADING)]
    pub(super) brokers: Vec<BrokerUrl>,
    /// Log in as this existing user
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    pub(super) user: Option<String>,
    /// The file whose first line is the password [default: $QUORATE_PASSWORD]
    #[arg(long, value_name = "FILE", requires = "user", help_heading = HEADING)]
    pub(super) password_file: Option<PathBuf>,
    /// The CA for MQTT (mqtts://), whereas --ca-file is for the admin API [default: as for --ca-file]
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    pub(super) cafile: Option<PathBuf>,
    /// A client certificate
    #[arg(long, value_name = "FILE", requires = "key", help_heading = HEADING)]
    pub(super) cert: Option<PathBuf>,
    /// The key of the client certificate
    #[arg(long, value_name = "FILE", requires = "cert", help_heading = HEADING)]
    pub(super) key: Option<PathBuf>,
    /// The client identifier, which the database remembers [default: a random one]
    #[arg(long, value_name = "ID", value_parser = parse_client_id, help_heading = HEADING)]
    pub(super) client_id: Option<String>,
    #[command(flatten)]
    pub(super) connection: ConnectionOptions,
}

impl RecorderArgs {
    /// The database, and the filters that no other filter covers.
    pub(super) fn operands(&self) -> Result<(&Path, BTreeSet<String>), Failure> {
        let (database, filters) = self.operands.split_last().expect("clap requires an operand");
        let is_filter = database.split('/').any(|level| matches!(level, "#" | "+"));
        if database.is_empty() || is_filter {
            return Err(Failure::usage(format!(
                "{database:?} is not a database; pass a topic filter and then a file, as in \
                 `quorate recorder 'lab/#' readings.db`"
            )));
        }
        if !Path::new(database).try_exists().unwrap_or(true) {
            if filters.is_empty() {
                return Err(Failure::usage(format!(
                    "the file {database:?} does not exist; to create a database, pass a filter and then \
                     a file, as in `quorate recorder 'lab/#' readings.db`"
                )));
            }
            let extension = Path::new(database).extension().unwrap_or_default();
            if EXPORT_EXTENSIONS.into_iter().any(|known| extension.eq_ignore_ascii_case(known)) {
                return Err(Failure::usage(format!(
                    "the recorder writes an SQLite database, so use a name such as readings.db instead of \
                     {database:?}; `quorate export` converts it to CSV"
                )));
            }
        }
        for filter in filters {
            let parsed = TopicFilter::parse(&filter.as_str().into())
                .map_err(|error| Failure::usage(format!("the filter {filter:?} is invalid: {error}")))?;
            if parsed.share().is_some() {
                return Err(Failure::usage(format!(
                    "a shared subscription would get only some of the readings; use {:?}",
                    parsed.as_str()
                )));
            }
        }
        // Some brokers send a copy of a message for each matching filter.
        let is_covered =
            |narrow: &str| filters.iter().any(|wide| covers(wide, narrow) && !covers(narrow, wide));
        Ok((Path::new(database), filters.iter().filter(|filter| !is_covered(filter)).cloned().collect()))
    }
}

fn parse_client_id(text: &str) -> Result<String, &'static str> {
    match u16::try_from(text.len()) {
        Ok(1..) => Ok(text.to_owned()),
        _ => Err("a client identifier has 1 to 65535 bytes"),
    }
}
