//! The reference replica of a state machine. It only replays the committed log: it never restarts,
//! and never uses a snapshot.

use super::difference::FirstDifference;
use crate::history::{StateInvariant, StateViolation};
use broker_core::FeatureLevel;
use broker_core::ids::{LogIndex, ShardId};
use broker_core::internal::inspect::{self, StateView};
use broker_core::internal::markers::{self, BuggifyPoint, Marker, SimulationHooks};
use broker_core::internal::replication::local;
use broker_core::internal::shard::{Op, ShardState};
use broker_core::membership::{ClusterMetadata, META, ShardMap};
use bytes::Bytes;
use sans_io_sim::panics;
use std::collections::VecDeque;
use std::rc::Rc;

/// The number of recent states that are kept, so that a lagging replica needs no full replay.
const CHECKPOINTS_MAX: usize = 8;
/// The maximum length of a value in a message, in characters.
const VALUE_CHARS_MAX: usize = 240;

/// An owned state of a shard or of the meta group.
#[derive(Clone, Debug)]
pub(super) enum GroupStateMachine {
    Shard(Box<ShardState>),
    Meta(Box<ClusterMetadata>),
}

impl GroupStateMachine {
    /// Restores the snapshot of `group`. A shard's snapshot without chunks is the empty state.
    pub(super) fn restore(
        group: ShardId,
        placement: ShardMap,
        chunks: &[Bytes],
    ) -> Result<GroupStateMachine, String> {
        panics::guarded(|| match group {
            META => inspect::restore_meta(&chunks.concat())
                .map(|metadata| GroupStateMachine::Meta(Box::new(metadata)))
                .map_err(|error| error.to_string()),
            _ if chunks.is_empty() => {
                Ok(GroupStateMachine::Shard(Box::new(ShardState::new(group, placement))))
            }
            _ => ShardState::restore(chunks, placement)
                .map(|state| GroupStateMachine::Shard(Box::new(state)))
                .map_err(|error| error.to_string()),
        })?
    }

    pub(super) fn view(&self) -> StateView<'_> {
        match self {
            GroupStateMachine::Shard(state) => StateView::Shard(state),
            GroupStateMachine::Meta(metadata) => StateView::Meta(metadata),
        }
    }

    fn replay<'a>(&mut self, mut commands: impl Iterator<Item = &'a Bytes>) -> Result<(), String> {
        let _muted = markers::install(Rc::new(NoHooks));
        let mut effects = Vec::new();
        commands.try_for_each(|command| match self {
            GroupStateMachine::Shard(state) => {
                let entry = local::decode_entry(command).map_err(|_| "an entry cannot be decoded")?;
                state.apply(&entry, &mut effects);
                effects.clear();
                Ok(())
            }
            GroupStateMachine::Meta(metadata) => {
                inspect::apply_meta_entry(metadata, command).map(drop).map_err(|error| error.to_string())
            }
        })
    }
}

/// Hooks that do nothing, so that the markers that a replay reaches do not count as coverage of the run.
struct NoHooks;

impl SimulationHooks for NoHooks {
    fn reach(&self, _: Marker) {}

    fn buggify(&self, _: BuggifyPoint) -> bool {
        false
    }
}

/// The place in the log at which a state occurs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StatePosition {
    /// The state before the first entry.
    Initial,
    At(LogIndex),
}

/// The committed commands of one state machine, and its states at some indexes.
#[derive(Debug)]
pub(super) struct ReferenceReplay {
    /// The name of the state machine in violation messages.
    pub(super) name: String,
    initial: (LogIndex, GroupStateMachine),
    /// The command at each index after the initial state. `None` for entries that do not change the state.
    commands: Vec<Option<Bytes>>,
    /// Recent states, each of which has passed [`ShardState::check`].
    checkpoints: VecDeque<(LogIndex, GroupStateMachine)>,
}

impl ReferenceReplay {
    pub(super) fn new(name: String, index: LogIndex, state: GroupStateMachine) -> Self {
        ReferenceReplay { name, initial: (index, state), commands: Vec::new(), checkpoints: VecDeque::new() }
    }

