//! Attributes failed attempts that do not name their device: handshakes, and logins with the identifier of
//! another device. The address identifies the device, unless several devices share it.

use super::DeviceView;
use super::diagnosis::{Diagnosis, ONE_OFF_RETIREMENT_MS, ProblemKind, RECOVERY_MS, is_repeated};
use super::entry::DiagnosedDevice;
use broker_core::internal::activity::{DeviceIncident, DeviceRecord, HANDSHAKE_RECORD_PREFIX, host_of};
use std::collections::HashMap;

pub(super) fn is_handshake_record(name: &str, record: &DeviceRecord) -> bool {
    !record.login.is_accepted && name.starts_with(HANDSHAKE_RECORD_PREFIX)
}

/// The last failure in a record of handshakes. An error explains more than a slightly later abort.
pub(super) fn last_failure(record: &DeviceRecord) -> Option<&DeviceIncident> {
    let error = record.last_refused_login.as_deref();
    error
        .filter(|error| record.last_seen_ms.saturating_sub(error.time_ms) < RECOVERY_MS)
        .or(record.last_disconnect.as_deref())
}

/// The attempt in a record that may belong to another device.
pub(super) fn find<'r>(
    view: &DeviceView<'r>,
    client: &str,
    record: &'r DeviceRecord,
) -> Option<Diagnosis<'r>> {
    if is_handshake_record(client, record) {
        return Some(Diagnosis::of_incident(ProblemKind::Handshake, last_failure(record)?, &record.login));
    }
    let (login, refusal) = (view.foreign_attempt(record)?, record.last_refused_login.as_ref()?);
    let owner = host_of(&record.login.address);
    let detail =
        format!("{}; it used the client identifier {client:?} of the device at {owner}", refusal.why);
    Some(Diagnosis { kind: ProblemKind::Refused, detail: detail.into(), time_ms: refusal.time_ms, login })
}

/// Moves each of the `attempts` to its device. Those that remain are unresolved, and have no known device.
pub(super) fn attribute<'r>(
    view: &DeviceView<'r>,
    attempts: &mut Vec<DiagnosedDevice<'r>>,
    devices: &mut [DiagnosedDevice<'r>],
) {
    if attempts.is_empty() {
        return;
    }
    // All members must reach the same result, although their tables have different orders.
    attempts.sort_by_key(|attempt| attempt.client);
    let mut by_host: HashMap<&str, Vec<&mut DiagnosedDevice<'r>>> =
        attempts.iter().map(|attempt| (attempt.host(), Vec::new())).collect();
    for device in devices.iter_mut().filter(|device| !device.is_replaced) {
        if let Some(neighbours) = by_host.get_mut(device.host()) {
            neighbours.push(device);
        }
    }
    by_host.values_mut().for_each(|neighbours| neighbours.sort_by_key(|device| device.user()));
    let last_login_ms = |neighbours: &[&mut DiagnosedDevice<'_>]| {
        neighbours.iter().map(|device| device.record.login.time_ms).max()
    };
    let last_logins_ms: HashMap<_, _> =
        by_host.iter().map(|(host, neighbours)| (*host, last_login_ms(neighbours))).collect();
    attempts.retain(|attempt| {
        let (Some(problem), Some(neighbours)) = (&attempt.problem, by_host.get_mut(attempt.host())) else {
            return false;
        };
        let candidates = match problem.kind {
            ProblemKind::Handshake => 0..neighbours.len(),
            _ => {
                neighbours.partition_point(|device| device.user() < attempt.user())
                    ..neighbours.partition_point(|device| device.user() <= attempt.user())
            }
        };
        let has_later_login = last_logins_ms[attempt.host()] > Some(problem.time_ms);
        !explain(view, attempt.record, problem, &mut neighbours[candidates], has_later_login)
    });
}

/// Joins the `problem` in `record` to the `candidates`. Returns whether it needs no row of its own.
/// `has_later_login` tells whether any user has since logged in from the address.
fn explain<'r>(
    view: &DeviceView<'r>,
    record: &DeviceRecord,
    problem: &Diagnosis<'r>,
    candidates: &mut [&mut DiagnosedDevice<'r>],
    has_later_login: bool,
) -> bool {
    let (errors, time_ms) = (record.history().errors, problem.time_ms);
    // Some health checks abort a handshake, so an abort only explains the absence of a device.
    let is_error = record.last_refused_login.as_ref().is_some_and(|error| error.time_ms == time_ms);
    let is_missing = |device: &DiagnosedDevice<'_>| {
        device.record.last_seen_ms < time_ms
            && device.problem.as_ref().is_some_and(|own| own.kind.is_absence())
    };
    let has_ceased = view.has_ceased(time_ms, errors.interval_ms);
    let is_repaired = match candidates {
        [device] => {
            let has_only_failed = is_error
                && device.record.last_seen_ms < errors.first_ms
                && !view.is_connected(device.record)
                && !view.is_retired(device.client, device.record);
            if is_missing(device) || has_only_failed {
                device.problem = Some(Diagnosis { login: &device.record.login, ..problem.clone() });
                return true;
            }
            has_ceased && has_recovered(device.record, time_ms)
        }
        _ if problem.kind == ProblemKind::Handshake => {
            let is_repaired = has_ceased
                && is_repeated(errors)
                && candidates.iter().any(|device| has_recovered(device.record, time_ms));
            for device in candidates.iter_mut().filter(|device| !is_repaired && is_missing(device)) {
                if let Some(own) = &mut device.problem {
                    own.detail =
                        format!("{}; a later handshake from its shared address failed", own.detail).into();
                }
            }
            is_repaired
        }
        _ => has_ceased && is_repeated(errors) && has_later_login,
    };
    !is_error || is_repaired || view.elapsed_ms(time_ms) > ONE_OFF_RETIREMENT_MS
}

/// Whether a device has logged in after a failure at `time_ms` that can have been its own. A device whose
/// connection worked throughout that time is only a neighbour.
fn has_recovered(record: &DeviceRecord, time_ms: u64) -> bool {
    let was_working = record.history().connections.iter().any(|close| {
        let last_packet_ms = close.time_ms.saturating_sub(close.usage.idle_ms.into());
        (last_packet_ms.saturating_sub(close.usage.active_ms.into())..last_packet_ms).contains(&time_ms)
    });
    record.login.time_ms > time_ms && !was_working
}
