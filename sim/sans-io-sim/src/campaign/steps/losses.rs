//! Relates the data that a power loss undid to the outputs that depended on that data.

use super::analysis::FailureAnalysis;
use crate::disk::DataLoss;
use crate::fault::{InlineLabel, PointKind};
use crate::machine::{Event, Machine, RequestId};

/// The unsynced disk changes that a crash undid. `down` is the index of the crash's history record.
fn losses<'a, M: Machine>(run: &FailureAnalysis<'a, M>, down: usize) -> Vec<&'a DataLoss> {
    let losses = run.records[down + 1..].iter().map_while(|record| match &record.what {
        Event::DataLost { loss, .. } => Some(loss),
        _ => None,
    });
    losses.collect()
}

/// Describes the disk changes that the crash in record `down` undid, as a phrase to follow "the power loss".
/// `None` if the crash undid nothing.
pub(super) fn describe<M: Machine>(run: &FailureAnalysis<'_, M>, down: usize) -> Option<String> {
    let losses = losses(run, down);
    // Omit a file's lost creation if its rename was lost too: for a temporary file, only the rename matters.
    let is_renamed =
        |name| losses.iter().any(|loss| matches!(loss, DataLoss::Rename { from, .. } if from == name));
    let mut texts: Vec<String> = Vec::new();
    for loss in &losses {
        let text = loss.to_string();
        if !matches!(loss, DataLoss::Create { file } if is_renamed(file)) && !texts.contains(&text) {
            texts.push(text);
        }
    }
    (!texts.is_empty()).then(|| texts.join(", and "))
}

/// Finds the last message or answer that depended on a disk change which the crash in record `down` undid,
/// and returns its index in the trace. An output depends on a change if the same call into the node made
/// both.
pub(super) fn premature_output<M: Machine>(run: &FailureAnalysis<'_, M>, down: usize) -> Option<usize> {
    let (Event::Down { node, .. }, crashed_at) = (&run.records[down].what, run.records[down].at) else {
        return None;
    };
    let outputs = losses(run, down).into_iter().filter_map(|loss| {
        let (kind, file) = match loss {
            DataLoss::Write { file, .. } | DataLoss::Create { file } => (PointKind::DiskWrite, file),
            DataLoss::Rename { from: file, .. } | DataLoss::Remove { file } => (PointKind::DiskRename, file),
        };
        let label = InlineLabel::of_file(file);
        let mut changes = run.outcome.points.iter().filter(|(at, point)| {
            *at <= crashed_at && (point.node, point.kind, point.label) == (*node, kind, label)
        });
        let changed_at = changes.next_back()?.0;
        (0..run.outcome.trace.len()).rfind(|index| {
            let event = &run.outcome.trace[*index];
            let is_delivered = match (event.kind, &event.numbers[..]) {
                ("send", [_, _, number]) => {
                    run.messages.get(number).is_some_and(|it| it.handled_by.is_some())
                }
                ("answer", [_, id]) => run.answers.contains_key(&RequestId(*id as u32)),
                _ => false,
            };
            let call = || run.invocation_of_trace(*index).map(|call| &run.outcome.invocations[call]);
            is_delivered && call().is_some_and(|call| (call.node, call.at) == (*node, changed_at))
        })
    });
    outputs.max()
}
