//! Diagnoses all devices together, and groups their problems.

use super::diagnosis::is_forgotten;
use super::entry::DiagnosedDevice;
use super::identifier::ParsedClientId;
use super::{DeviceView, attempts, succession};
use std::collections::HashMap;

/// The diagnosis of all records.
pub(super) struct FleetDiagnosis<'r> {
    pub(super) devices: Vec<DiagnosedDevice<'r>>,
    /// The failed attempts of unknown devices.
    pub(super) attempts: Vec<DiagnosedDevice<'r>>,
}

impl<'r> FleetDiagnosis<'r> {
    pub(super) fn new(view: &DeviceView<'r>) -> Self {
        let (mut devices, mut attempts) = (Vec::new(), Vec::new());
        for (client, record) in view.devices.iter() {
            let entry = |problem| DiagnosedDevice { client, record, problem, is_replaced: false };
            attempts.extend(attempts::find(view, client, record).map(|problem| entry(Some(problem))));
            if !attempts::is_handshake_record(client, record) {
                devices.push(entry(view.diagnose(client, record)));
            }
        }
        // A forgotten identifier still replaces its predecessors.
        succession::apply(view, &mut devices);
        devices.retain(|device| !is_forgotten(device.record) || view.is_connected(device.record));
        attempts::attribute(view, &mut attempts, &mut devices);
        FleetDiagnosis { devices, attempts }
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = &DiagnosedDevice<'r>> {
        self.devices.iter().chain(&self.attempts)
    }

    /// The entries with a problem, in unordered groups. Identifiers with at most one login form a group if
    /// they may be random, and have the same user, host and rejection.
    pub(super) fn problems(&self) -> Vec<Vec<&DiagnosedDevice<'r>>> {
        let (mut rows, mut groups) = (Vec::new(), HashMap::<_, Vec<_>>::new());
        for entry in self.entries() {
            match &entry.problem {
                Some(problem) if problem.kind.is_rejection() && entry.record.counts().connects <= 1 => {
                    // A denied topic can contain the identifier.
                    let cause = problem.detail.split_once(entry.client).unwrap_or((&problem.detail, ""));
                    groups.entry((entry.user(), entry.host(), problem.kind, cause)).or_default().push(entry);
                }
                Some(_) => rows.push(vec![entry]),
                None => {}
            }
        }
        for group in groups.into_values() {
            match group.iter().any(|entry| ParsedClientId::parse(entry.client).may_be_random()) {
                true => rows.push(group),
                false => rows.extend(group.into_iter().map(|entry| vec![entry])),
            }
        }
        rows
    }
}
