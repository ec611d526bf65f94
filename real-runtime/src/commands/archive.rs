//! `quorate archive`: shows and changes the readings that the cluster keeps.

mod deletion;
mod filters;
mod import;
mod other_places;

use super::admin::access::shared::notes;
use super::admin::api::AdminOptions;
use super::admin::confirm::ConfirmFlag;
use super::admin::render::{print_result, table};
use clap::{Args, Subcommand};
use quorate_common::admin_types::archive::{
    ArchiveCopy, ArchiveFilter, ArchiveGap, ArchivePolicy, ArchiveStatus, Deletion, DeletionSelector,
    NewArchiveFilter, ReadingCount,
};
use quorate_common::error::Failure;
use quorate_common::escape::shell_word;
use quorate_common::noun::counted;
use quorate_common::quantity::format_bytes;
use quorate_common::{duration, retention};
use quorate_recorder::export::describe_utc;

/// A longer forecast has no meaning.
const DAYS_MAX: u64 = 36_500;

const EXAMPLES: &str = "\
    Examples:\n  quorate archive add 'lab/#' --keep 365d    keep these readings for a year\n  \
    quorate archive                            show the filters and the copies\n  \
    quorate export 'lab/#' --since 1d          read the last day";
/// The number of gaps in the text.
const SHOWN_GAPS_MAX: usize = 10;
/// The number of deletions in the text.
const SHOWN_DELETIONS_MAX: usize = 20;

/// Keep the readings of chosen topics in the cluster, and show the copies
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ArchiveOptions {
    #[command(flatten)]
    admin: AdminOptions,
    #[command(subcommand)]
    action: Option<ArchiveCommand>,
}

#[derive(Subcommand)]
enum ArchiveCommand {
    /// Show the filters, the copies and the gaps; this is the default
    Status,
    /// Archive the topics of a filter, or change how long their readings are kept
    Add {
        /// The topics, such as 'lab/#'
        filter: String,
        /// Delete readings at this age, such as 90d or 2y, also inside a wider filter [default: never]
        #[arg(long, value_name = "TIME", value_parser = duration::parse_age)]
        keep: Option<u32>,
        #[command(flatten)]
        confirmation: ConfirmFlag,
    },
    /// Stop archiving the topics of a filter; their readings keep their retention
    Remove {
        /// A filter that `quorate archive` lists
        filter: String,
    },
    /// Delete readings from every copy
    Delete(deletion::DeletionOptions),
    /// Withdraw one deletion, so that its readings can be imported from a backup
    Undelete {
        /// The exact filter of a deletion that `quorate archive` lists
        filter: String,
        /// The ID of the deletion, if several have this filter
        #[arg(long)]
        id: Option<i64>,
    },
    /// Add the readings of a CSV file, a recorder's database or a backup of the archive
    Import(import::ImportOptions),
}

/// Runs the subcommand with its parsed arguments.
pub(super) fn execute(ArchiveOptions { admin, action }: &ArchiveOptions) -> Result<(), Failure> {
    match action.as_ref().unwrap_or(&ArchiveCommand::Status) {
        ArchiveCommand::Status => print_result(admin.format, &admin.connect()?.get("/archive")?, describe),
        ArchiveCommand::Add { filter, keep, confirmation } => {
            filters::add(admin, &NewArchiveFilter { filter: filter.clone(), keep_s: *keep }, *confirmation)
        }
        ArchiveCommand::Remove { filter } => filters::remove(admin, filter),
        ArchiveCommand::Delete(options) => deletion::delete(admin, options),
        ArchiveCommand::Undelete { filter, id } => {
            deletion::undelete(admin, &DeletionSelector { filter: filter.clone(), id: *id })
        }
        ArchiveCommand::Import(options) => import::import(admin, options),
    }
}

/// Formats a count, such as `30 readings of 2 topics`.
fn describe_count(ReadingCount { readings, topics, is_lower_bound }: ReadingCount) -> String {
    match (readings, is_lower_bound) {
        (0, true) => "an unknown number of readings".to_owned(),
        _ => {
            let bound = if is_lower_bound { "at least " } else { "" };
            format!("{bound}{} of {}", counted(readings, "reading"), counted(topics, "topic"))
        }
    }
}

fn describe(ArchiveStatus { policy, copies }: &ArchiveStatus) -> String {
    let Some(policy @ ArchivePolicy { filters, deletions, .. }) = policy else {
        return "the cluster has no archive; start one with `quorate archive add 'lab/#' --keep 365d`"
            .to_owned();
    };
    let filter_row = |it: &ArchiveFilter| {
        [
            it.filter.clone(),
            retention::describe(it.keep_s),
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
    let removed = policy.removed_retentions.iter().filter(|rule| !rule.has_ended(policy.retention_ms));
    let removed = Vec::from_iter(removed.map(|rule| {
        [
            rule.filter.clone(),
            retention::describe(rule.keep_s),
            rule.removed_ms.map(describe_utc).unwrap_or_default(),
        ]
    }));
    if !removed.is_empty() {
        parts.push(table(["removed filter", "kept", "removed"], removed));
    }
    if !deletions.is_empty() {
        let shown = &deletions[deletions.len().saturating_sub(SHOWN_DELETIONS_MAX)..];
        let mut text = table(["deletion", "from", "until", "id"], shown.iter().map(deletion_row));
        if shown.len() < deletions.len() {
            text += &format!("the latest {} of {}; --json lists all\n", shown.len(), deletions.len());
        }
        parts.push(text);
    }
    parts.push(notes(&Vec::from_iter(filters.iter().filter_map(|it| ignored_retention(it, policy)))));
    parts.join("\n")
}

/// A note if `filter` has a retention from before feature level 7, which a wider filter overrides.
fn ignored_retention(filter: &ArchiveFilter, policy: &ArchivePolicy) -> Option<String> {
    let keep_s = filter.keep_s.filter(|_| !filter.overrides_wider)?;
    let wide = policy.retentions().find(|wide| filter.retention().is_shorter_inside(wide))?;
    Some(format!(
        "{} keeps the readings of {} longer; to delete them, run `quorate archive add {} --keep {}`",
        wide.filter,
        filter.filter,
        shell_word(&filter.filter),
        duration::format_exact(i128::from(keep_s) * duration::SECOND)
    ))
}

fn deletion_row(Deletion { filter, since_ms, until_ms, requested_ms, .. }: &Deletion) -> [String; 4] {
    let from = if *since_ms == 0 { "the beginning".to_owned() } else { describe_utc(*since_ms) };
    [filter.clone(), from, describe_utc(*until_ms), requested_ms.to_string()]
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
        status.days_left.map_or_else(
            || "-".to_owned(),
            |days| if days > DAYS_MAX { format!("over {DAYS_MAX}") } else { days.to_string() },
        ),
        status
            .problem
            .as_ref()
            .map_or_else(|| "complete".to_owned(), |problem| format!("incomplete: {problem}")),
    ]
}

fn gap_row(gap: &ArchiveGap) -> [String; 3] {
    let from = if gap.from_ms == 0 { "the beginning".to_owned() } else { describe_utc(gap.from_ms) };
    [from, describe_utc(gap.to_ms), gap.reason.to_string()]
}
