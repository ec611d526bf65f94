//! `quorate archive`: shows and changes the readings that the cluster keeps.

use super::admin::access::shared::{notes, print_change};
use super::admin::api::{AdminOptions, Api, with_query};
use super::admin::confirm::Confirmation;
use super::admin::render::{print_result, table};
use super::backup::archive_import;
use clap::{Args, Subcommand};
use quorate_common::admin_types::archive::{
    ArchiveCopy, ArchiveFilter, ArchiveFilterName, ArchiveGap, ArchivePolicy, ArchiveStatus, Deletion,
    NewArchiveFilter,
};
use quorate_common::admin_types::cluster::Cluster;
use quorate_common::duration;
use quorate_common::error::Failure;
use quorate_common::noun::counted;
use quorate_common::quantity::format_bytes;
use quorate_node::util::clock;
use quorate_recorder::archive::cause;
use quorate_recorder::export::{
    TimeRange, ambiguous_age_warning, describe_utc, parse_zone, resolve_local_day,
};
use std::path::PathBuf;
use std::time::SystemTime;

const EXAMPLES: &str = "\
    Examples:\n  quorate archive add 'lab/#' --keep 365d    keep these readings for a year\n  \
    quorate archive                            show the filters and the copies\n  \
    quorate export 'lab/#' --since 1d          read the last day";
/// The number of gaps in the text.
const SHOWN_GAPS_MAX: usize = 10;

