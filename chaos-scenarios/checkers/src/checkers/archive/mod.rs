//! The archive keeps, deletes and reports as `docs/guide/archive.md` promises (checkers 101 to 104), and its
//! holders evaluate the value rules (checker 108).
//!
//! | module | role |
//! |---|---|
//! | `conditions`, `clocks` | the faults that limit the guarantees, and the bounds of the wall clocks |
//! | `owed`, `removal` | the readings that the archive must have, and those that it may lack |
//! | `completeness`, `claims`, `rows`, `deletions`, `gaps`, `recovery`, `values` | the rules |

mod claims;
mod clocks;
mod completeness;
mod conditions;
mod deletions;
mod gaps;
mod owed;
mod recovery;
mod removal;
mod rows;
#[cfg(test)]
mod tests;
mod values;

use super::{Checker, Verdict, Violation};
use crate::model::Model;

/// Exemptions:
/// - Runs that may lose acknowledged log data: a crash with `async` durability, or wiped, rolled back or
///   corrupted data directories without an intact majority. Their rows must still be sorted and published.
/// - An export that is marked as partial.
/// - Will messages, QoS 0, messages that cross a bridge, and publishes that the broker may have discarded.
/// - A reading that was sent before its filter was confirmed, or acknowledged after a removal was submitted.
/// - A reading that a deletion or the retention may have removed, or that a fault hides in a copy that has
///   answered.
/// - A gap covers a reading if it overlaps the time from its arrival to its acknowledgement, widened by the
///   largest difference between the clocks until the export, and 3 ms. So the gap may precede the period of an export.
/// - A file's claim, if the clocks have differed by then, and for imported readings.
pub(super) const EXPORT_IS_COMPLETE: Checker = Checker {
    number: 101,
    name: "ExportIsComplete",
    statement: "an export or backup of the archive has every reading that was acknowledged or imported before it began, once and in order, or reports a gap that covers it; so has each file, up to its last barrier",
    clause: "ours",
    check: |model| {
        if_archived(model, || {
            rows::first_violation(model)
                .or_else(|| completeness::first_missing(model))
                .or_else(|| claims::first_missing(model))
        })
    },
};

/// Exemptions:
/// - A deleted reading in a partial export, in a backup, or after an attempt to withdraw the deletion.
/// - A reading that was neither acknowledged nor stored before the deletion was submitted.
/// - In a run that may lose acknowledged log data, only the purged rows are judged.
/// - A command that has failed may take effect at any later time.
pub(super) const DELETIONS_ARE_EXACT: Checker = Checker {
    number: 102,
    name: "DeletionsAreExact",
    statement: "a deleted reading never returns, a copy purges only deleted and expired readings, and the policy agrees with the successful commands",
    clause: "ours",
    check: |model| if_archived(model, || deletions::first_violation(model)),
};

/// Exemptions:
/// - Runs that may lose acknowledged log data, partial exports, and backups.
/// - A gap in an export during a fault or within 2 s of one, or while versions are mixed.
/// - A gap in a final export, if each original holder has had a fault, or a queue that was full or deleted. A
///   `wrong_clock` gap, if the clocks differed. A gap at the start of a filter, while versions were mixed. A
///   `missed_import` gap, if a node with a fault has run an import, and a `damaged` gap over that import.
/// - Final exports may differ in readings that a deletion or the retention may remove, that a fault hides, that
///   belong to an unfinished import, or that a filter has recorded before its start or after its removal.
/// - They may also differ in a reading that all copies had lost before one regained it, if a reported gap covers it
///   as in checker 101, or its filter was not in effect.
pub(super) const GAPS_ARE_NECESSARY: Checker = Checker {
    number: 103,
    name: "GapsAreNecessary",
    statement: "an export reports a gap only if no reachable copy is complete for that period, one working copy prevents all gaps, each gap has the cause that it names, and the final exports agree",
    clause: "ours",
    check: |model| if_archived(model, || gaps::first_violation(model)),
};

/// Exemptions:
/// - Runs that were cut short or may lose acknowledged log data, in which a node refuses to start, or in which
///   a small disk has filled up.
/// - Runs in which no command has created the archive.
/// - Runs at whose end versions are mixed, or a holder or a quorum is permanently lost but still a member.
pub(super) const ARCHIVE_RECOVERS: Checker = Checker {
    number: 104,
    name: "ArchiveRecovers",
    statement: "after all faults heal, up to three members hold the archive, each copy is complete, no reading expires on arrival, and an export succeeds at every member",
    clause: "ours",
    check: |model| if_archived(model, || recovery::first_violation(model)),
};

/// Exemptions:
/// - Runs that may lose acknowledged log data, or whose final exports report a gap.
/// - A topic with several publishers, a will, an untagged reading, a deletion, a removed filter, or a reading that a
///   copy has purged or hidden. The readings after one that the archive does not owe.
/// - A node that lacks the rule. An omission by a node that does not resolve alerts at that time.
/// - An excursion that is never reported, and a holder that cannot resolve alerts, in a run that checker 104 exempts.
pub(super) const VALUES_ARE_WATCHED: Checker = Checker {
    number: 108,
    name: "ValuesAreWatched",
    statement: "some node reports each excursion of a watched value, no node contradicts the value 60 s after its alert or resolution is due, and 60 s after all faults heal each holder can resolve alerts",
    clause: "ours",
    check: |model| {
        if model.archive.values.is_empty() {
            model.cases.exempt_run("the run has no value rule");
            return Verdict::Holds;
        }
        Verdict::first(values::first_violation(model))
    },
};

fn if_archived(model: &Model<'_>, judge: impl FnOnce() -> Option<Violation>) -> Verdict {
    if model.archive.commands.is_empty() {
        model.cases.exempt_run("the run has no archive");
        return Verdict::Holds;
    }
    Verdict::first(judge())
}
