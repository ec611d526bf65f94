//! The simulated operator's admin requests to one broker process.

use super::commands::QueuedCommand;
use crate::backup::BackupReply;
use crate::history::{AdminEvent, FaultId};
use broker_core::Broker;
use broker_core::internal::admin::{self, AdminCommand, AdminOutcome, RequestId, SettingsChange};
use broker_core::internal::backup::{BackupRequest, CallError};
use broker_core::time::Instant;
use std::collections::BTreeMap;

/// The simulated operator's admin requests to one broker process. Each backup request is tagged with a
/// sequence number (`step`) that matches it with its response.
#[derive(Default)]
pub(crate) struct AdminRequests {
    /// The backup requests to submit in the next event loop iteration, each with its sequence number.
    pub(super) queued: Vec<(u64, BackupRequest)>,
    /// The latest submitted backup request. Responses to earlier requests are no longer awaited.
    submitted: Option<(u64, RequestId)>,
    response: Option<(u64, BackupReply)>,
    /// The settings changes to submit in the next event loop iteration.
    pub(super) queued_changes: Vec<SettingsChange>,
    /// The unanswered settings changes, each identified by the first key that it writes.
    changes: BTreeMap<RequestId, String>,
    /// The acknowledged settings changes: the first key that each writes, and the revision that includes it.
    pub(super) changed: Vec<(String, u64)>,
    /// The commands to execute in the next event loop iteration.
    pub(crate) commands: Vec<QueuedCommand>,
    /// The unanswered commands.
    faults: BTreeMap<RequestId, FaultId>,
    /// The records of commands that are not in the history yet.
    pub(crate) events: Vec<AdminEvent>,
}

impl AdminRequests {
    /// Submits the queued requests to the core.
    pub(super) fn submit(&mut self, broker: &mut dyn Broker, now: Instant) {
        for command in std::mem::take(&mut self.commands) {
            if command.must_wait(broker, now) {
                self.commands.push(command);
                continue;
            }
            let fault = command.fault;
            self.faults
                .extend(command.execute(broker, now, &mut self.events).map(|request| (request, fault)));
        }
        for change in self.queued_changes.drain(..) {
            let admin = admin::of_mut(broker).expect("only a core with settings is sent changes");
            let key = change.entries[0].0.clone();
            self.changes.insert(admin.submit(now, AdminCommand::ChangeSettings(change)), key);
        }
        for (step, request) in self.queued.drain(..) {
            match admin::of_mut(broker) {
                Some(admin) => {
                    self.submitted = Some((step, admin.submit(now, AdminCommand::Backup(request))));
                }
                None => {
                    let error = CallError::Fatal("this core cannot be administered".to_owned());
                    self.response = Some((step, Err(error)));
                }
            }
        }
    }

    /// Collects the results of admin requests from the broker core, after an event loop iteration.
    pub(super) fn collect(&mut self, broker: &mut dyn Broker) {
        if self.submitted.is_none() && self.changes.is_empty() && self.faults.is_empty() {
            return;
        }
        let outcomes = admin::of_mut(broker).expect("the core has accepted a request").take_outcomes();
        for (request, outcome) in outcomes {
            if let Some(fault) = self.faults.remove(&request) {
                let deleted =
                    |outcome| if let AdminOutcome::Deleted { sessions } = outcome { sessions } else { 0 };
                self.events.push(AdminEvent::Answered { fault, result: outcome.map(deleted) });
                continue;
            }
            if let (Some(key), Ok(AdminOutcome::Settings { revision })) =
                (self.changes.remove(&request), &outcome)
            {
                self.changed.push((key, *revision));
            }
            let Some((step, _)) = self.submitted.filter(|(_, awaited)| *awaited == request) else { continue };
            let response = outcome.map_err(CallError::Node).map(|outcome| match outcome {
                AdminOutcome::Backup(response) => response,
                other => panic!("a step of a backup has the outcome {other:?}"),
            });
            self.response = Some((step, response));
        }
    }

    /// Takes the response to the backup request with the sequence number `step`.
    pub(crate) fn take_response(&mut self, step: u64) -> Option<BackupReply> {
        self.response.take().filter(|(of, _)| *of == step).map(|(_, response)| response)
    }
}
