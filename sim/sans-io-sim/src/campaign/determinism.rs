//! Detects nondeterminism by repeating runs, and reports the first step in which two runs differ.

use super::failure::command;
use super::steps::format::{TEXT_MAX, seconds, shorten};
use super::{Campaign, Failure};
use crate::machine::transcript::{RunTranscript, TranscriptEntry, TranscriptStep};
use crate::machine::{self, Machine, RunOptions, RunOutcome, RunPlan};
use crate::trace::{TraceEvent, TraceHash};
use std::collections::BTreeMap;

/// The name of the invariant that a nondeterministic machine violates.
pub(super) const DETERMINISM: &str = "the same seed gives the same run";
/// The number of repetitions that check a failing run for nondeterminism.
const REPETITIONS: usize = 4;
/// The length of an excerpt, and the part of it before the first difference: in characters for a text, and
/// in bytes for binary data.
const TEXT_EXCERPT: (usize, usize) = (TEXT_MAX, 30);
const BINARY_EXCERPT: (usize, usize) = (16, 4);

const SUSPECTS: &str = "\
The usual causes, in the machine or in a library that it calls:
  - the iteration order of a `HashMap` or `HashSet`, also in `Debug` text: use `BTreeMap` or `BTreeSet`
  - a real clock, such as `SystemTime::now` or `Instant::now`: use `io.wall_ms` or `io.now`
  - randomness from the system, such as `rand::random` or a UUID: use `io.random`
  - a `static`, a thread, a real file or a memory address: keep all state in the machine and `io.disk`";

/// The parts of a run that must be equal in each repetition.
pub(super) struct DeterminismBaseline {
    hash: TraceHash,
    transcript: RunTranscript,
}

/// The first difference between two runs, in words. `None` if only the engine's traces differ.
pub(super) struct RunDifference(Option<String>);

impl DeterminismBaseline {
    /// Takes the transcript out of `outcome`.
    pub(super) fn take<M: Machine>(outcome: &mut RunOutcome<M>) -> Self {
        DeterminismBaseline { hash: outcome.hash, transcript: std::mem::take(&mut outcome.transcript) }
    }

    pub(super) fn steps(&self) -> usize {
        self.transcript.steps.len()
    }
}

impl<M: Machine> Campaign<M> {
    /// Excludes written data from the comparison of repeated runs. Use this for a storage library that writes
    /// timestamps or random identifiers, and cannot be changed. A failure that depends on those bytes may not
    /// replay.
    #[must_use]
    pub fn allow_nondeterministic_writes(mut self) -> Self {
        self.compare_disk_calls = false;
        self
    }

    /// The options of a run that is compared with another run.
    pub(super) fn comparable(&self) -> RunOptions {
        RunOptions { transcribe: true, transcribe_disk: self.compare_disk_calls, ..RunOptions::default() }
    }

    /// Repeats `plan`, and compares the run with `baseline`.
    pub(super) fn repeat(
        &self,
        plan: &RunPlan<M::Request>,
        baseline: &DeterminismBaseline,
    ) -> Option<RunDifference> {
        let outcome = machine::run(&self.setup, plan, self.comparable());
        let text = first_difference(&baseline.transcript.steps, &outcome.transcript.steps);
        (text.is_some() || outcome.hash != baseline.hash).then_some(RunDifference(text))
    }

    /// Repeats `plan` several times, and returns the first difference between the runs.
    pub(super) fn find_difference(&self, plan: &RunPlan<M::Request>) -> Option<RunDifference> {
        let baseline = DeterminismBaseline::take(&mut machine::run(&self.setup, plan, self.comparable()));
        (0..REPETITIONS).find_map(|_| self.repeat(plan, &baseline))
    }

    /// The report of two runs of `plan` that differ.
    pub(super) fn nondeterminism(
        &self,
        seed: u64,
        plan: &RunPlan<M::Request>,
        difference: RunDifference,
    ) -> Failure {
        let text = difference.0.or_else(|| self.trace_difference(plan));
        let mut text =
            text.unwrap_or_else(|| "Further repetitions did not locate the difference.".to_owned());
        if let Some(finding) = self.judge(&self.perform(plan, false)) {
            let message = shorten(&finding.violation.message, 2 * TEXT_MAX);
            text += &format!("\n\nThis seed also violates \"{}\": {message}", finding.invariant);
        }
        let mut failure = failure(seed, &format!("two runs of seed {seed} differ. {text}"));
        if let Some(backend) = &self.setup.backend {
            failure.reason = failure.reason.replace(SUSPECTS, backend.determinism_advice());
        }
        failure
    }

    /// Describes the first trace event that differs between repetitions of `plan`.
    fn trace_difference(&self, plan: &RunPlan<M::Request>) -> Option<String> {
        let first = self.perform(plan, true);
        let second = (0..REPETITIONS).map(|_| self.perform(plan, true)).find(|run| run.hash != first.hash)?;
        let events = first.trace.iter().zip(&second.trace).find(|(one, other)| one.hash != other.hash)?;
        let entries =
            [events.0, events.1].map(|TraceEvent { at, kind, numbers, bytes, hash }| TranscriptEntry {
                action: format!("at {} {kind} {numbers:?}", seconds(*at)),
                hash: *hash,
                content: Some(bytes.clone()),
            });
        let [one, other] = contrast(entries.each_ref().map(Some));
        Some(format!("The first difference is in the trace:\n  first run:   {one}\n  second run:  {other}"))
    }
}

