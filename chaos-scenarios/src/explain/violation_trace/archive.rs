//! Follows a reading to each copy of the archive. The history has every step, so the run is not repeated.

use super::step::{DisplaySeconds, StepRelevance, TraceStep};
use super::subject::number_after;
use broker_core::ids::NodeId;
use chaos_checkers::checkers::Violation;
use chaos_checkers::model::{Model, RecordIndex};
use sim::history::{ArchiveEvent, ArchivedReading, EventKind, RowChange};
use sim::scenario::FaultKind;

/// Maximum number of faults and changes of status that a report lists for one node. It keeps the latest.
const CONTEXT_STEPS_MAX: usize = 8;

/// The steps of a reading: its publish, then its history in each node's store, then the commands.
#[derive(Default)]
pub(super) struct ReadingPath {
    pub(super) steps: Vec<TraceStep>,
    pub(super) omitted: usize,
    /// The last state of the reading in each store.
    pub(super) summary: Vec<String>,
}

impl ReadingPath {
    pub(super) fn follow(model: &Model<'_>, violation: &Violation) -> Self {
        let mut path = ReadingPath::default();
        let step = |index: RecordIndex| {
            TraceStep::new(model.at(index), None, StepRelevance::Own, model.record(index).kind.to_string())
        };
        if let Some(message) = violation.message.and_then(|tag| model.published.get(&tag)) {
            path.steps.extend(message.sent.iter().map(|it| it.index).chain(message.acknowledged).map(step));
        }
        for spec in model.scenario.topology.nodes.iter().filter(|it| model.scenario.site_of(it.node) == 0) {
            path.follow_to(spec.node, model, violation);
        }
        let commands = violation.causes.iter().copied().filter(|index| {
            matches!(&model.record(*index).kind, EventKind::Archive(event)
                if matches!(**event, ArchiveEvent::Submitted { .. } | ArchiveEvent::Answered { .. }))
        });
        path.steps.extend(commands.map(step));
        path
    }

    fn follow_to(&mut self, node: NodeId, model: &Model<'_>, violation: &Violation) {
        let arrived_ms: Option<i64> = number_after(violation.statement(), "(arrival ");
        let is_followed = |row: &ArchivedReading| {
            row.message == violation.message
                && (row.message.is_some()
                    || (Some(row.arrived_ms) == arrived_ms
                        && violation.statement().contains(&format!("'{}'", row.topic))))
        };
        let (mut steps, mut last) = (Vec::new(), None);
        let until = violation.causes.last().map_or(0, |index| index + 1);
        for record in &model.history.records[..until] {
            if let EventKind::Archive(event) = &record.kind
                && let ArchiveEvent::Stored { node: whose, change, readings } = &**event
                && *whose == node
            {
                for row in readings.iter().filter(|row| is_followed(row)) {
                    let text = format!(
                        "node {node} {} (arrival {}, id {})",
                        describe(*change),
                        row.arrived_ms,
                        row.id
                    );
                    last = Some(format!("at {}: {text}", DisplaySeconds(record.at)));
                    steps.push(TraceStep::new(record.at, Some(node), StepRelevance::Own, text));
                }
            } else if let Some(text) = context(model, node, &record.kind) {
                steps.push(TraceStep::new(record.at, Some(node), StepRelevance::Context, text));
            }
        }
        let context_steps = steps.iter().filter(|it| it.role == StepRelevance::Context).count();
        let mut surplus = context_steps.saturating_sub(CONTEXT_STEPS_MAX);
        self.omitted += surplus;
        for step in steps {
            match step.role == StepRelevance::Context && surplus > 0 {
                true => surplus -= 1,
                false => self.steps.push(step),
            }
        }
        if arrived_ms.is_some() {
            self.summary.push(last.unwrap_or_else(|| format!("node {node} never stored the reading")));
        }
    }
}

/// Describes `event`, if it is a fault of the store of `node`, a restart, or a change of its copy's status.
fn context(model: &Model<'_>, node: NodeId, event: &EventKind) -> Option<String> {
    let (id, verb) = match event {
        EventKind::FaultStarted { fault } => (fault, "begins"),
        EventKind::FaultEnded { fault } => (fault, "ends"),
        EventKind::NodeDown { node: whose, .. } | EventKind::NodeUp { node: whose } if *whose == node => {
            return Some(event.to_string());
        }
        EventKind::Archive(archived) => {
            let is_own = matches!(**archived, ArchiveEvent::Status { node: whose, .. } if whose == node);
            return is_own.then(|| event.to_string());
        }
        _ => return None,
    };
    let what = match model.scenario.faults.iter().find(|it| it.id == *id)?.kind {
        FaultKind::ArchiveStore { node: whose, fault } if whose == node => format!("{fault:?}"),
        FaultKind::Wipe { node: whose } if whose == node => "its disk is erased".to_owned(),
        FaultKind::RestoreCopy { node: whose } if whose == node => "its directory is rolled back".to_owned(),
        _ => return None,
    };
    Some(format!("fault {id} {verb} in the store of node {node}: {what}"))
}

const fn describe(change: RowChange) -> &'static str {
    match change {
        RowChange::Recorded => "stores the reading from its queue",
        RowChange::Inserted => "inserts the reading in a repair or an import",
        RowChange::Returned => "regains the reading with an older file",
        RowChange::Purged => "purges the reading",
        RowChange::Damaged => "has the reading damaged by a fault",
        RowChange::Hidden => "has the reading hidden by a fault",
        RowChange::Lost => "loses the reading",
    }
}
