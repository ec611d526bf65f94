//! A failure, as people read it: why, the steps that led to it, and how to see it again.

use super::steps::Step;
use super::{case, drawing, steps};
use crate::machine::Machine;
use crate::machine::Outcome;
use crate::machine::Plan;
use crate::machine::{BuiltIn, Finding};
use crate::timeline::Timeline;
use crate::trace::TraceEvent;
use std::fmt::{self, Write as _};
use std::path::PathBuf;

/// What the events mean.
const LEGEND: &str = "\
# record: a line of the history        send [from, to, message]      arrive [to, from, message]
# asked [node, request]                answer [node, request]        synced [node] file
# link [node, peer, 1 up or 0 down]    start [node, life]            end [random numbers drawn]
";
/// How many events are listed at most.
const EVENTS_MAX: usize = 100_000;

/// A failing run.
#[non_exhaustive]
#[derive(Clone, Debug)]
pub struct Failure {
    /// The seed. `None` if the failure is of the campaign, and not of a run.
    pub seed: Option<u64>,
    /// The name of the violated invariant.
    pub invariant: &'static str,
    /// The same as `invariant`, except that built-in invariants have their names of release `0726505`.
    pub promise: &'static str,
    /// Why, in a sentence.
    pub because: String,
    /// What happened in the reduced run.
    pub steps: Vec<String>,
    /// How far the run was reduced.
    pub reduced: String,
    /// The reduced run, as a page for a browser.
    pub timeline: Timeline,
    /// Every event of the reduced run, one a line.
    pub events: String,
    /// The reduced run, for `SIM_CASE`.
    case: String,
}

impl Failure {
    pub(super) fn general(promise: &'static str, because: &str) -> Self {
        Failure {
            seed: None,
            invariant: promise,
            promise,
            because: because.to_owned(),
            steps: Vec::new(),
            reduced: String::new(),
            timeline: Timeline::default(),
            events: String::new(),
            case: String::new(),
        }
    }

    pub(super) fn new<M: Machine>(
        seed: u64,
        Finding { invariant, violation: because }: Finding,
        nodes: usize,
        plan: &Plan<M::Request>,
        outcome: &Outcome<M>,
        reduced: String,
    ) -> Self {
        let promise = released_name(invariant);
        let steps = steps::of(outcome, &because);
        let timeline = Timeline {
            title: format!("seed {seed}, made small"),
            replay: again("SIM_SEED", &seed.to_string()),
            reduced: (!reduced.is_empty()).then(|| reduced.clone()),
            ..drawing::timeline(nodes, outcome, &steps, format!("broken: {promise}"), &because)
        };
        Failure {
            seed: Some(seed),
            invariant,
            promise,
            because: because.message,
            steps: steps.iter().map(ToString::to_string).collect(),
            reduced,
            timeline,
            events: listed(&outcome.trace),
            case: case::written(seed, plan),
        }
    }

    /// The account, with the files that show more.
    pub(super) fn filed(&self) -> String {
        let mut text = self.to_string();
        let Some(seed) = self.seed else { return text };
        let (folder, page) = (folder(), self.timeline.page());
        let files = [
            ("timeline:  ", "html", &page),
            ("all events:", "txt", &self.events),
            ("run once:  ", "case", &self.case),
        ];
        for (name, kind, content) in files {
            let file = folder.join(format!("{}-{seed}.{kind}", name_of_the_test()));
            let written = std::fs::create_dir_all(&folder).and_then(|()| std::fs::write(&file, content));
            let file = file.display().to_string();
            let told = match written {
                Ok(()) if kind == "case" => again("SIM_CASE", &file),
                Ok(()) => file,
                Err(error) => format!("{file} can't be written: {error}"),
            };
            // Writing to a string cannot fail.
            let _ = writeln!(text, "{name} {told}");
        }
        text
    }
}

/// The name that released programs expect in [`Failure::promise`].
fn released_name(invariant: &'static str) -> &'static str {
    let renamed = [
        (BuiltIn::NoPanic.name(), "nothing panics"),
        (BuiltIn::Termination.name(), "the run comes to an end"),
        (BuiltIn::AnswersOwnRequests.name(), "nodes answer what they are asked"),
        (BuiltIn::Recovery.name(), "every node comes back"),
        (BuiltIn::Availability.name(), "every node answers in the end"),
        (super::checks::LINEARIZABILITY, "it answers as a single node would"),
    ];
    renamed.into_iter().find(|(name, _)| *name == invariant).map_or(invariant, |(_, released)| released)
}

/// All events in the order of time, with an explanation.
fn listed(events: &[TraceEvent]) -> String {
    let mut events: Vec<&TraceEvent> = events.iter().collect();
    events.sort_by_key(|event| event.at);
    let lines = events.into_iter().take(EVENTS_MAX).map(|event| told(event) + "\n");
    [LEGEND.to_owned()].into_iter().chain(lines).collect()
}

/// An event, in a line.
pub(super) fn told(event: &TraceEvent) -> String {
    let TraceEvent { at, kind, numbers, bytes, .. } = event;
    format!("{:.6} s {kind} {numbers:?} {}", at.as_nanos() as f64 / 1e9, String::from_utf8_lossy(bytes))
}

/// The command that runs this campaign again, with a variable. A test's thread has the name of the
/// test.
fn again(variable: &str, value: &str) -> String {
    match std::thread::current().name() {
        None | Some("main") => format!("the same command, with {variable}={value} before it"),
        Some(test) => format!("{variable}={value} cargo test {test}"),
    }
}

/// The name of the test, or of the program.
pub(super) fn name_of_the_test() -> String {
    let program = std::env::current_exe().unwrap_or_default();
    let program = program.file_stem().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    match std::thread::current().name() {
        None | Some("main") => program,
        Some(test) => test.replace("::", "-"),
    }
}

/// The folder for the files of failures: beside what cargo has built.
fn folder() -> PathBuf {
    // target/debug/deps/name-0123456789abcdef
    let program = std::env::current_exe().unwrap_or_default();
    let is_built =
        program.parent().is_some_and(|folder| folder.ends_with("deps") || folder.ends_with("examples"));
    let target = program.ancestors().nth(3).filter(|_| is_built);
    target.map_or_else(std::env::temp_dir, PathBuf::from).join("sim")
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>8.3} s  {}", self.at.as_nanos() as f64 / 1e9, self.text)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Failure { seed, promise, because, steps, reduced, timeline, .. } = self;
        writeln!(f, "broken: {promise}")?;
        writeln!(f, "because {because}")?;
        let Some(seed) = seed else { return Ok(()) };
        steps.iter().zip(1..).try_for_each(|(step, number)| writeln!(f, "{number:>3}. {step}"))?;
        if !reduced.is_empty() {
            writeln!(f, "\nseed {seed}, made small: {reduced}")?;
        }
        writeln!(f, "replay:     {}", timeline.replay)
    }
}
