//! Checks that an export has each owed reading, or a gap in its place.

use super::clocks::WallClocks;
use super::conditions::{LOST_LOG, is_hidden, may_lose_log};
use super::owed::{self, Reading};
use super::removal::may_be_removed;
use crate::checkers::Violation;
use crate::checkers::cases::is_judged;
use crate::model::archive::{FinishedExport, key_of};
use crate::model::{Model, RecordIndex};
use sim::history::HEALTH_SAMPLE_PERIOD;
use std::collections::BTreeSet;

const OWED: &str = "owed readings";

pub(super) fn first_missing(model: &Model<'_>) -> Option<Violation> {
    if may_lose_log(model) {
        model.cases.exempt_run(LOST_LOG);
        return None;
    }
    let owed = owed::all(model, &WallClocks::new(model));
    for export in model.archive.exports() {
        if !is_judged!(model, "exports", export.output.is_partial => "the export is partial") {
            continue;
        }
        let clocks = WallClocks::until(model, model.at(export.answered) + HEALTH_SAMPLE_PERIOD);
        let keys = BTreeSet::from_iter(export.output.readings.iter().map(key_of));
        for it in owed.iter().filter(|it| it.confirmed < export.command.submitted) {
            let Reading { tag, topic, earliest_ms, latest_ms } = it.reading;
            let period = &export.output.period;
            if !period.contains(&earliest_ms) || !period.contains(&latest_ms) {
                continue;
            }
            // A tag identifies a published reading, whichever of its transmissions has arrived.
            let (from_ms, to_ms) =
                if it.is_imported { (earliest_ms, latest_ms) } else { (i64::MIN, i64::MAX) };
            if keys.range((tag, topic, from_ms)..=(tag, topic, to_ms)).next().is_some() {
                model.cases.judged(OWED);
                continue;
            }
            let mut rows = model.archive.rows.range((tag, topic, from_ms)..=(tag, topic, to_ms));
            if is_judged!(model, OWED,
                may_be_removed(model, &clocks, it.reading, (it.sent, export.answered))
                    => "the reading may be deleted or expired",
                !period.contains(&(earliest_ms - clocks.spread_ms()).max(0)) => "its gap may precede the period",
                rows.any(|(key, _)| is_hidden(model, *key, export)) => "a fault hides the row",
            ) && !is_in_gap(model, &clocks, it.reading, (!it.is_imported).then_some(it.confirmed), export)
            {
                let verb = if it.is_imported { "imported" } else { "acknowledged" };
                let what = format!(
                    "{} was {verb} before {}, whose output has neither the reading nor a gap that covers it",
                    it.reading, export.command
                );
                let causes = [it.sent, it.confirmed, export.command.submitted];
                return Some(Violation::at(model, export.answered, what).about(tag).after(causes));
            }
        }
    }
    None
}

/// Whether a gap overlaps the time from the arrival of `reading` to the record `confirmed`, which an imported reading
/// lacks. A gap is in its holder's clock.
pub(super) fn is_in_gap(
    model: &Model<'_>,
    clocks: &WallClocks,
    reading: Reading<'_>,
    confirmed: Option<RecordIndex>,
    export: FinishedExport<'_, '_>,
) -> bool {
    let from_ms = reading.earliest_ms - clocks.error_ms();
    let mut to_ms = reading.latest_ms + clocks.error_ms();
    if let Some(confirmed) = confirmed {
        to_ms = to_ms.max(clocks.latest_ms(model.at(confirmed)));
    }
    export.output.gaps.iter().any(|gap| gap.from_ms <= to_ms && from_ms <= gap.to_ms)
}