/// Keep the readings of chosen topics in the cluster, and show the copies
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Options {
    #[command(flatten)]
    admin: AdminOptions,
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Subcommand)]
enum Action {
    /// Show the filters, the copies and the gaps; this is the default
    #[command(alias = "list")]
    Status,
    /// Archive the topics of a filter, or change how long their readings are kept
    Add {
        /// The topics, such as 'lab/#'
        filter: String,
        /// Delete readings at this age, such as 90d or 2y [default: never]
        #[arg(long, value_name = "TIME", value_parser = duration::parse_age)]
        keep: Option<u32>,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Stop archiving the topics of a filter; their readings stay
    Remove {
        /// A filter that `quorate archive` lists
        filter: String,
    },
    /// Delete readings from every copy
    Delete(DeleteOptions),
    /// Forget all deletions, so that the deleted readings can be imported from a backup
    Undelete,
    /// Add the readings of a recorder's database, or of a backup of the archive
    Import {
        /// The SQLite file, which is not changed
        file: PathBuf,
    },
}

#[derive(Args)]
struct DeleteOptions {
    /// The topics, such as 'lab/test/#'
    filter: String,
    /// Start at this time: an age such as 1d, yesterday, 2027-01-31 or 2027-01-31T08:00 [default: the first reading]
    #[arg(long, value_name = "WHEN")]
    since: Option<String>,
    /// Stop before this time; a date means the start of that day [default: now]
    #[arg(long, value_name = "WHEN")]
    until: Option<String>,
    /// The zone of --since and --until: local, a name such as Europe/Berlin, or +01:00 [default: UTC, but local for
    /// today and yesterday]
    #[arg(long, value_name = "ZONE", allow_hyphen_values = true)]
    time_zone: Option<String>,
    #[command(flatten)]
    confirmation: Confirmation,
}

/// Runs the subcommand with its parsed arguments.
pub(super) fn execute(Options { admin, action }: &Options) -> Result<(), Failure> {
    let mut api = admin.connect()?;
    let (changed, summary) = match action.as_ref().unwrap_or(&Action::Status) {
        Action::Status => return print_result(admin.format, &api.get("/archive")?, describe),
        Action::Add { filter, keep, confirmation } => {
            confirm_retention(&mut api, filter, *keep, *confirmation)?;
            let changed =
                api.put("/archive/filter", &NewArchiveFilter { filter: filter.clone(), keep_s: *keep })?;
            (changed, format!("archiving {filter}; its readings are kept {}", retention(*keep)))
        }
        Action::Remove { filter } => {
            let changed =
                api.delete(&with_query("/archive/filter", &ArchiveFilterName { filter: filter.clone() }))?;
            (
                changed,
                format!("removed the filter {filter}; its readings stay until `quorate archive delete`"),
            )
        }
        Action::Delete(options) => {
            let deletion = deletion(options)?;
            let readings = describe_deletion(&deletion);
            options.confirmation.ask(&format!("delete {readings} from every copy"))?;
            (api.post("/archive/deletions", &deletion)?, format!("deleted {readings}"))
        }
        Action::Undelete => {
            let summary =
                "forgot all deletions; `quorate archive import` can bring the readings back from a backup";
            (api.delete("/archive/deletions")?, summary.to_owned())
        }
        Action::Import { file } => {
            let report = archive_import::run(api, file)?;
            return print_result(admin.format, &report, |it| {
                format!("{}\n{}", it.describe(), notes(&it.warnings))
            });
        }
    };
    print_change(admin.format, &changed, &summary)
}

/// Asks before a retention deletes readings that the archive has now.
fn confirm_retention(
    api: &mut Api,
    filter: &str,
    keep: Option<u32>,
    confirmation: Confirmation,
) -> Result<(), Failure> {
    let (Some(keep_s), ArchiveStatus { policy: Some(policy), copies }) = (keep, api.get("/archive")?) else {
        return Ok(());
    };
    let is_unchanged =
        |it: &ArchiveFilter| it.filter == filter && it.keep_s.is_some_and(|old_s| old_s <= keep_s);
    // The node's clock decides, and may be ahead of this computer's.
    let now_ms = api.get::<Cluster>("/cluster")?.time_ms.max(clock::wall().as_millis());
    let cutoff_ms = now_ms as i64 - i64::from(keep_s) * 1_000;
    let mut statuses = copies.iter().flat_map(|copy| &copy.status);
    // The readings that a copy has just received have no hour yet.
    let has_older = statuses.any(|it| it.readings > 0 && it.first_ms.or(policy.started_ms) < Some(cutoff_ms));
    if !has_older || policy.filters.iter().any(is_unchanged) {
        return Ok(());
    }
    confirmation.ask(&format!(
        "delete any readings of {filter} that are older than {}, which is before {}",
        describe_age(keep_s),
        describe_utc(cutoff_ms)
    ))
}

fn deletion(options: &DeleteOptions) -> Result<Deletion, Failure> {
    let DeleteOptions { filter, since, until, time_zone, confirmation: _ } = options;
    for (flag, text) in [("--since", since), ("--until", until)] {
        if let Some(ambiguity) = text.as_ref().and_then(|text| ambiguous_age_warning(flag, text)) {
            return Err(Failure::usage(ambiguity));
        }
    }
    let (zone, now) = (time_zone.as_deref(), SystemTime::now());
    let [since, until] = [since, until].map(|text| resolve_local_day(text.as_deref(), zone, now));
    let range =
        TimeRange::parse(since.as_deref(), until.as_deref(), &parse_zone(zone.unwrap_or("UTC"))?, now)?;
    Ok(Deletion {
        filter: filter.clone(),
        since_ms: range.since_ms.max(0),
        until_ms: range.until_ms,
        requested_ms: 0,
    })
}

fn describe_deletion(Deletion { filter, since_ms, until_ms, .. }: &Deletion) -> String {
    let since = if *since_ms == 0 { String::new() } else { format!(" from {}", describe_utc(*since_ms)) };
    let until = if *until_ms == i64::MAX { "now".to_owned() } else { describe_utc(*until_ms) };
    format!("the readings of {filter}{since} until {until}")
}

/// Formats `365 d` without a further `0 h`.
fn describe_age(seconds: u32) -> String {
    let text = duration::format(seconds.into());
    text.split(" 0 ").next().unwrap_or_default().to_owned()
}

pub(super) fn retention(keep_s: Option<u32>) -> String {
    keep_s.map_or_else(|| "for ever".to_owned(), |seconds| format!("for {}", describe_age(seconds)))
}

fn describe(ArchiveStatus { policy, copies }: &ArchiveStatus) -> String {
    let Some(ArchivePolicy { filters, deletions, .. }) = policy else {
        return "the cluster has no archive; start one with `quorate archive add 'lab/#' --keep 365d`"
            .to_owned();
    };
    let filter_row = |it: &ArchiveFilter| {
        [
            it.filter.clone(),
            retention(it.keep_s),
            it.since_ms.map_or_else(|| "starting".to_owned(), describe_utc),
        ]
    };
    let mut parts = vec![
        match filters.is_empty() {
            true => "no topics are being archived\n".to_owned(),
            false => table(["filter", "kept", "since"], filters.iter().map(filter_row)),
        },
        table(["node", "readings", "size", "budget", "days left", "state"], copies.iter().map(copy_row)),
    ];
    // A gap of only one copy is missing from no answer.
    let statuses = copies.iter().flat_map(|copy| &copy.status);
    let best = statuses.min_by_key(|status| (status.problem.is_some(), status.gaps.len()));
    if let Some(gaps) = best.map(|status| &status.gaps).filter(|gaps| !gaps.is_empty()) {
        let shown = &gaps[gaps.len().saturating_sub(SHOWN_GAPS_MAX)..];
        let title = if shown.len() < gaps.len() { "latest gaps from" } else { "gap from" };
        parts.push(table([title, "to", "cause"], shown.iter().map(gap_row)));
    }
    if !deletions.is_empty() {
        parts.push(format!("{}; --json lists the details\n", counted(deletions.len() as u64, "deletion")));
    }
    parts.join("\n")
}

fn copy_row(ArchiveCopy { node, status }: &ArchiveCopy) -> [String; 6] {
    let Some(status) = status else {
        return [&node.to_string(), "-", "-", "-", "-", "does not respond"].map(str::to_owned);
    };
    [
        node.to_string(),
        status.readings.to_string(),
        format_bytes(status.bytes),
        format_bytes(status.budget_bytes),
        status.days_left.map_or_else(|| "-".to_owned(), |days| days.to_string()),
        status
            .problem
            .as_ref()
            .map_or_else(|| "complete".to_owned(), |problem| format!("incomplete: {problem}")),
    ]
}

fn gap_row(gap: &ArchiveGap) -> [String; 3] {
    let from = if gap.from_ms == 0 { "the beginning".to_owned() } else { describe_utc(gap.from_ms) };
    [from, describe_utc(gap.to_ms), cause(gap.reason).to_owned()]
}
