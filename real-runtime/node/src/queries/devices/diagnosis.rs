//! Derives a device's most probable problem from its own record.

use super::DeviceView;
use super::identifier::ParsedClientId;
use broker_core::codec::ReasonCode;
use broker_core::ids::NodeId;
use broker_core::internal::activity::{
    CONNECTIONS_MAX, ClosedConnection, ConnectionTraffic, DeviceIncident, DeviceRecord, ErrorStreak,
    LoginAttempt, host_of, is_client_error,
};
use quorate_common::duration;
use std::borrow::Cow;

/// At the latest, an incident is over once the device has been active for this long without a repetition.
pub(super) const RECOVERY_MS: u64 = 600_000;
/// A device that has not been seen for this long counts as retired.
const RETIREMENT_MS: u64 = 7 * 86_400_000;
/// The same for a client that has come only once, such as a script with a random identifier.
pub(super) const ONE_OFF_RETIREMENT_MS: u64 = 3_600_000;
/// A battery device normally sends its last packet within this time after it connects.
const WAKE_MS: u32 = 10_000;
/// A connection that has sent a packet this recently is alive. Paho reconnects after a second.
const ALIVE_MS: u32 = 1_500;
/// The longest pause between the connections of a reboot loop, or of two devices with one identifier.
pub(super) const LOOP_PAUSE_MAX_MS: u64 = 120_000;
/// A client with fewer messages is not expected to send more.
pub(super) const REGULAR_PUBLISHES_MIN: u64 = 5;

/// A class of problems.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum ProblemKind {
    Handshake,
    Refused,
    DuplicateId,
    /// The broker has closed the connection for an error of the client.
    Closed,
    Denied,
    RebootLoop,
    /// The connection has timed out, or its node is unreachable or has restarted.
    Lost,
    Dropped,
    Silent,
}

/// A reason why a device does not work.
#[derive(Clone, Debug)]
pub(super) struct Diagnosis<'r> {
    pub(super) kind: ProblemKind,
    pub(super) detail: Cow<'r, str>,
    /// The time of the last incident.
    pub(super) time_ms: u64,
    /// The login or attempt that has the problem.
    pub(super) login: &'r LoginAttempt,
}

impl ProblemKind {
    pub(super) fn name(self) -> &'static str {
        match self {
            ProblemKind::Handshake => "handshake",
            ProblemKind::Refused => "refused",
            ProblemKind::DuplicateId => "duplicate_id",
            ProblemKind::Closed | ProblemKind::Lost => "disconnected",
            ProblemKind::Denied => "denied",
            ProblemKind::RebootLoop => "reboot_loop",
            ProblemKind::Dropped => "dropped",
            ProblemKind::Silent => "silent",
        }
    }

    /// Whether the device is merely missing, so that another record may hold the cause.
    pub(super) fn is_absence(self) -> bool {
        matches!(self, ProblemKind::Lost | ProblemKind::Silent)
    }

    /// Whether the broker has rejected something that the device has sent.
    pub(super) fn is_rejection(self) -> bool {
        matches!(self, ProblemKind::Refused | ProblemKind::Closed | ProblemKind::Denied)
    }
}

impl<'r> Diagnosis<'r> {
    pub(super) fn of_incident(
        kind: ProblemKind,
        incident: &'r DeviceIncident,
        login: &'r LoginAttempt,
    ) -> Self {
        Diagnosis { kind, detail: Cow::Borrowed(&incident.why), time_ms: incident.time_ms, login }
    }

    fn new(kind: ProblemKind, record: &'r DeviceRecord, time_ms: u64, detail: String) -> Self {
        Diagnosis { kind, detail: detail.into(), time_ms, login: &record.login }
    }
}

impl<'r> DeviceView<'r> {
    /// The first applicable problem, causes before their symptoms.
    pub(super) fn diagnose(&self, client: &str, record: &'r DeviceRecord) -> Option<Diagnosis<'r>> {
        if self.is_retired(client, record) {
            return None;
        }
        let error = |kind, incident: &'r Option<Box<DeviceIncident>>| {
            let incident = incident.as_deref().filter(|one| self.is_unresolved(record, one))?;
            Some(Diagnosis::of_incident(kind, incident, &record.login))
        };
        self.refusal(record)
            .or_else(|| self.duplicate(record))
            .or_else(|| error(ProblemKind::Closed, &record.last_disconnect))
            .or_else(|| error(ProblemKind::Denied, &record.last_denial))
            .or_else(|| self.reboot_loop(&[record]))
            .or_else(|| self.lost_connection(record))
            .or_else(|| self.missed_messages(record))
            .or_else(|| self.silence(client, record).and_then(|silence| self.confirm(record, silence)))
    }

