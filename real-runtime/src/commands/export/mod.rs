//! `quorate export`: writes the readings of the archive or of a recorder's database as a table.

mod download;

use super::node_selector::{self, ConnectionOptions};
use clap::{Args, ValueEnum};
use quorate_common::admin_types::archive::{ExportFormat, ExportQuery, ReadingSelection};
use quorate_common::error::Failure;
use quorate_common::output::write_stderr;
use quorate_recorder::export::{self, ExportRequest};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

const AFTER_HELP: &str = "\
    The columns are time, topic, the chosen fields, payload and, for binary payloads, payload_base64.\n\n\
    Examples:\n  quorate export 'lab/+/temperature' --since 1d             from the cluster's archive\n  \
    quorate export --since yesterday --until today --all-fields --excel -o day.csv\n  \
    quorate export 'lab/#' --fields celsius --every 1h --wide -o hours.parquet\n  \
    quorate export readings.db 'lab/+/temperature' --since 1d  from a recorder's database";

/// The extensions of an SQLite file.
const DATABASE_EXTENSIONS: &[&str] = &["db", "sqlite", "sqlite3"];
/// The extensions of formats that the export cannot write.
const UNSUPPORTED_EXTENSIONS: &[&str] = &[
    "7z", "arrow", "bz2", "feather", "gz", "h5", "hdf5", "html", "mat", "npy", "ods", "pdf", "pkl", "tsv",
    "xls", "xlsx", "xml", "xz", "zip", "zst",
];

/// Write archived or recorded readings as CSV, JSON or Parquet, oldest first
#[derive(Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct ExportOptions {
    /// A recorder's database, or an archive's file such as a backup's; omit it to read the cluster's archive
    #[arg(value_name = "DATABASE")]
    database: Option<PathBuf>,
    /// The topics to export, such as 'lab/+/temperature'; all by default
    #[arg(value_name = "FILTER", value_parser = parse_filter)]
    filters: Vec<String>,
    /// Leave out the topics that match this filter, such as 'zigbee2mqtt/bridge/#'; may be repeated
    #[arg(long, value_name = "FILTER", value_parser = parse_filter)]
    except: Vec<String>,
    /// Start at this time: an age such as 1d, today, yesterday, 2027-01-31 or 2027-01-31T08:00
    #[arg(long, value_name = "WHEN")]
    since: Option<String>,
    /// Stop before this time; a date means the start of that day
    #[arg(long, value_name = "WHEN")]
    until: Option<String>,
    /// The zone of the output, --since and --until: local, a name such as Europe/Berlin, or +01:00 [default: UTC, but
    /// local for today and yesterday]
    #[arg(long, value_name = "ZONE", allow_hyphen_values = true)]
    time_zone: Option<String>,
    /// Select, order and date the readings by their arrival, and not by when they were measured
    #[arg(long)]
    arrival_time: bool,
    /// Write the mean, minimum and maximum of each field in steps of this length, such as 10min, 1h, 1d, 1w or month
    #[arg(long, value_name = "LENGTH")]
    every: Option<String>,
    /// Write a column for each topic and field; with --every, it has the means
    #[arg(long)]
    wide: bool,
    /// Add a column for each of these JSON fields, such as seq,battery.volts
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    fields: Vec<String>,
    /// Add a column for every JSON field in the exported messages
    #[arg(long, conflicts_with = "fields")]
    all_fields: bool,
    /// Like --all-fields, with further columns for the elements of arrays and for SenML measurements
    #[arg(long, conflicts_with = "fields")]
    expand_arrays: bool,
    /// Read text such as 21,5 as a number
    #[arg(long)]
    read_decimal_commas: bool,
    /// Do not convert the text of these fields to numbers or dates, such as version,serial
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    keep_text: Vec<String>,
    /// Add the columns qos, retain, properties and arrived
    #[arg(long)]
    properties: bool,
    /// The format; by default csv, unless the output file ends in .json, .jsonl, .ndjson, .parquet or .db
    #[arg(long, value_name = "FORMAT")]
    format: Option<FormatName>,
    /// The same as --format csv
    #[arg(long, conflicts_with_all = ["format", "json"])]
    csv: bool,
    /// The same as --format json
    #[arg(long, conflicts_with = "format")]
    json: bool,
    /// Keep payloads and text exactly as received, for programs; unsafe in a spreadsheet
    #[arg(long)]
    raw: bool,
    /// Write CSV for a spreadsheet: with a byte order mark, and times as dates
    #[arg(long, conflicts_with = "raw")]
    excel: bool,
    /// Write CSV with semicolons and decimal commas, as spreadsheets in much of Europe expect
    #[arg(long, conflicts_with = "raw")]
    semicolon: bool,
    /// Write to this file instead of standard output
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Export even if no copy of the archive can confirm that it has all selected readings
    #[arg(long)]
    partial: bool,
    /// Read the archive as this MQTT user, instead of with the admin token
    #[arg(long, value_name = "NAME", help_heading = "Connection")]
    user: Option<String>,
    /// The file whose first line is the user's password [default: $QUORATE_PASSWORD]
    #[arg(long, value_name = "FILE", requires = "user", help_heading = "Connection")]
    password_file: Option<PathBuf>,
    #[command(flatten)]
    connection: ConnectionOptions,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum FormatName {
    Csv,
    Json,
    Jsonl,
    Parquet,
    Sqlite,
}

