//! The operator's requests to one process.

use crate::backup::Response;
use broker_core::Broker;
use broker_core::internal::admin::{self, Command, Outcome, RequestId, SettingsChange};
use broker_core::internal::backup::{BackupRequest, CallError};
use broker_core::time::Instant;
use std::collections::BTreeMap;

/// The operator's requests to one process. Backup requests carry the backup command's poll number.
#[derive(Default)]
pub(super) struct AdminRequests {
    /// The requests for the next turn.
    queued: Vec<(u64, BackupRequest)>,
    /// The latest request. The operator has given up the earlier ones.
    submitted: Option<(u64, RequestId)>,
    response: Option<(u64, Response)>,
    /// The changes of the settings for the next turn.
    pub(super) queued_changes: Vec<SettingsChange>,
    /// The first settings key that each unanswered change writes, which identifies the change.
    changes: BTreeMap<RequestId, String>,
    /// The first settings key of each acknowledged change, with the revision that includes the change.
    pub(super) changed: Vec<(String, u64)>,
}

impl AdminRequests {
    pub(super) fn enqueue(&mut self, step: u64, request: BackupRequest) {
        self.queued.push((step, request));
    }

    /// Submits the queued requests to the core.
    pub(super) fn submit(&mut self, broker: &mut dyn Broker, now: Instant) {
        for change in self.queued_changes.drain(..) {
            let admin = admin::of_mut(broker).expect("only a core with settings is sent changes");
            let key = change.entries[0].0.clone();
            self.changes.insert(admin.submit(now, Command::ChangeSettings(change)), key);
        }
        for (step, request) in self.queued.drain(..) {
            match admin::of_mut(broker) {
                Some(admin) => self.submitted = Some((step, admin.submit(now, Command::Backup(request)))),
                None => {
                    let error = CallError::Fatal("this core cannot be administered".to_owned());
                    self.response = Some((step, Err(error)));
                }
            }
        }
    }

    /// Collects the core's outcomes at the end of a turn.
    pub(super) fn collect(&mut self, broker: &mut dyn Broker) {
        if self.submitted.is_none() && self.changes.is_empty() {
            return;
        }
        let outcomes = admin::of_mut(broker).expect("the core has accepted a request").take_outcomes();
        for (request, outcome) in outcomes {
            if let (Some(key), Ok(Outcome::Settings { revision })) = (self.changes.remove(&request), &outcome)
            {
                self.changed.push((key, *revision));
            }
            let Some((step, _)) = self.submitted.filter(|(_, awaited)| *awaited == request) else { continue };
            let response = outcome.map_err(CallError::Node).map(|outcome| match outcome {
                Outcome::Backup(response) => response,
                other => panic!("a step of a backup has the outcome {other:?}"),
            });
            self.response = Some((step, response));
        }
    }

    /// Takes the response to the request of `step`.
    pub(super) fn take_response(&mut self, step: u64) -> Option<Response> {
        self.response.take().filter(|(of, _)| *of == step).map(|(_, response)| response)
    }
}