    /// The last index of the log.
    pub(super) fn last(&self) -> LogIndex {
        LogIndex(self.initial.0.0 + self.commands.len() as u64)
    }

    pub(super) fn push(&mut self, command: Option<Bytes>) {
        self.commands.push(command);
    }

    /// Discards the commands after `last`, which a standalone node has lost in a crash.
    pub(super) fn truncate(&mut self, last: LogIndex) {
        self.commands.truncate(self.count_upto(last));
        self.checkpoints.retain(|(index, _)| *index <= last);
    }

    /// The state at `index`, which must not be beyond the log.
    pub(super) fn state_at(&mut self, index: LogIndex) -> Result<&GroupStateMachine, StateViolation> {
        if let Some(position) = self.checkpoints.iter().position(|(at, _)| *at == index) {
            return Ok(&self.checkpoints[position].1);
        }
        let earlier = self.checkpoints.iter().filter(|(at, _)| *at < index).max_by_key(|(at, _)| *at);
        let (from, mut state) = earlier.unwrap_or(&self.initial).clone();
        let commands = self.commands[self.count_upto(from)..self.count_upto(index)].iter().flatten();
        let name = &self.name;
        if let Some(command) = request_below_oldest_level(&state, commands.clone()) {
            let (oldest, operation) = (FeatureLevel::OLDEST_SERVED, operation_name(command));
            let message = format!("{name} serves below feature level {oldest}; it has logged {operation}");
            return Err(StateViolation::new(StateInvariant::LevelBeforeRequests, message));
        }
        panics::guarded(|| state.replay(commands)).and_then(|result| result).map_err(|error| {
            let message = format!("the log of {name} cannot be replayed up to index {index}; {error}");
            StateViolation::new(StateInvariant::ReplicasAgree, message)
        })?;
        if let Some(assertion) = failed_assertion(&state) {
            return Err(self.first_inconsistency(from, index, assertion));
        }
        if self.checkpoints.len() == CHECKPOINTS_MAX {
            self.checkpoints.pop_front();
        }
        self.checkpoints.push_back((index, state));
        Ok(&self.checkpoints[self.checkpoints.len() - 1].1)
    }

    /// Compares `found` with the state at `index`.
    pub(super) fn compare(
        &mut self,
        index: LogIndex,
        found: StateView<'_>,
    ) -> Result<Option<FirstDifference>, StateViolation> {
        Ok(match (self.state_at(index)?.view(), found) {
            (StateView::Shard(expected), StateView::Shard(found)) => expected
                .first_difference(found)
                .map(|(name, expected, found)| FirstDifference::between(name, expected, found)),
            (StateView::Meta(expected), StateView::Meta(found)) => {
                (expected != found).then(|| FirstDifference::between("directory", expected, found))
            }
            _ => unreachable!("a group has one kind of state"),
        })
    }

    /// Finds the index nearest to `near` whose state equals `found` in every field. Replays the whole log, so
    /// it is only for the explanation of a violation.
    pub(super) fn locate(&self, found: StateView<'_>, near: LogIndex) -> Option<StatePosition> {
        let equals = |state: &GroupStateMachine| match (state.view(), found) {
            (StateView::Shard(state), StateView::Shard(found)) => state.first_difference(found).is_none(),
            (StateView::Meta(state), StateView::Meta(found)) => state == found,
            _ => false,
        };
        let (first, mut state) = self.initial.clone();
        if equals(&state) {
            return Some(StatePosition::Initial);
        }
        let indexes = (first.0 + 1..).zip(&self.commands).map_while(|(index, command)| {
            panics::guarded(|| state.replay(command.iter())).ok()?.ok()?;
            Some(equals(&state).then_some(index))
        });
        indexes
            .flatten()
            .min_by_key(|index| index.abs_diff(near.0))
            .map(|index| StatePosition::At(LogIndex(index)))
    }

