//! `quorate archive add` and `remove`.

use super::describe_count;
use crate::commands::admin::access::shared::{notes, print_change};
use crate::commands::admin::api::{AdminOptions, with_query};
use crate::commands::admin::confirm::ConfirmFlag;
use crate::commands::admin::render::print_result;
use quorate_common::admin_types::archive::{ArchiveFilterName, ArchiveStatus, FilterAdded, NewArchiveFilter};
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use quorate_common::retention;
use quorate_recorder::export::describe_utc;

/// Adds a filter. Asks first if its retention deletes readings that the archive has now.
pub(super) fn add(
    admin: &AdminOptions,
    new: &NewArchiveFilter,
    confirmation: ConfirmFlag,
) -> Result<(), Failure> {
    let (mut api, mut announced) = (admin.connect()?, 0);
    if let Some(keep_s) = new.keep_s {
        let preview: FilterAdded = api.put("/archive/filter?dry_run=true", new)?;
        if !preview.deleted.is_zero() {
            let cutoff = describe_utc(preview.retention_ms - i64::from(keep_s) * 1_000);
            let readings = describe_count(preview.deleted);
            confirmation.ask_to_delete(&format!("{readings} in {} from before {cutoff}", new.filter))?;
            announced = preview.deleted.readings;
        }
    }
    let added: FilterAdded = api.put("/archive/filter", new)?;
    print_result(admin.format, &added, |FilterAdded { deleted, warnings, .. }| {
        let (filter, kept) = (plain(&new.filter), retention::describe(new.keep_s));
        let mut text = format!("archiving {filter}; its readings are kept {kept}\n");
        if !deleted.is_zero() {
            text += &format!("every copy now deletes {}\n", describe_count(*deleted));
        }
        if announced > deleted.readings && !deleted.is_lower_bound {
            let later = announced - deleted.readings;
            text += &format!("readings that expire once retention has caught up with the clock: {later}\n");
        }
        text + &notes(warnings)
    })
}

pub(super) fn remove(admin: &AdminOptions, filter: &str) -> Result<(), Failure> {
    let mut api = admin.connect()?;
    let policy = api.get::<ArchiveStatus>("/archive")?.policy.unwrap_or_default();
    let keep_s = policy.filters.iter().find(|it| it.filter == filter).and_then(|it| it.keep_s);
    let changed =
        api.delete(&with_query("/archive/filter", &ArchiveFilterName { filter: filter.to_owned() }))?;
    let mut summary =
        format!("removed the filter {filter}; its readings are still kept {}", retention::describe(keep_s));
    for other in policy.retentions_meeting(filter).filter(|it| it.removed_ms.is_none()) {
        summary += &format!(
            "; {} goes on archiving, and keeps its readings {}",
            other.filter,
            retention::describe(other.keep_s)
        );
    }
    print_change(admin.format, &changed, &summary)
}