/// The report of a seed whose violation did not recur.
pub(super) fn flaky(seed: u64) -> Failure {
    failure(seed, &format!("seed {seed} failed once, but passed when it was repeated."))
}

fn failure(seed: u64, message: &str) -> Failure {
    let mut failure = Failure::general(DETERMINISM, &format!("{message}\n\n{SUSPECTS}"));
    failure.timeline.replay = command("SIM_SEED", &seed.to_string());
    failure
}

/// Describes the first step that differs between two transcripts.
fn first_difference(first: &[TranscriptStep], second: &[TranscriptStep]) -> Option<String> {
    let index = first_mismatch(first, second)?;
    let heading = format!("The first difference is in step {}", index + 1);
    let (one, other) = match [first.get(index), second.get(index)] {
        [Some(one), Some(other)]
            if (one.at, one.node, &one.input) == (other.at, other.node, &other.input) =>
        {
            (one, other)
        }
        steps => {
            let inputs = contrast(steps.map(|step| Some(&step?.input)));
            let [one, other] = [0, 1].map(|run| match steps[run] {
                Some(step) => format!("at {} node {} {}", seconds(step.at), step.node, inputs[run]),
                None => "has ended".to_owned(),
            });
            return Some(format!(
                "{heading}, whose input differs:\n  first run:   {one}\n  second run:  {other}\n\
                 All earlier outputs are equal, so also suspect a `Client`, a check, or a value whose \
                 `Debug` text omits a field."
            ));
        }
    };
    let position = first_mismatch(&one.outputs, &other.outputs)?;
    let [output, other_output] = contrast([one, other].map(|step| step.outputs.get(position)));
    let hint = if is_reordered(&one.outputs, &other.outputs) {
        "\nThe outputs of this step differ only in their order, which suggests a `HashMap` or `HashSet`."
    } else {
        ""
    };
    Some(format!(
        "{heading}, at {}:\n  input:       node {} {}\n  \
         first run:   {output}\n  second run:  {other_output}{hint}",
        seconds(one.at),
        one.node,
        describe(&one.input, &[])
    ))
}

/// The first index at which two lists differ, or at which only one of them has ended.
fn first_mismatch<T: PartialEq>(one: &[T], other: &[T]) -> Option<usize> {
    (0..one.len().max(other.len())).find(|index| one.get(*index) != other.get(*index))
}

/// Whether two lists of outputs consist of the same words, or bytes of binary data, in any order.
fn is_reordered(one: &[TranscriptEntry], other: &[TranscriptEntry]) -> bool {
    fn histogram(outputs: &[TranscriptEntry]) -> Option<BTreeMap<&[u8], usize>> {
        let mut counts = BTreeMap::new();
        let mut count = |item| *counts.entry(item).or_default() += 1;
        for output in outputs {
            for part in [output.action.as_bytes(), output.content.as_deref()?] {
                match as_text(part) {
                    Some(_) => part.split(|byte| !byte.is_ascii_alphanumeric()).for_each(&mut count),
                    None => part.chunks(1).for_each(&mut count),
                }
            }
        }
        Some(counts)
    }
    histogram(one).is_some_and(|counts| histogram(other) == Some(counts))
}

/// Describes two entries, each with the part of its content around their first difference.
fn contrast(entries: [Option<&TranscriptEntry>; 2]) -> [String; 2] {
    [0, 1].map(|run| {
        let other = entries[1 - run].and_then(|other| other.content.as_deref()).unwrap_or_default();
        entries[run].map_or_else(|| "has no further output".to_owned(), |entry| describe(entry, other))
    })
}

/// Describes `entry`. A long content is cut to the part around its first difference from `other`.
fn describe(entry: &TranscriptEntry, other: &[u8]) -> String {
    let action = shorten(&entry.action, TEXT_MAX);
    let Some(content) = &entry.content else { return format!("{action}: hash {:016x}", entry.hash) };
    if content.is_empty() {
        return action;
    }
    let excerpt = match (as_text(content), as_text(other)) {
        (Some(text), Some(other)) => {
            let (range, [before, after]) = window(&text, &other, TEXT_EXCERPT);
            format!("{before}{}{after}", shorten(&text[range].iter().collect::<String>(), TEXT_MAX))
        }
        _ => {
            let (range, [before, after]) = window(content, other, BINARY_EXCERPT);
            let is_whole = range.len() == content.len();
            let place = format!(" (from byte {} of {})", range.start, content.len());
            let hex: Vec<String> = content[range].iter().map(|byte| format!("{byte:02x}")).collect();
            format!("{before}{}{after}{}", hex.join(" "), if is_whole { "" } else { &place })
        }
    };
    format!("{action}: {excerpt}")
}

fn as_text(content: &[u8]) -> Option<Vec<char>> {
    let chars: Vec<char> = str::from_utf8(content).ok()?.chars().collect();
    chars.iter().all(|c| !c.is_control() || matches!(c, '\n' | '\t')).then_some(chars)
}

/// The range of `items` to show, and the ellipses before and after it.
fn window<T: PartialEq>(
    items: &[T],
    other: &[T],
    (len, lead): (usize, usize),
) -> (std::ops::Range<usize>, [&'static str; 2]) {
    let mismatch = first_mismatch(items, other).filter(|_| items.len().max(other.len()) > len);
    let start = mismatch.unwrap_or(0).saturating_sub(lead);
    let end = items.len().min(start + len);
    (start..end, [start > 0, end < items.len()].map(|is_cut| if is_cut { "..." } else { "" }))
}