    /// Finds the entry that made the state inconsistent. The state at index `sound` is consistent, and the
    /// state at index `unsound` fails `assertion`.
    fn first_inconsistency(&self, sound: LogIndex, unsound: LogIndex, assertion: String) -> StateViolation {
        let mut state =
            self.checkpoints.iter().find(|(at, _)| *at == sound).unwrap_or(&self.initial).1.clone();
        let commands = &self.commands[self.count_upto(sound)..self.count_upto(unsound)];
        let first = (sound.0 + 1..).zip(commands).find_map(|(index, command)| {
            state.replay(command.iter()).ok()?;
            let assertion = failed_assertion(&state)?;
            let command = command.as_ref()?;
            let entry = local::decode_entry(command).ok()?;
            let assertion = format!("{assertion}; the entry is `{}`", abbreviate(&format!("{:?}", entry.op)));
            Some((index, operation_name(command), assertion))
        });
        let (index, operation, assertion) = first.unwrap_or((unsound.0, "unknown".to_owned(), assertion));
        let name = &self.name;
        let message = format!(
            "applying {operation} at index {index} leaves the state of {name} inconsistent; {assertion}"
        );
        StateViolation::new(StateInvariant::StateConsistent, message)
    }

    fn count_upto(&self, index: LogIndex) -> usize {
        usize::try_from(index.0.saturating_sub(self.initial.0.0))
            .expect("the log is in memory, so its indexes fit in usize")
    }
}

/// The name of the operation in an encoded shard entry.
pub(super) fn operation_name(command: &[u8]) -> String {
    let text = local::decode_entry(command).map_or_else(|_| String::new(), |entry| format!("{:?}", entry.op));
    text.chars().take_while(char::is_ascii_alphanumeric).collect()
}

/// The first request among the `commands` that follow `state`, if it precedes the shard's rise to
/// [`FeatureLevel::OLDEST_SERVED`].
fn request_below_oldest_level<'a>(
    state: &GroupStateMachine,
    commands: impl Iterator<Item = &'a Bytes>,
) -> Option<&'a Bytes> {
    let GroupStateMachine::Shard(state) = state else { return None };
    let mut level = state.level();
    for command in commands {
        if level >= FeatureLevel::OLDEST_SERVED {
            break;
        }
        match local::decode_entry(command).ok()?.op {
            Op::Level(raised) => level = raised,
            // A federated node configures its queues before the rise. No client requests a `Backlog` entry.
            Op::Boot(_) | Op::Lead(_) | Op::Backlog(_) => {}
            _ => return Some(command),
        }
    }
    None
}

/// The assertion of [`ShardState::check`] that `state` fails.
fn failed_assertion(state: &GroupStateMachine) -> Option<String> {
    let GroupStateMachine::Shard(state) = state else { return None };
    panics::guarded(|| state.check()).err().map(|panic| describe_assertion(&panic))
}

/// Puts the panic message of an assertion on one line. `assert_eq!` must have the found value on its left.
fn describe_assertion(panic: &str) -> String {
    let mut lines = panic.lines();
    let first = lines.next().unwrap_or_default();
    let Some(subject) = first.strip_prefix("assertion `left == right` failed: ") else {
        return first.to_owned();
    };
    let mut value = |side| {
        let text = lines.next().and_then(|line| line.trim_start().strip_prefix(side)).unwrap_or_default();
        abbreviate(text.rsplit_once(", at ").map_or(text, |(value, _location)| value))
    };
    let (found, expected) = (value("left: "), value("right: "));
    format!("mismatch in: {subject}; expected `{expected}`, found `{found}`")
}

fn abbreviate(text: &str) -> String {
    match text.char_indices().nth(VALUE_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_comparison_shows_both_values() {
        let long = "ü".repeat(VALUE_CHARS_MAX);
        let panic = panics::guarded(|| assert_eq!(None, Some(&long), "route")).unwrap_err();
        let cut = "ü".repeat(VALUE_CHARS_MAX - "Some(\"".len());
        assert_eq!(
            describe_assertion(&panic),
            format!("mismatch in: route; expected `Some(\"{cut}...`, found `None`")
        );
        let panic = panics::guarded(|| assert_eq!([1], [2], "count")).unwrap_err();
        assert_eq!(describe_assertion(&panic), "mismatch in: count; expected `[2]`, found `[1]`");
    }
}