    pub(super) fn is_retired(&self, client: &str, record: &DeviceRecord) -> bool {
        let dropped_ms = record.last_drop.as_ref().map_or(0, |last| last.time_ms);
        let absent_ms = self.elapsed_ms(self.active_ms(record).max(dropped_ms));
        let is_one_off = || match record.counts().connects {
            0 => !is_repeated(record.history().errors) && ParsedClientId::parse(client).may_be_random(),
            _ => has_left_after_one_login(record),
        };
        is_forgotten(record)
            || absent_ms > RETIREMENT_MS
            || (absent_ms > ONE_OFF_RETIREMENT_MS && dropped_ms == 0 && is_one_off())
    }

    /// Whether something that happened every `interval_ms` has been absent three times since `last_ms`.
    pub(super) fn has_ceased(&self, last_ms: u64, interval_ms: u64) -> bool {
        self.elapsed_ms(last_ms) >= (3 * interval_ms).max(5_000)
    }

    /// The last refused attempt, if it came from another device than the one that owns the identifier.
    pub(super) fn foreign_attempt(&self, record: &'r DeviceRecord) -> Option<&'r LoginAttempt> {
        let (attempt, own) = (refused_attempt(record)?, &record.login);
        let has_published_meanwhile = self.is_connected(record)
            && published_ms(record) > record.history().errors.first_ms.max(own.time_ms);
        let differences = [attempt.user != own.user, host_of(&attempt.address) != host_of(&own.address)];
        match differences {
            [true, true] => true,
            [false, false] => false,
            _ => has_published_meanwhile && attempt.time_ms > own.time_ms,
        }
        .then_some(attempt)
    }

    /// Detects short connections that end without DISCONNECT. A battery device has those too, so they must
    /// also lack the device's usual messages. `records` are those of one device, oldest first.
    pub(super) fn reboot_loop(&self, records: &[&'r DeviceRecord]) -> Option<Diagnosis<'r>> {
        let closes =
            || records.iter().rev().flat_map(|record| &record.history().connections).take(CONNECTIONS_MAX);
        let (record, last_ms) = (*records.last()?, closes().next()?.time_ms);
        let first_ms = closes().nth(CONNECTIONS_MAX - 1)?.time_ms;
        let interval_ms = last_ms.saturating_sub(first_ms) / (CONNECTIONS_MAX as u64 - 1);
        if !closes().all(is_unclean)
            || interval_ms > LOOP_PAUSE_MAX_MS
            || self.has_ceased(last_ms, interval_ms)
        {
            return None;
        }
        let busiest = records.iter().map(|record| record.history().busiest).max()?;
        let connects: u64 = records.iter().map(|record| record.counts().connects).sum();
        // One long connection among many wakes, as for a firmware update, is not the usual behaviour.
        let stays_connected = u64::from(busiest.active_ms) >= (3 * interval_ms).max(WAKE_MS.into())
            && 4 * u64::from(busiest.publishes) >= connects;
        let is_empty =
            |usage: ConnectionTraffic| usage.publishes == 0 && (busiest.publishes > 0 || !usage.may_receive);
        let is_cut_short = |usage: ConnectionTraffic| {
            usage.publishes <= busiest.publishes / 5 && usage.active_ms <= busiest.active_ms / 5
        };
        // A device that reports only changes has wakes without a message.
        let is_overdue = records
            .iter()
            .rev()
            .find_map(|record| record.last_publish.as_ref())
            .is_none_or(|last| self.elapsed_ms(last.time_ms) > 2 * last.interval_ms);
        let symptom = if is_overdue && closes().all(|close| is_empty(close.usage)) {
            "publishes nothing"
        } else if stays_connected && closes().all(|close| is_cut_short(close.usage)) {
            "used to stay connected"
        } else {
            return None;
        };
        let detail = format!(
            "it reconnects every {} without DISCONNECT, and {symptom}; check its power, signal and firmware",
            format_interval(interval_ms)
        );
        Some(Diagnosis::new(ProblemKind::RebootLoop, record, last_ms, detail))
    }

    fn refusal(&self, record: &'r DeviceRecord) -> Option<Diagnosis<'r>> {
        let refusal = record.last_refused_login.as_deref().filter(|one| is_client_error(one.code))?;
        let is_last_login = !record.login.is_accepted || refusal.time_ms > record.login.time_ms;
        if !is_last_login
            || !self.is_recent(record, refusal.time_ms)
            || self.foreign_attempt(record).is_some()
        {
            return None;
        }
        let attempt = refused_attempt(record).unwrap_or(&record.login);
        let mut problem = Diagnosis::of_incident(ProblemKind::Refused, refusal, attempt);
        if let Some(user) = attempt.user.as_ref().filter(|_| attempt.user != record.login.user) {
            problem.detail = format!("{}; it sent the user name {user:?}", refusal.why).into();
        }
        Some(problem)
    }

    /// Detects takeovers of live connections. A device that wakes takes over its own dead connection.
    fn duplicate(&self, record: &'r DeviceRecord) -> Option<Diagnosis<'r>> {
        let ([last_ms, _, first_ms], history) = (record.takeovers_ms, record.history());
        let is_repaired = published_ms(record) > last_ms
            && self.has_ceased(last_ms, last_ms.saturating_sub(first_ms).max(WAKE_MS.into()));
        if !self.is_recent(record, first_ms) || is_repaired {
            return None;
        }
        let takeovers =
            || history.connections.iter().filter(|close| close.code == ReasonCode::SessionTakenOver.code());
        let was_alive = |close: &&ClosedConnection| {
            let ConnectionTraffic { publishes, active_ms, idle_ms, may_receive } = close.usage;
            let had_no_turn =
                publishes == 0 && !may_receive && idle_ms < WAKE_MS && record.last_publish.is_none();
            idle_ms < ALIVE_MS.max(active_ms / 2) || had_no_turn
        };
        let hosts_alternate = takeovers().count() == CONNECTIONS_MAX
            && last_ms.saturating_sub(first_ms) < LOOP_PAUSE_MAX_MS
            && history.connections.windows(3).all(|three| {
                three[0].host_hash == three[2].host_hash && three[0].host_hash != three[1].host_hash
            });
        // A record from feature level 4 has only the times of takeovers.
        let is_duplicate =
            hosts_alternate || takeovers().filter(was_alive).count() >= 3 || history.connections.is_empty();
        is_duplicate.then(|| {
            let host = host_of(&record.login.address);
            let place = match history.taken_over.as_ref().map(|(_, address)| host_of(address)) {
                Some(other) if other != host => {
                    format!("at {} and {}", host.min(other), host.max(other))
                }
                _ => format!("or one reconnects without disconnecting, at {host}"),
            };
            let detail = format!("two devices use this client identifier, {place}");
            Diagnosis::new(ProblemKind::DuplicateId, record, last_ms, detail)
        })
    }

    fn lost_connection(&self, record: &'r DeviceRecord) -> Option<Diagnosis<'r>> {
        if self.is_connected(record) || sleeps(record) {
            return None;
        }
        if let Some(node) = record.connected_to(&[NodeId(record.login.node)]) {
            let detail = format!("node {node} is unreachable, and the device has not reconnected");
            return Some(Diagnosis::new(ProblemKind::Lost, record, record.last_seen_ms, detail));
        }
        let close = record.last_disconnect.as_deref()?;
        // The return of a crashed node is no news of its devices. Unlike a stop, a crash records no connection.
        let is_recorded = record.history().connections.iter().any(|one| one.time_ms == close.time_ms);
        if close.code == ReasonCode::ServerShuttingDown.code() && !is_recorded {
            return Some(not_reconnected(record, close));
        }
        (close.code == ReasonCode::KeepAliveTimeout.code())
            .then(|| Diagnosis::of_incident(ProblemKind::Lost, close, &record.login))
    }

    fn missed_messages(&self, record: &'r DeviceRecord) -> Option<Diagnosis<'r>> {
        let last = record.last_drop.as_deref().filter(|last| self.is_recent(record, last.time_ms))?;
        let detail = format!("the device has missed messages: {}", last.why);
        Some(Diagnosis::new(ProblemKind::Dropped, record, last.time_ms, detail))
    }

    fn silence(&self, client: &str, record: &'r DeviceRecord) -> Option<Diagnosis<'r>> {
        let history = record.history();
        let last = record.last_publish.as_ref().filter(|last| last.time_ms > history.forgotten_ms)?;
        // Count from the login too: after a failover, the last messages on the lost node are unknown. That
        // excuses no device whose previous connection had no message either.
        let was_empty = history.connections.first().is_some_and(|close| {
            is_unclean(close) && close.usage.publishes == 0 && close.time_ms > last.time_ms
        });
        let since_ms = if was_empty { last.time_ms } else { last.time_ms.max(record.login.time_ms) };
        let is_finished_command =
            || has_left_after_one_login(record) && ParsedClientId::parse(client).is_random();
        let is_regular = record.counts().published >= REGULAR_PUBLISHES_MIN && last.is_regular();
        (is_regular && self.elapsed_ms(since_ms) >= last.pause_max_ms() && !is_finished_command()).then(
            || {
                let (pause, usual) =
                    (duration::format(self.age_s(last.time_ms)), format_interval(last.interval_ms));
                let detail = format!("no message for {pause}; the usual pause is up to {usual}");
                Diagnosis::new(ProblemKind::Silent, record, last.time_ms, detail)
            },
        )
    }

    /// Only a device's own node knows its latest messages, so that node must confirm a `silence`.
    fn confirm(&self, record: &'r DeviceRecord, silence: Diagnosis<'r>) -> Option<Diagnosis<'r>> {
        if let Some(node) = record.connected_to(self.reachable) {
            return (!self.stale.contains(&node)).then_some(silence);
        }
        match record.last_disconnect.as_deref() {
            Some(close) if close.code == ReasonCode::ServerShuttingDown.code() && !sleeps(record) => {
                Some(not_reconnected(record, close))
            }
            _ => Some(silence),
        }
    }

    /// An error is resolved early if the device publishes, and has had occasion to repeat the error.
    fn is_unresolved(&self, record: &DeviceRecord, incident: &DeviceIncident) -> bool {
        let (errors, time_ms) = (record.history().errors, incident.time_ms);
        let is_repaired = published_ms(record) > time_ms
            && (is_repeated(errors) || record.login.time_ms > time_ms)
            && self.has_ceased(time_ms, errors.interval_ms);
        is_client_error(incident.code) && self.is_recent(record, time_ms) && !is_repaired
    }

    fn is_recent(&self, record: &DeviceRecord, time_ms: u64) -> bool {
        time_ms > 0 && self.active_ms(record).saturating_sub(time_ms) < RECOVERY_MS
    }

    fn active_ms(&self, record: &DeviceRecord) -> u64 {
        if self.is_connected(record) {
            return self.now_ms;
        }
        // The refused attempts of another device with this identifier also advance `last_seen_ms`.
        if self.foreign_attempt(record).is_some_and(|attempt| attempt.time_ms >= record.last_seen_ms) {
            let closed_ms = record.last_disconnect.as_ref().map_or(0, |close| close.time_ms);
            return closed_ms.max(record.login.time_ms).max(published_ms(record));
        }
        record.last_seen_ms
    }
}

fn not_reconnected<'r>(record: &'r DeviceRecord, close: &DeviceIncident) -> Diagnosis<'r> {
    let detail = format!("{}, and the device has not reconnected", close.why);
    Diagnosis::new(ProblemKind::Lost, record, close.time_ms, detail)
}

/// Whether nothing has happened since an operator has cleared the record.
pub(super) fn is_forgotten(record: &DeviceRecord) -> bool {
    record.history().forgotten_ms >= record.last_seen_ms.max(1) && record.last_drop.is_none()
}

/// Whether the errors are more than one burst.
pub(super) fn is_repeated(errors: ErrorStreak) -> bool {
    errors.last_ms.saturating_sub(errors.first_ms) >= 2_000
}

/// Whether the client has vanished without DISCONNECT.
pub(super) fn is_unclean(close: &ClosedConnection) -> bool {
    [ReasonCode::UnspecifiedError, ReasonCode::KeepAliveTimeout, ReasonCode::SessionTakenOver]
        .iter()
        .any(|reason| reason.code() == close.code)
}

/// Whether the device seems to sleep without DISCONNECT: its last connection was one brief wake, or its last
/// two were similar and ended with a pause.
fn sleeps(record: &DeviceRecord) -> bool {
    let is_wake = |close: &ClosedConnection| {
        is_unclean(close)
            && close.usage.idle_ms >= ALIVE_MS
            && (close.usage.publishes > 0 || close.usage.may_receive)
    };
    match &record.history().connections[..] {
        [last, ..] if last.usage.publishes > 0 && last.usage.active_ms < WAKE_MS => is_wake(last),
        [last, earlier, ..] => {
            is_wake(last)
                && is_wake(earlier)
                && last.usage.active_ms.abs_diff(earlier.usage.active_ms) < WAKE_MS
        }
        _ => false,
    }
}

/// The user and address of the last refused login, which a record from feature level 4 lacks.
fn refused_attempt(record: &DeviceRecord) -> Option<&LoginAttempt> {
    let refusal = record.last_refused_login.as_ref().filter(|one| is_client_error(one.code))?;
    record.history().refused.as_deref().filter(|attempt| attempt.time_ms >= refusal.time_ms)
}

pub(super) fn has_left_after_one_login(record: &DeviceRecord) -> bool {
    let code = record.last_disconnect.as_ref().map(|close| close.code);
    code == Some(ReasonCode::NORMAL_DISCONNECTION.code()) && record.counts().connects == 1
}

fn published_ms(record: &DeviceRecord) -> u64 {
    record.last_publish.as_ref().map_or(0, |last| last.time_ms)
}

fn format_interval(interval_ms: u64) -> String {
    duration::format(((interval_ms + 500) / 1_000).max(1))
}
