//! The report of a failure: the violated invariant, its cause, the relevant steps, and how to repeat them.

use super::inspect::{ClusterState, RunRecording, StateTransition};
use super::steps::FailureAnalysis;
use super::steps::format::counted;
use super::{case, drawing, steps};
use crate::disk::CrashModel;
use crate::machine::{InvariantFailure, Machine, RunOutcome, RunPlan};
use crate::time::Instant;
use crate::timeline::Timeline;
use crate::trace::TraceEvent;
use std::fmt::{self, Write as _};
use std::path::PathBuf;

/// The header of the list of events.
const LEGEND: &str = "\
# send [from, to, message]    arrive [to, from, message]    asked [node, request]    answer [node, request]
# start, down [node, boot epoch, random draws]              fault, fault end [fault] applied [node, index]
# synced, sync failed, write failed [node] file             log [node]               end, wire [random draws]
";
/// The maximum length of the list of events.
const EVENTS_MAX: usize = 100_000;

/// A failing run, after shrinking. `Display` prints its report.
#[non_exhaustive]
#[derive(Clone, Debug)]
pub struct Failure {
    /// The seed of the failing run. `None` if the failure concerns the whole campaign rather than one run.
    pub seed: Option<u64>,
    /// The name of the violated invariant.
    pub invariant: &'static str,
    /// The message of the check that failed.
    pub reason: String,
    /// The likely causes of the failure, in sentences: lost data, disk errors, crashes, changes of roles,
    /// late messages and diverging replicas.
    pub cause: Vec<String>,
    /// The events that are most relevant to the failure, as text. They include every fault of the run.
    pub steps: Vec<String>,
    /// The sizes of the run before and after shrinking.
    pub reduced: String,
    /// The run as a sequence diagram, which can be rendered as an HTML page.
    pub timeline: Timeline,
    /// Every event of the trace, one on each line.
    pub events: String,
    /// The run's faults and requests as JSON, in the file format that `SIM_CASE` replays.
    pub(super) case: String,
    /// The time at which the violation became visible.
    pub(super) seen_at: Instant,
    /// For each event in `steps`, a second line of the report: the node's state or its changes. May be empty.
    details: Vec<String>,
    /// The number of events that `steps` leaves out.
    hidden: usize,
    /// The last lines that the nodes logged up to the violation, and the number of their other lines.
    log: (Vec<String>, usize),
    recording: RunRecording,
}

impl Failure {
    /// Every step of the run, with the fields of [`Machine::describe`] that it changed. Only the first
    /// 100,000 inputs of nodes are included.
    pub fn transitions(&self) -> &[StateTransition] {
        &self.recording.transitions
    }

    /// The state of all nodes after the steps up to and including `at`. A time after the end of the run
    /// gives the final state.
    pub fn state_at(&self, at: Instant) -> ClusterState {
        self.recording.state_at(at)
    }

    /// A failure of the campaign as a whole, which no single run caused.
    pub(super) fn general(invariant: &'static str, reason: &str) -> Self {
        Failure {
            seed: None,
            invariant,
            reason: reason.to_owned(),
            cause: Vec::new(),
            steps: Vec::new(),
            reduced: String::new(),
            timeline: Timeline::default(),
            events: String::new(),
            case: String::new(),
            seen_at: Instant::ZERO,
            details: Vec::new(),
            hidden: 0,
            log: (Vec::new(), 0),
            recording: RunRecording::default(),
        }
    }

    pub(super) fn new<M: Machine>(
        seed: u64,
        InvariantFailure { invariant, violation }: InvariantFailure,
        nodes: usize,
        plan: &RunPlan<M::Request>,
        outcome: &RunOutcome<M>,
        reduced: String,
    ) -> Self {
        let run = FailureAnalysis::new(outcome, &violation, &plan.faults);
        let (steps, hidden) = steps::of(&run);
        let cause = steps::cause(&run);
        let timeline = Timeline {
            title: format!("seed {seed}, shrunk"),
            replay: command("SIM_SEED", &seed.to_string()),
            reduced: (!reduced.is_empty()).then(|| reduced.clone()),
            ..drawing::timeline(&run, nodes, &steps, format!("violated: {invariant}"), &cause)
        };
        Failure {
            seed: Some(seed),
            invariant,
            reason: violation.message.clone(),
            cause,
            steps: steps.iter().map(ToString::to_string).collect(),
            reduced,
            timeline,
            events: list_events(&outcome.trace),
            case: case::written(seed, plan),
            seen_at: run.seen_at,
            log: steps::log(&run, &steps),
            details: steps.into_iter().map(|step| step.detail).collect(),
            hidden,
            recording: RunRecording::new(&run, nodes),
        }
    }

