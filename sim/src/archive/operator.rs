//! The operator of the archive, who runs commands concurrently, keeps a backup, and records the results.

use super::command::{CommandState, Progress, Submission};
use super::file::{ArchiveFile, reading};
use crate::context::SimContext;
use crate::history::{ArchiveAnswer, ArchiveEvent, EventKind};
use crate::scenario::ArchiveCommand;
use broker_core::ids::NodeId;
use broker_core::internal::archive::{ArchiveRequest, ArchiveResult};
use broker_core::time::Duration;
use sans_io_sim::rng::RngStream;
use std::collections::{BTreeMap, BTreeSet};

/// The longest pause between two requests of a command. It lets faults fall inside the command.
const PAUSE_US_MAX: u64 = 40_000;
/// A request's number has the ID of its command above this many bits.
const SEQUENCE_BITS: u32 = 32;

pub(crate) struct ArchiveOperator {
    pub(crate) rng: RngStream,
    submitted: u32,
    running: BTreeMap<u32, RunningCommand>,
    failed: BTreeSet<u32>,
    backup: Option<ArchiveFile>,
}

struct RunningCommand {
    node: NodeId,
    state: CommandState,
    /// The request that waits for the end of a pause, with its number.
    next: Option<(u64, ArchiveRequest)>,
}

impl ArchiveOperator {
    pub(crate) fn new(seed: u64) -> Self {
        let rng = RngStream::new(seed, "archive operator");
        ArchiveOperator { rng, submitted: 0, running: BTreeMap::new(), failed: BTreeSet::new(), backup: None }
    }

    /// Issues `command` at `node`, whose policy has the ID `data_set`. Returns the ID of the command.
    pub(crate) fn submit(
        &mut self,
        context: &mut SimContext,
        (node, wall_ms): (NodeId, i64),
        data_set: Option<String>,
        command: ArchiveCommand,
    ) -> u32 {
        let id = self.submitted;
        self.submitted += 1;
        let submission = Submission { id, request: u64::from(id) << SEQUENCE_BITS, wall_ms, data_set };
        let started = match command {
            ArchiveCommand::Backup if self.running.values().any(|it| it.state.is_backup()) => {
                Err("another backup is running".to_owned())
            }
            _ => submission.start(&command, self.backup.as_ref()),
        };
        let imported = submission.imported_rows(&command).iter().map(reading).collect();
        let event = ArchiveEvent::Submitted { id, node, wall_ms, command, imported };
        context.record(EventKind::Archive(Box::new(event)));
        match started {
            Ok((state, request)) => {
                self.running
                    .insert(id, RunningCommand { node, state, next: Some((submission.request, request)) });
            }
            Err(error) => self.answer(context, id, Err(error)),
        }
        id
    }

    /// The next request of the command `id`, with its number.
    pub(crate) fn take_request(&mut self, id: u32) -> Option<(u64, ArchiveRequest)> {
        self.running.get_mut(&id)?.next.take()
    }

    /// Handles the response to `request`. If its command continues, returns its ID and the pause until then.
    pub(crate) fn on_response(
        &mut self,
        context: &mut SimContext,
        request: u64,
        result: ArchiveResult,
    ) -> Option<(u32, Duration)> {
        let id = (request >> SEQUENCE_BITS) as u32;
        let command = self.running.get_mut(&id)?;
        let response = result.map_err(|error| error.to_string());
        match response.and_then(|response| command.state.advance(response, &mut self.backup)) {
            Ok(Progress::Request(next)) => {
                command.next = Some((request + 1, next));
                return Some((id, Duration::from_micros(self.rng.below(PAUSE_US_MAX))));
            }
            Ok(Progress::Done(answer)) => self.answer(context, id, Ok(answer)),
            Err(error) => self.answer(context, id, Err(error)),
        }
        None
    }

    /// Notes that the store of `node` has produced output for the command `id`.
    pub(crate) fn on_served(&mut self, id: u32, node: NodeId) {
        if let Some(CommandState::Export { sources, .. }) = self.running.get_mut(&id).map(|it| &mut it.state)
        {
            sources.retain(|source| *source != node);
            sources.push(node);
        }
    }

    /// Fails the commands of a node that has stopped.
    pub(crate) fn on_stopped(&mut self, context: &mut SimContext, node: NodeId) {
        let ids: Vec<u32> =
            self.running.iter().filter(|(_, it)| it.node == node).map(|(id, _)| *id).collect();
        for id in ids {
            self.answer(context, id, Err(format!("node {node} has stopped")));
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.running.is_empty()
    }

    pub(crate) fn has_failed(&self, id: u32) -> bool {
        self.failed.contains(&id)
    }

    fn answer(&mut self, context: &mut SimContext, id: u32, result: Result<ArchiveAnswer, String>) {
        self.running.remove(&id);
        if result.is_err() {
            self.failed.insert(id);
        }
        context.record(EventKind::Archive(Box::new(ArchiveEvent::Answered { id, result })));
    }
}