/// Runs the subcommand with its parsed arguments.
pub(super) fn execute(options: &ExportOptions) -> Result<(), Failure> {
    // This comes first, because a misread age can also be the cause of an empty range.
    for (flag, text) in [("--since", &options.since), ("--until", &options.until)] {
        if let Some(warning) = text.as_ref().and_then(|text| export::ambiguous_age_warning(flag, text)) {
            warn(&warning);
        }
    }
    let selects_cluster = node_selector::has_options(&options.connection) || options.user.is_some();
    let (mut database, mut filters) = (None, options.filters.clone());
    match &options.database {
        Some(path) if selects_cluster && path.is_file() && has_extension(path, DATABASE_EXTENSIONS) => {
            return Err(Failure::usage(
                "a database and a connection both select the readings; pass only one",
            ));
        }
        Some(path) if !selects_cluster && is_database(path) => database = Some(path),
        first => drop(filters.splice(..0, first.iter().map(|filter| filter.to_string_lossy().into_owned()))),
    }
    let (format, output) =
        (format(options)?, options.output.as_deref().filter(|path| path.as_os_str() != "-"));
    let query = query(options, filters, format);
    let request = ExportRequest::new(database.cloned().unwrap_or_default(), &query, SystemTime::now())?;
    let warnings = match (database, format == FormatName::Sqlite) {
        (Some(_), true) => download::convert(&request, &query, output)?,
        (Some(_), false) => export::run(&request, output)?,
        (None, is_sqlite) => download::run(options, &request, query, is_sqlite, output)?,
    };
    warnings.iter().for_each(|warning| warn(warning));
    Ok(())
}

fn warn(warning: &str) {
    write_stderr(&format!("warning: {warning}\n"));
}

/// Whether the first argument names a file, which may be missing. Otherwise it is a topic filter.
fn is_database(argument: &Path) -> bool {
    let text = argument.to_string_lossy();
    let is_path =
        ["/", "./", "../"].iter().any(|start| text.starts_with(start)) && !text.contains(['#', '+']);
    is_path
        || has_extension(argument, DATABASE_EXTENSIONS)
        || argument.metadata().is_ok_and(|it| !it.is_dir())
}

fn has_extension(path: &Path, extensions: &[&str]) -> bool {
    path.extension().is_some_and(|own| extensions.iter().any(|other| own.eq_ignore_ascii_case(other)))
}

fn query(options: &ExportOptions, filters: Vec<String>, format: FormatName) -> ExportQuery {
    let (zone, now) = (options.time_zone.as_deref(), SystemTime::now());
    ExportQuery {
        selection: ReadingSelection {
            filter: filters,
            except: options.except.clone(),
            since: export::resolve_local_day(options.since.as_deref(), zone, now),
            until: export::resolve_local_day(options.until.as_deref(), zone, now),
            time_zone: options.time_zone.clone(),
            arrival_time: options.arrival_time,
            partial: options.partial,
            verbatim: true,
        },
        fields: options.fields.clone(),
        all_fields: options.all_fields,
        expand_arrays: options.expand_arrays,
        every: options.every.clone(),
        wide: options.wide,
        read_decimal_commas: options.read_decimal_commas,
        keep_text: options.keep_text.clone(),
        properties: options.properties,
        format: match format {
            FormatName::Csv | FormatName::Sqlite => ExportFormat::Csv,
            FormatName::Json => ExportFormat::Json,
            FormatName::Jsonl => ExportFormat::Jsonl,
            FormatName::Parquet => ExportFormat::Parquet,
        },
        raw: options.raw,
        excel: options.excel,
        semicolon: options.semicolon,
        terminal: false,
    }
}

/// The format of the options, or else the one that the name of the output file implies.
fn format(options: &ExportOptions) -> Result<FormatName, Failure> {
    let output = options.output.as_deref().unwrap_or(Path::new(""));
    Ok(match options.format {
        Some(name) => name,
        None if options.csv => FormatName::Csv,
        None if options.json || has_extension(output, &["json"]) => FormatName::Json,
        None if has_extension(output, &["jsonl", "ndjson"]) => FormatName::Jsonl,
        None if has_extension(output, &["parquet"]) => FormatName::Parquet,
        None if has_extension(output, DATABASE_EXTENSIONS) => FormatName::Sqlite,
        None if has_extension(output, UNSUPPORTED_EXTENSIONS) => {
            return Err(Failure::usage(format!(
                "cannot write a .{} file; choose a name that ends in .csv (with --excel for a spreadsheet), \
                 .json, .jsonl or .parquet, or omit -o and pipe the output to a program such as gzip",
                output.extension().unwrap_or_default().to_ascii_lowercase().display()
            )));
        }
        None => FormatName::Csv,
    })
}

fn parse_filter(text: &str) -> Result<String, String> {
    broker_core::TopicFilter::parse(&text.into()).map(|_| text.to_owned()).map_err(|error| error.to_string())
}
