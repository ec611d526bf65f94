//! The operator's requests to one process.

use crate::backup::Response;
use broker_core::Broker;
use broker_core::internal::admin::{self, Command, Outcome, RequestId};
use broker_core::internal::backup::{BackupRequest, CallError};
use broker_core::time::Instant;

/// The requests, each with the step of the operator's command that sent it.
#[derive(Default)]
pub(super) struct AdminRequests {
    /// The requests for the next turn.
    queued: Vec<(u64, BackupRequest)>,
    /// The latest request. The operator has given up the earlier ones.
    submitted: Option<(u64, RequestId)>,
    response: Option<(u64, Response)>,
}

impl AdminRequests {
    pub(super) fn enqueue(&mut self, step: u64, request: BackupRequest) {
        self.queued.push((step, request));
    }

    /// Submits the queued requests to the core.
    pub(super) fn submit(&mut self, broker: &mut dyn Broker, now: Instant) {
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
        let Some((step, awaited)) = self.submitted else { return };
        let outcomes = admin::of_mut(broker).expect("the core has accepted a request").take_outcomes();
        if let Some((_, outcome)) = outcomes.into_iter().find(|(request, _)| *request == awaited) {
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
