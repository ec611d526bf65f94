//! `quorate archive delete` and `undelete`.

use super::describe_count;
use super::other_places::{self, ReadingLocation};
use crate::commands::admin::access::shared::{notes, print_change};
use crate::commands::admin::api::{AdminOptions, ApiClient, with_query};
use crate::commands::admin::confirm::{ConfirmFlag, nothing_matches};
use crate::commands::admin::render::print_result;
use clap::Args;
use quorate_common::admin_types::archive::{Deletion, DeletionSelector, ReadingsDeleted};
use quorate_common::error::Failure;
use quorate_common::escape::shell_word;
use quorate_common::output::write_stderr;
use quorate_recorder::export::{
    TimeRange, ambiguous_age_warning, describe_utc, parse_zone, resolve_local_day,
};
use serde::Serialize;
use std::time::SystemTime;

const PATH: &str = "/archive/deletions";
const PREVIEW: &str = "/archive/deletions?dry_run=true";

#[derive(Args)]
pub(super) struct DeletionOptions {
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
    /// Select the readings by their arrival, and not by when they were measured
    #[arg(long)]
    arrival_time: bool,
    #[command(flatten)]
    confirmation: ConfirmFlag,
}

#[derive(Serialize)]
struct DeletionReport {
    #[serde(flatten)]
    result: ReadingsDeleted,
    other_places: Vec<ReadingLocation>,
}

pub(super) fn delete(admin: &AdminOptions, options: &DeletionOptions) -> Result<(), Failure> {
    let (deletion, mut api) = (deletion(options)?, admin.connect()?);
    let preview: ReadingsDeleted = api.post(PREVIEW, &deletion)?;
    if !options.arrival_time && (options.since.is_some() || options.until.is_some()) {
        write_stderr(
            "note: a message with several readings is deleted only if all of them lie in the period\n",
        );
    }
    // The same readings, in the form that the policy has.
    let arrival_time = Some(options.arrival_time);
    let selected = Deletion { requested_ms: preview.requested_ms, arrival_time, ..deletion.clone() };
    if preview.deleted.is_zero() {
        // The filter is probably mistyped, and the command for a guessed place would delete other readings.
        let mut places = other_places::in_cluster(&mut api, &selected);
        places.retain(|place| place.is_seen);
        write_stderr(&other_places::describe(&places));
        return Err(no_reading(&mut api, &deletion)?);
    }
    let readings = describe_count(preview.deleted);
    options.confirmation.ask_to_delete(&format!("{readings} in {}", describe_selection(&deletion)))?;
    let result = api.post(PATH, &deletion)?;
    let mut other_places = other_places::in_cluster(&mut api, &selected);
    other_places.extend(other_places::outside_cluster());
    print_result(
        admin.format,
        &DeletionReport { result, other_places },
        |DeletionReport { result, other_places }| {
            let (readings, places) = (describe_count(result.deleted), other_places::describe(other_places));
            format!("deleted {readings} from the archive\n{places}{}", notes(&result.warnings))
        },
    )
}

/// The failure for a `deletion` without readings. It suggests a wildcard if that would select some.
fn no_reading(api: &mut ApiClient, deletion: &Deletion) -> Result<Failure, Failure> {
    let mut selection = format!("archived reading matches {}", describe_selection(deletion));
    if !deletion.filter.ends_with('#') {
        let filter = format!("{}/#", deletion.filter.trim_end_matches('/'));
        let wider: ReadingsDeleted = api.post(PREVIEW, &Deletion { filter: filter.clone(), ..*deletion })?;
        if wider.deleted.readings > 0 {
            selection += &format!(", but {} has {}", shell_word(&filter), describe_count(wider.deleted));
        }
    }
    Ok(nothing_matches(&selection))
}

pub(super) fn undelete(admin: &AdminOptions, name: &DeletionSelector) -> Result<(), Failure> {
    let changed = admin.connect()?.delete(&with_query(PATH, name))?;
    let summary = format!(
        "withdrew the deletion of {}; `quorate archive import` can bring its readings back from a backup",
        name.filter
    );
    print_change(admin.format, &changed, &summary)
}

fn deletion(options: &DeletionOptions) -> Result<Deletion, Failure> {
    let DeletionOptions { filter, since, until, time_zone, arrival_time, confirmation: _ } = options;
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
        arrival_time: arrival_time.then_some(true),
    })
}

fn describe_selection(Deletion { filter, since_ms, until_ms, .. }: &Deletion) -> String {
    let since = if *since_ms == 0 { String::new() } else { format!(" from {}", describe_utc(*since_ms)) };
    let until = if *until_ms == i64::MAX { "now".to_owned() } else { describe_utc(*until_ms) };
    format!("{filter}{since} until {until}")
}
