//! `quorate export`: writes the messages in a recorder's database as CSV or JSON lines.

use broker_core::TopicFilter;
use clap::{Args, ValueEnum};
use quorate_common::error::Failure;
use quorate_common::output::write_stderr;
use quorate_recorder::export::{self, Fields, Format, Layout, Request, TimeRange};
use std::path::PathBuf;
use std::time::SystemTime;

const AFTER_HELP: &str = "\
    The columns are time, topic, the chosen fields, payload and, for binary payloads, payload_base64.\n\n\
    Examples:\n  quorate export readings.db 'lab/+/temperature' --since 1d\n  \
    quorate export readings.db --since yesterday --until today --all-fields --excel -o day.csv";

/// Write recorded messages as CSV or JSON lines, oldest first
#[derive(Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Options {
    /// The database of `quorate recorder`, which may be running
    #[arg(value_name = "DATABASE")]
    database: PathBuf,
    /// The topics to export, such as 'lab/+/temperature'; all by default
    #[arg(value_name = "FILTER", value_parser = parse_filter)]
    filters: Vec<TopicFilter>,
    /// Start at this time: an age such as 1d, today, yesterday, 2027-01-31 or 2027-01-31T08:00
    #[arg(long, value_name = "WHEN")]
    since: Option<String>,
    /// Stop before this time; a date means the start of that day
    #[arg(long, value_name = "WHEN")]
    until: Option<String>,
    /// The zone of the output, --since and --until: local, a name such as Europe/Berlin, or +01:00
    #[arg(long, value_name = "ZONE", default_value = "UTC", alias = "timezone", allow_hyphen_values = true)]
    time_zone: String,
    /// Add a column for each of these JSON fields, such as seq,battery.volts
    #[arg(long, value_name = "NAMES", value_delimiter = ',', alias = "field")]
    fields: Vec<String>,
    /// Add a column for every JSON field in the exported messages
    #[arg(long, conflicts_with = "fields")]
    all_fields: bool,
    /// Add the columns qos, retain and properties
    #[arg(long)]
    properties: bool,
    /// The format; by default csv, or jsonl if the output file ends in .jsonl or .ndjson
    #[arg(long, value_name = "FORMAT")]
    format: Option<FormatName>,
    /// Keep payloads and text exactly as received, for programs; unsafe in a spreadsheet
    #[arg(long)]
    raw: bool,
    /// Begin the CSV with a byte order mark, which Excel needs to recognize UTF-8
    #[arg(long, conflicts_with = "raw")]
    excel: bool,
    /// Write CSV with semicolons and decimal commas, as spreadsheets in much of Europe expect
    #[arg(long, conflicts_with = "raw")]
    semicolon: bool,
    /// Write to this file instead of standard output
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
}

#[derive(Clone, Copy, ValueEnum)]
enum FormatName {
    Csv,
    Jsonl,
}

/// Runs the subcommand with its parsed arguments.
pub(super) fn execute(options: &Options) -> Result<(), Failure> {
    let zone = export::parse_zone(&options.time_zone)?;
    let request = Request {
        database: options.database.clone(),
        filters: options.filters.clone(),
        range: TimeRange::parse(
            options.since.as_deref(),
            options.until.as_deref(),
            &zone,
            SystemTime::now(),
        )?,
        fields: if options.all_fields { Fields::All } else { Fields::Named(options.fields.clone()) },
        layout: Layout {
            format: format(options)?,
            zone,
            has_properties: options.properties,
            is_raw: options.raw,
        },
    };
    let output = options.output.as_deref().filter(|path| path.as_os_str() != "-");
    for warning in export::run(&request, output)? {
        write_stderr(&format!("warning: {warning}\n"));
    }
    Ok(())
}

fn format(options: &Options) -> Result<Format, Failure> {
    let extension = options.output.as_ref().and_then(|path| path.extension()?.to_str());
    let implied =
        if matches!(extension, Some("jsonl" | "ndjson")) { FormatName::Jsonl } else { FormatName::Csv };
    match options.format.unwrap_or(implied) {
        FormatName::Csv => Ok(Format::Csv { has_bom: options.excel, has_semicolons: options.semicolon }),
        FormatName::Jsonl if options.excel || options.semicolon => {
            Err(Failure::usage("--excel and --semicolon apply only to CSV; omit them for JSON lines"))
        }
        FormatName::Jsonl => Ok(Format::JsonLines),
    }
}

fn parse_filter(text: &str) -> Result<TopicFilter, String> {
    TopicFilter::parse(&text.into()).map_err(|error| error.to_string())
}
