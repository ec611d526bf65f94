//! Chooses the lines of the nodes' own logs that a report shows next to the violation.

use super::analysis::FailureAnalysis;
use super::format::{TEXT_MAX, seconds, shorten};
use super::{FailureStep, StepSource};
use crate::host::Node;
use crate::machine::{Event, InvocationCause, Machine};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// The maximum number of log lines in a report.
const LINES_MAX: usize = 10;

/// The latest log lines up to the violation, and the number of other lines up to then. Lines about the
/// requests that the violation names take precedence, and then lines of the nodes that it involves.
///
/// Empty if `steps` already shows every line.
pub(in crate::campaign) fn log<M: Machine>(
    run: &FailureAnalysis<'_, M>,
    steps: &[FailureStep],
) -> (Vec<String>, usize) {
    let requests = &run.violation.requests;
    let operations = run.outcome.history.operations();
    let asked = operations.iter().filter(|operation| requests.contains(&operation.id));
    let nodes: BTreeSet<Node> =
        asked.map(|operation| operation.node).chain(run.violation.nodes.clone()).collect();
    let answering: BTreeSet<usize> = requests.iter().filter_map(|id| Some(run.answers.get(id)?.1)).collect();
    let mut lines = Vec::new();
    for (index, call) in run.outcome.invocations.iter().enumerate().filter(|(_, call)| call.at <= run.seen_at)
    {
        let is_evidence = answering.contains(&index)
            || matches!(call.stimulus, InvocationCause::Request(id) if requests.contains(&id))
            || run.violating_invocation() == Some(index);
        for (at, text) in &call.log {
            lines.push((is_evidence, nodes.contains(&call.node), (*at, lines.len()), call.node, text));
        }
    }
    let is_log = |step: &&FailureStep| match step.of {
        StepSource::Record(index) => matches!(run.records[index].what, Event::Told { .. }),
        _ => false,
    };
    let total = lines.len();
    if steps.iter().filter(is_log).count() == total {
        return (Vec::new(), 0);
    }
    lines.sort_by_key(|line| Reverse(*line));
    lines.truncate(LINES_MAX);
    lines.sort_by_key(|line| line.2);
    let texts = lines.iter().map(|(_, _, (at, _), node, text)| {
        format!("{:>9}  node {node}: {}", seconds(*at), shorten(text, 2 * TEXT_MAX))
    });
    (texts.collect(), total - lines.len())
}
