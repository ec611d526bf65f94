//! `quorate archive import`: adds the readings of an SQLite or CSV file to the archive.

use crate::commands::admin::access::shared::notes;
use crate::commands::admin::api::AdminOptions;
use crate::commands::admin::render::{fields, print_result, table};
use crate::commands::backup::archive_import;
use broker_core::{TopicFilter, TopicName};
use clap::Args;
use quorate_common::admin_types::archive::{ArchivePolicy, ArchiveStatus};
use quorate_common::error::Failure;
use quorate_common::noun::counted;
use quorate_recorder::export::{describe_utc, parse_zone};
use quorate_recorder::{CsvOptions, CsvSource, CsvSummary};
use std::path::PathBuf;

/// The number of topics in the text of a dry run.
const SHOWN_TOPICS_MAX: usize = 10;

#[derive(Args)]
pub(super) struct ImportOptions {
    /// The CSV or SQLite file, which is not changed
    file: PathBuf,
    #[command(flatten)]
    csv: CsvFlags,
}

#[derive(Args, Default, PartialEq)]
#[command(next_help_heading = "CSV files")]
struct CsvFlags {
    /// Show how the file is read, without a cluster
    #[arg(long)]
    dry_run: bool,
    /// The topic, in which {NAME} stands for a column, such as 'lab/{host}' [default: the column topic]
    #[arg(long)]
    topic: Option<String>,
    /// The column of the time; give it twice for a date and a time of day
    #[arg(long, value_name = "NAME")]
    time_column: Vec<String>,
    /// The format of the times, such as '%d.%m.%y %H:%M'
    #[arg(long, value_name = "FORMAT")]
    time_format: Option<String>,
    /// The zone of times without one: UTC, local, a name such as Europe/Berlin, or an offset
    #[arg(long, value_name = "ZONE", allow_hyphen_values = true)]
    time_zone: Option<String>,
    /// The meaning of times in the hour that the end of summer time repeats [default: by the order of the rows]
    #[arg(long, value_name = "WHICH", value_parser = ["first", "second"])]
    repeated_hour: Option<String>,
    /// The decimal mark, if the file's numbers do not decide it
    #[arg(long, value_name = "MARK", value_parser = ["point", "comma"])]
    decimal_mark: Option<String>,
    /// The file is from `quorate export --raw`, so its apostrophes belong to the payloads
    #[arg(long)]
    raw: bool,
}

pub(super) fn import(
    admin: &AdminOptions,
    ImportOptions { file, csv }: &ImportOptions,
) -> Result<(), Failure> {
    let report = if !CsvSource::accepts(file) {
        if *csv != CsvFlags::default() {
            let file = file.display();
            return Err(Failure::usage(format!("{file} is a database; leave out the options for CSV files")));
        }
        archive_import::run(admin.connect()?, file)?
    } else if csv.dry_run {
        let summary = CsvSource::preview(file, &csv.options()?)?;
        return print_result(admin.format, &summary, |summary| describe(summary, csv));
    } else {
        let source = CsvSource::open(file, &csv.options()?)?;
        let mut api = admin.connect()?;
        let policy = api.get::<ArchiveStatus>("/archive")?.policy;
        let mut report = archive_import::send(api, |send| source.read(send))?;
        report.warnings.extend(policy.and_then(|policy| uncovered_topics(&source.summary, &policy)));
        report
    };
    print_result(admin.format, &report, |it| format!("{}\n{}", it.describe(), notes(&it.warnings)))
}

impl CsvFlags {
    fn options(&self) -> Result<CsvOptions, Failure> {
        Ok(CsvOptions {
            topic: self.topic.clone(),
            time_columns: self.time_column.clone(),
            time_format: self.time_format.clone(),
            zone: self.time_zone.as_deref().map(parse_zone).transpose()?,
            is_first_occurrence: self.repeated_hour.as_deref().map(|which| which == "first"),
            decimal_mark: self.decimal_mark.as_deref().map(|mark| if mark == "comma" { ',' } else { '.' }),
            is_raw: self.raw,
        })
    }
}

/// A warning if the file has topics that no filter matches.
fn uncovered_topics(summary: &CsvSummary, policy: &ArchivePolicy) -> Option<String> {
    let filters = policy.filters.iter().filter_map(|it| TopicFilter::parse(&it.filter.as_str().into()).ok());
    let filters = Vec::from_iter(filters);
    let topics = summary.topics.keys().filter_map(|topic| TopicName::parse(topic.as_str().into()).ok());
    let uncovered =
        Vec::from_iter(topics.filter(|topic| !filters.iter().any(|filter| filter.matches(topic))));
    Some(format!(
        "no filter covers {} of the file, such as {:?}; to archive new readings too and to set a retention, run \
         `quorate archive add FILTER`",
        counted(uncovered.len() as u64, "topic"),
        uncovered.first()?.as_str()
    ))
}

fn describe(summary: &CsvSummary, flags: &CsvFlags) -> String {
    let name = |character| match character {
        ',' => "comma".to_owned(),
        ';' => "semicolon".to_owned(),
        '\t' => "tab".to_owned(),
        '.' => "point".to_owned(),
        other => other.to_string(),
    };
    let zone = flags.time_zone.as_deref().filter(|_| summary.has_local_times);
    let count = counted(summary.topics.values().sum(), "reading");
    let facts = [
        ("encoding", Some(summary.encoding.to_owned())),
        ("separator", Some(name(summary.separator))),
        ("decimal mark", summary.decimal_mark.map(name)),
        ("header", Some(format!("line {}", summary.header_line))),
        ("time column", Some(summary.time_columns.join(" and "))),
        ("time zone", Some(zone.unwrap_or("given by each time").to_owned())),
        ("content", Some(format!("{count} of {}", counted(summary.topics.len() as u64, "topic")))),
        (
            "period",
            summary.period.map(|it| format!("{} to {}", describe_utc(it.from_ms), describe_utc(it.to_ms))),
        ),
    ];
    let title = if summary.topics.len() > SHOWN_TOPICS_MAX { "first topics" } else { "topic" };
    let topics = summary.topics.iter().take(SHOWN_TOPICS_MAX);
    [
        fields(facts.into_iter().filter_map(|(label, value)| Some((label, value?)))),
        table([title, "readings"], topics.map(|(topic, count)| [topic.clone(), count.to_string()])),
        table(["first readings", "topic", "payload"], summary.samples.iter().cloned()),
        format!("this dry run has imported nothing\n{}", notes(&summary.warnings)),
    ]
    .join("\n")
}
