//! The keys of the faults `archive` and `archive-store`.

use super::fields::TableVisitor;
use super::limits::LIST_MAX;
use super::numbers::{BYTES, MILLIS, POSITIVE, SECONDS};
use super::values::{BoolCodec, OptionalCodec, TextCodec};
use sim::scenario::{ArchiveCommand, StoreFault};

const STORE_FAULTS: [(&str, StoreFault); 9] = [
    ("slow", StoreFault::Slow { extra_ms: 0 }),
    ("hang", StoreFault::Hang),
    ("fail", StoreFault::Fail),
    ("fill", StoreFault::Fill { bytes: 0 }),
    ("lose-syncs", StoreFault::LoseSyncs),
    ("damage-rows", StoreFault::DamageRows(1)),
    ("hide-rows", StoreFault::HideRows(1)),
    ("vanish", StoreFault::Vanish),
    ("older-copy", StoreFault::OlderCopy),
];

pub(super) fn visit_command(fields: &mut TableVisitor<'_>, command: &mut ArchiveCommand) {
    let commands = [
        ("add", ArchiveCommand::AddFilter { filter: String::new(), keep_s: None }),
        ("remove", ArchiveCommand::RemoveFilter(String::new())),
        ("delete", ArchiveCommand::Delete { filter: String::new(), age_max_ms: None }),
        ("undelete", ArchiveCommand::Undelete(String::new())),
        ("import", ArchiveCommand::Import { topic: String::new(), readings: 1, age_s: 0 }),
        ("export", ArchiveCommand::Export { partial: false, age_max_ms: None }),
        ("backup", ArchiveCommand::Backup),
        ("restore", ArchiveCommand::Restore),
        ("watch", ArchiveCommand::Watch { filter: String::new(), for_s: 0 }),
    ];
    fields.variant("command", command, &commands);
    match command {
        ArchiveCommand::AddFilter { filter, keep_s } => {
            fields.required("filter", filter, &TextCodec::Filter);
            fields.optional("keep", keep_s, None, &OptionalCodec(SECONDS.at_least(1)));
        }
        ArchiveCommand::RemoveFilter(filter) | ArchiveCommand::Undelete(filter) => {
            fields.required("filter", filter, &TextCodec::Filter);
        }
        ArchiveCommand::Delete { filter, age_max_ms } => {
            fields.required("filter", filter, &TextCodec::Filter);
            fields.optional("since", age_max_ms, None, &OptionalCodec(MILLIS));
        }
        ArchiveCommand::Import { topic, readings, age_s } => {
            fields.required("topic", topic, &TextCodec::Topic);
            fields.optional("readings", readings, 10, &POSITIVE.at_most(LIST_MAX as i128));
            fields.optional("age", age_s, 3_600, &SECONDS.at_most(3_650 * 86_400));
        }
        ArchiveCommand::Watch { filter, for_s } => {
            fields.required("filter", filter, &TextCodec::Filter);
            fields.optional("for", for_s, 0, &SECONDS);
        }
        ArchiveCommand::Export { partial, age_max_ms } => {
            fields.optional("partial", partial, false, &BoolCodec);
            fields.optional("since", age_max_ms, None, &OptionalCodec(MILLIS));
        }
        _ => {}
    }
}

pub(super) fn visit_store_fault(fields: &mut TableVisitor<'_>, fault: &mut StoreFault) {
    fields.variant("fault", fault, &STORE_FAULTS);
    match fault {
        StoreFault::Slow { extra_ms } => fields.optional("delay", extra_ms, 100, &MILLIS),
        StoreFault::Fill { bytes } => fields.optional("free", bytes, 0, &BYTES.at_least(i32::MIN.into())),
        StoreFault::DamageRows(rows) | StoreFault::HideRows(rows) => {
            fields.optional("rows", rows, 1, &POSITIVE);
        }
        _ => {}
    }
}
