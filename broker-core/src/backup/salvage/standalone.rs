//! Replays the salvaged log of a standalone node, which may have gaps.

use super::TimeFormatter;
use crate::base::feature_level::FeatureLevel;
use crate::base::ids::Lsn;
use crate::base::time::WallTime;
use crate::replication::local::{self, RecordError};
use crate::shard::state::salvage::ReplayOutcome;
use crate::shard::{ShardEntry, ShardState};
use crate::wal::salvage::SalvagedWal;

/// The maximum number of times that the entries after a gap are replayed with another guess of the
/// number of sessions that the gap created.
const GUESSES_MAX: u32 = 16;

/// Consecutive entries, and the number of lost records before them.
struct ContiguousEntries {
    lost: u64,
    first: Lsn,
    entries: Vec<ShardEntry>,
}

/// Whether the directory belongs to a standalone or federated node, and not to a member.
pub(super) fn is_standalone(found: &SalvagedWal) -> bool {
    match &found.snapshot {
        Some(snapshot) => ShardState::check_snapshot(FeatureLevel::NEWEST, &snapshot.chunks).is_ok(),
        None => found.records.first().is_some_and(|record| local::decode(record).is_ok()),
    }
}

/// Returns the node's last state, and describes the lost records in `findings`.
pub(super) fn replay(
    found: SalvagedWal,
    format_time: TimeFormatter,
    findings: &mut Vec<String>,
) -> Result<ShardState, String> {
    let (mut state, mut previous) = match found.snapshot {
        Some(snapshot) => (
            ShardState::restore_standalone(&snapshot.chunks).map_err(|error| error.to_string())?,
            snapshot.upto,
        ),
        None => (ShardState::standalone(), Lsn(0)),
    };
    let mut runs: Vec<ContiguousEntries> = Vec::new();
    for record in found.records {
        let entry = match local::decode(&record) {
            Ok(entry) => entry,
            Err(error @ RecordError::Version(..)) => return Err(error.to_string()),
            Err(RecordError::Malformed(_)) => continue,
        };
        let lost = record.lsn.0 - previous.0 - 1;
        previous = record.lsn;
        match runs.last_mut() {
            Some(run) if lost == 0 => run.entries.push(entry),
            None if lost == 0 => drop(state.apply(&entry, &mut Vec::new())),
            _ => runs.push(ContiguousEntries { lost, first: record.lsn, entries: vec![entry] }),
        }
    }
    let (mut orphaned, first_guessed) = (0, state.next_session());
    for run in &runs {
        let until = run.entries.first().map(|entry| entry.at);
        findings.push(describe_gap(
            Lsn(run.first.0 - run.lost),
            Lsn(run.first.0 - 1),
            &state,
            until,
            format_time,
        ));
        orphaned += replay_after_gap(&mut state, run);
    }
    if found.last > previous {
        findings.push(describe_gap(previous.next(), found.last, &state, None, format_time));
    }
    if !runs.is_empty() {
        findings.push("the messages published after the first lost record are queued again, even if they were delivered".to_owned());
    }
    if state.next_session() > first_guessed {
        findings.push(
            "a session that began after the first lost record may have the subscriptions of another such \
             session; check them with `quorate sessions show`"
                .to_owned(),
        );
    }
    if orphaned > 0 {
        findings.push(format!(
            "{orphaned} later SUBSCRIBE requests belong to sessions that are lost, with their messages"
        ));
    }
    Ok(state)
}

/// Applies the entries of `run`, and returns the number of subscriptions without a session.
///
/// Sessions are numbered in the order of their creation. An entry that names a session beyond the
/// last one shows that the lost records created some, so the run is replayed with those skipped.
fn replay_after_gap(state: &mut ShardState, run: &ContiguousEntries) -> u64 {
    let before = state.clone();
    let (mut skipped, mut guesses) = (0, 1);
    'guess: loop {
        let mut orphaned = 0;
        state.skip_gap(skipped);
        for entry in &run.entries {
            match state.apply_after_gap(entry) {
                ReplayOutcome::Applied => {}
                ReplayOutcome::MissingSessions(more)
                    if more <= run.lost - skipped && guesses < GUESSES_MAX =>
                {
                    (*state, skipped, guesses) = (before.clone(), skipped + more, guesses + 1);
                    continue 'guess;
                }
                ReplayOutcome::MissingSessions(more) => {
                    state.skip_gap(more);
                    orphaned += u64::from(state.apply_after_gap(entry) != ReplayOutcome::Applied);
                }
                ReplayOutcome::OrphanedSubscription => orphaned += 1,
            }
        }
        return orphaned;
    }
}

/// Describes the lost records `first..=last`, which were written after the last entry of `state`
/// and before the shard time `until`.
fn describe_gap(
    first: Lsn,
    last: Lsn,
    state: &ShardState,
    until: Option<WallTime>,
    format_time: TimeFormatter,
) -> String {
    let utc = |time: WallTime| format_time(state.clock().wall(time));
    let since = (state.time() > WallTime::default()).then(|| format!(" after {}", utc(state.time())));
    let until =
        until.map(|time| format!("{} before {}", if since.is_some() { " and" } else { "" }, utc(time)));
    format!(
        "records {first} to {last} are lost, {} in all, written{}{}; each held one message, subscription, connection \
         or acknowledgement",
        last.0 - first.0 + 1,
        since.unwrap_or_default(),
        until.unwrap_or_default()
    )
}