    /// Writes the HTML timeline, the event list and the replay file. Returns the report with their paths.
    pub(super) fn with_files(&self) -> String {
        let mut text = self.to_string();
        let Some(seed) = self.seed else { return text };
        let (folder, page) = (folder(), self.timeline.page());
        let files = [
            ("timeline:  ", "html", &page),
            ("all events:", "txt", &self.events),
            ("run once:  ", "case", &self.case),
        ];
        for (name, extension, content) in files {
            let file = folder.join(format!("{}-{seed}.{extension}", name_of_the_test()));
            let written = std::fs::create_dir_all(&folder).and_then(|()| std::fs::write(&file, content));
            let file = file.display().to_string();
            let line = match written {
                Ok(()) if extension == "case" => command("SIM_CASE", &file),
                Ok(()) => file,
                Err(error) => format!("cannot write {file}: {error}"),
            };
            // Writing to a string cannot fail.
            let _ = writeln!(text, "{name} {line}");
        }
        text + "inspect:    add SIM_STEP=1 (every step), SIM_AT=1.25s (state at a time) or SIM_WHY=1 (decisive moment)\n"
    }
}

/// All events in the order of time, after a legend.
fn list_events(events: &[TraceEvent]) -> String {
    let mut events: Vec<&TraceEvent> = events.iter().collect();
    events.sort_by_key(|event| event.at);
    let lines = events.into_iter().take(EVENTS_MAX).map(|event| format_event(event) + "\n");
    [LEGEND.to_owned()].into_iter().chain(lines).collect()
}

/// One event of the trace, on one line.
fn format_event(event: &TraceEvent) -> String {
    let TraceEvent { at, kind, numbers, bytes, .. } = event;
    format!("{:.6} s {kind} {numbers:?} {}", at.as_nanos() as f64 / 1e9, String::from_utf8_lossy(bytes))
}

/// The shell command that reruns this test with `variable` set. The test's name comes from its thread.
pub(crate) fn command(variable: &str, value: &str) -> String {
    let model = CrashModel::command_prefix();
    match std::thread::current().name() {
        None | Some("main") => format!("the same command, with {model}{variable}={value} before it"),
        Some(test) => format!("{model}{variable}={value} cargo test {test}"),
    }
}

/// The name of the test, or of the program.
pub(crate) fn name_of_the_test() -> String {
    let program = std::env::current_exe().unwrap_or_default();
    let program = program.file_stem().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    match std::thread::current().name() {
        None | Some("main") => program,
        Some(test) => test.replace("::", "-"),
    }
}

/// The folder for the files of failures: `target/sim`, or `sim` in the temporary folder.
pub(crate) fn folder() -> PathBuf {
    // A test executable has a path like `target/debug/deps/name-0123456789abcdef`.
    let program = std::env::current_exe().unwrap_or_default();
    let is_built =
        program.parent().is_some_and(|folder| folder.ends_with("deps") || folder.ends_with("examples"));
    let target = program.ancestors().nth(3).filter(|_| is_built);
    target.map_or_else(std::env::temp_dir, PathBuf::from).join("sim")
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "violated: {}", self.invariant)?;
        writeln!(f, "because {}", self.reason)?;
        let Some(seed) = self.seed else {
            let replay = &self.timeline.replay;
            return if replay.is_empty() { Ok(()) } else { writeln!(f, "\nreplay:     {replay}") };
        };
        if !self.cause.is_empty() {
            writeln!(f, "\ncause:")?;
            self.cause.iter().try_for_each(|sentence| writeln!(f, "  - {sentence}"))?;
        }
        match self.hidden {
            0 => writeln!(f, "\nsteps:")?,
            hidden => writeln!(f, "\nsteps ({hidden} less relevant events omitted):")?,
        }
        for (index, step) in self.steps.iter().enumerate() {
            writeln!(f, "{:>3}. {step}", index + 1)?;
            if let Some(detail) = self.details.get(index).filter(|detail| !detail.is_empty()) {
                writeln!(f, "{:18}{detail}", "")?;
            }
        }
        match &self.log {
            (lines, _) if lines.is_empty() => {}
            (_, 0) => writeln!(f, "\nlog up to the violation:")?,
            (_, omitted) => {
                writeln!(f, "\nlog up to the violation ({} omitted):", counted(*omitted, "line"))?;
            }
        }
        self.log.0.iter().try_for_each(|line| writeln!(f, "     {line}"))?;
        let states = self.state_at(self.seen_at).summary();
        if !states.is_empty() {
            writeln!(f, "\nstate at the violation (without fields that are equal on all nodes):")?;
            states.iter().try_for_each(|line| writeln!(f, "  {line}"))?;
        }
        writeln!(f)?;
        if !self.reduced.is_empty() {
            writeln!(f, "seed {seed}, shrunk: {}", self.reduced)?;
        }
        writeln!(f, "replay:     {}", self.timeline.replay)
    }
}
