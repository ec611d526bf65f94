//! The invariants that a broker must keep. Each checker judges one invariant, as a pure function of the
//! history.
//!
//! A checker relies only on what the history proves, mostly the packets that clients saw. An unanswered
//! operation is indeterminate, so a checker neither requires nor forbids its effect. Some checkers read more:
//! `NoSilentDrop` reads the broker's drop reasons, `Converges` whether the run converged, and
//! `LimitsRespected` the configured limits.

mod acknowledged_drops;
mod acknowledgements;
mod admin;
mod alerts;
mod archive;
mod backpressure;
pub(crate) mod backup;
mod bridges;
#[doc(hidden)]
pub mod cases;
mod causes;
mod client;
mod delivery;
mod divergence;
mod expiry;
mod flow;
mod health;
mod levels;
mod liveness;
mod locked_backlog;
mod memory;
mod messages;
mod options;
mod order;
pub(crate) mod outcomes;
mod qos2;
mod reports;
mod resend;
mod retained;
mod shared;
#[doc(hidden)]
pub mod state;
mod timing;
mod waiting;

#[cfg(test)]
pub(crate) mod history_builder;

#[doc(hidden)]
pub use messages::add_context;

use crate::coverage::Coverage;
use crate::model::{Model, RecordIndex};
use broker_core::ids::ConnId;
use broker_core::time::Instant;
use serde::{Deserialize, Serialize};
use sim::history::{ClientIndex, MessageId};
use std::fmt;
use std::sync::OnceLock;

/// One invariant, with the function that checks it against a history.
#[derive(Clone, Copy, Debug)]
pub struct Checker {
    /// The invariant's number in `docs/reference/invariants.md`.
    pub number: u8,
    /// The invariant's name, such as `NoAcknowledgedLoss`.
    pub name: &'static str,
    /// The invariant, in a sentence.
    pub statement: &'static str,
    /// The source of the invariant: clauses of MQTT 5.0, or `ours` for this broker's own guarantees.
    pub clause: &'static str,
    /// Checks the invariant against the history of a run.
    pub check: fn(&Model<'_>) -> Verdict,
}

/// The result of a checker for one run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Verdict {
    /// The history does not contradict the invariant.
    Holds,
    /// The history contradicts the invariant.
    Violated(Violation),
    /// The history neither confirms nor contradicts the invariant.
    Unknown(String),
}

/// The details of a violation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Violation {
    /// The violation, in one sentence.
    pub what: String,
    /// The client that observed the violation.
    pub client: Option<ClientIndex>,
    /// The connection on which the violation was observed.
    pub conn: Option<ConnId>,
    /// The time at which the violation was observed.
    pub at: Instant,
    /// The affected message.
    pub message: Option<MessageId>,
    /// The indexes of the history records that led to the violation, in ascending order.
    pub causes: Vec<RecordIndex>,
}

/// The number of the liveness invariant in [`liveness`]. Its violations are counted separately from those of
/// safety invariants.
pub const CONVERGES: u8 = 38;

/// The exemption label for a session that may still be waiting for a packet when the run ends.
const NOT_AT_REST: &str = "the session is not connected and idle at the end";

/// Separates the message of a violation from the events of its run that may explain it.
pub(crate) const CONTEXT_SEPARATOR: &str = "; context: ";

/// Separates the message of a violation from the diagnosis that is appended to it.
pub const CAUSE_SEPARATOR: &str = "; observed: ";

/// The checkers that report a missing or duplicated message. That is a symptom of many different bugs.
pub const SYMPTOMS: [u8; 15] = [
    delivery::NO_ACKNOWLEDGED_LOSS.number,
    delivery::NO_SILENT_DROP.number,
    qos2::QOS2_NO_DUPLICATE.number,
    delivery::QOS2_NEW_AFTER_COMP.number,
    delivery::QOS1_NEW_AFTER_ACK.number,
    qos2::NO_PUBLISH_AFTER_REL.number,
    delivery::RESUMED_SUBSCRIPTIONS_ACTIVE.number,
    client::sessions::KEEP_UNTIL_EXPIRY.number,
    delivery::SUBACK_EFFECTIVE.number,
    delivery::RESUBSCRIBE_NO_LOSS.number,
    delivery::PIPELINED_ORDER.number,
    delivery::PROCESSED_BEFORE_DISCONNECT.number,
    messages::NO_GAP.number,
    timing::deliveries::DELIVERED_IN_TIME.number,
    outcomes::END_TO_END_OUTCOMES.number,
];

pub(crate) static REGISTERED: OnceLock<Vec<Checker>> = OnceLock::new();

/// The built-in and the registered checkers, in the order of their numbers.
pub fn all() -> &'static [Checker] {
    REGISTERED.get_or_init(|| ALL.to_vec())
}

/// The built-in checkers, in the order of their numbers.
pub const ALL: &[Checker] = &[
    delivery::NO_ACKNOWLEDGED_LOSS,
    delivery::NO_SILENT_DROP,
    qos2::QOS2_NO_DUPLICATE,
    delivery::QOS2_NEW_AFTER_COMP,
    delivery::QOS1_NEW_AFTER_ACK,
    qos2::NO_PUBLISH_AFTER_REL,
    qos2::PUBREL_RESENT,
    resend::RESEND_UNACKED,
    resend::NO_OTHER_RESEND,
    resend::DUP_NOT_PROPAGATED,
    resend::FIRST_SEND_DUP0,
    acknowledgements::NACK_FINAL,
    flow::PACKET_ID_UNIQUE,
    acknowledgements::ACK_ID_MATCHES,
    order::PUBLISH_ORDER,
    client::takeover::ONE_CONNECTION,
    client::takeover::FENCING,
    client::sessions::CLEAN_START_DISCARDS,
    client::sessions::SESSION_RESUMED,
    client::sessions::SESSION_PRESENT_ACCURATE,
    delivery::RESUMED_SUBSCRIPTIONS_ACTIVE,
    client::sessions::KEEP_UNTIL_EXPIRY,
    client::sessions::DISCARD_AT_EXPIRY,
    delivery::SUBACK_EFFECTIVE,
    delivery::RESUBSCRIBE_NO_LOSS,
    client::subscriptions::UNSUBSCRIBE_STOPS,
    retained::RETAINED_LATEST,
    retained::RETAIN_HANDLING,
    client::wills::WILL_SENT,
    client::wills::WILL_SUPPRESSED,
    expiry::MESSAGE_EXPIRY,
    expiry::NO_EXPIRY_INFLIGHT,
    flow::RECEIVE_MAXIMUM,
    shared::SHARED_DELIVERED_ONCE,
    client::subscriptions::OVERLAPPING_SUBSCRIPTIONS,
    client::access::ACL_ENFORCED,
    liveness::KEEP_ALIVE,
    liveness::CONVERGES_CHECKER,
    memory::LIMITS_RESPECTED,
    acknowledgements::WELL_FORMED,
    reports::SYS_MESSAGES_VALID,
    levels::FEATURE_LEVEL_SUPPORTED,
    client::owners::SESSION_OWNER_ENFORCED,
    levels::PEER_FRAMES_VALID,
    delivery::PIPELINED_ORDER,
    waiting::ANSWERED_IN_TIME,
    delivery::PROCESSED_BEFORE_DISCONNECT,
    health::HEALTH_ACCURATE,
    divergence::NO_DIVERGENCE,
    causes::REFUSAL_JUSTIFIED,
    causes::NACK_JUSTIFIED,
    causes::CLOSE_JUSTIFIED,
    causes::NODE_FAILURE_JUSTIFIED,
    state::REPLICAS_AGREE,
    state::SNAPSHOT_RESTORES,
    state::STATE_CONSISTENT,
    state::ELECTION_SAFETY,
    state::DURABLE_BEFORE_SEND,
    state::LOG_MATCHING,
    state::DURABLE_COMMIT,
    state::RECOVERY_COMPLETE,
    state::MEMBERSHIP_AGREES,
    state::REPLICAS_CATCH_UP,
    state::NO_LEAK,
    messages::NO_GAP,
    messages::NO_EXTRA_DELIVERY,
    timing::elections::ELECTED_IN_TIME,
    timing::elections::STABLE_LEADER,
    timing::requests::SERVED_IN_TIME,
    timing::deliveries::DELIVERED_IN_TIME,
    timing::timers::WILL_ON_TIME,
    timing::timers::EXPIRES_ON_TIME,
    backup::RESTORE_COMPLETES,
    backup::RESTORE_LOSES_NOTHING,
    backup::RESTORE_ADDS_NOTHING,
    messages::MESSAGE_INTEGRITY,
    timing::disks::STALL_HANDLED_IN_TIME,
    timing::presence::NO_STALE_WILL,
    timing::packet_order::PACKET_ORDER,
    timing::narrow_links::NO_OVERLOAD_ON_SLOW_LINKS,
    timing::narrow_links::SERVED_ON_SLOW_LINKS,
    timing::narrow_links::SLOW_LINK_MEMBER_HANDLED,
    timing::disk_space::MINORITY_DISK_FULL_TOLERATED,
    timing::disk_space::BACKLOG_ISOLATED,
    timing::narrow_links::BROKEN_LINK_TOLERATED,
    bridges::BRIDGE_MAPPING,
    bridges::DEAD_LETTER_JUSTIFIED,
    bridges::BRIDGE_STATE,
    bridges::retained::BRIDGE_RETAINED,
    admin::ADMIN_ANSWERED,
    admin::ADMIN_EFFECTIVE,
    admin::LISTING_ACCURATE,
    messages::ARRIVAL_TIME,
    messages::QOS0_QUEUED,
    outcomes::END_TO_END_OUTCOMES,
    timing::status::DEGRADATION_REPORTED,
    options::OPTIONS_APPLIED,
    messages::RECORDING_COMPLETE,
    acknowledged_drops::QUEUED_OR_REFUSED,
    locked_backlog::BACKLOG_SURVIVES_REVOCATION,
    archive::EXPORT_IS_COMPLETE,
    archive::DELETIONS_ARE_EXACT,
    archive::GAPS_ARE_NECESSARY,
    archive::ARCHIVE_RECOVERS,
    alerts::ALERT_STATE_SHOWN,
    alerts::ALERTS_HAVE_CAUSES,
    state::NO_FORWARDING_LOOP,
    archive::VALUES_ARE_WATCHED,
];

/// The checkers that also apply to two bridged clusters, viewed as one broker. The checkers of the internal
/// state and of the archive apply too. All others assume a single cluster, or would report the QoS 1 duplicates and the delays
/// that a bridge may cause.
const ACROSS_BRIDGES: [u8; 29] = [
    delivery::NO_ACKNOWLEDGED_LOSS.number,
    delivery::NO_SILENT_DROP.number,
    qos2::QOS2_NO_DUPLICATE.number,
    delivery::QOS2_NEW_AFTER_COMP.number,
    delivery::QOS1_NEW_AFTER_ACK.number,
    qos2::NO_PUBLISH_AFTER_REL.number,
    qos2::PUBREL_RESENT.number,
    flow::PACKET_ID_UNIQUE.number,
    acknowledgements::ACK_ID_MATCHES.number,
    order::PUBLISH_ORDER.number,
    client::takeover::ONE_CONNECTION.number,
    client::sessions::SESSION_RESUMED.number,
    client::sessions::SESSION_PRESENT_ACCURATE.number,
    retained::RETAINED_LATEST.number,
    flow::RECEIVE_MAXIMUM.number,
    liveness::KEEP_ALIVE.number,
    CONVERGES,
    acknowledgements::WELL_FORMED.number,
    causes::REFUSAL_JUSTIFIED.number,
    causes::NACK_JUSTIFIED.number,
    causes::CLOSE_JUSTIFIED.number,
    causes::NODE_FAILURE_JUSTIFIED.number,
    bridges::BRIDGE_MAPPING.number,
    bridges::DEAD_LETTER_JUSTIFIED.number,
    bridges::BRIDGE_STATE.number,
    bridges::retained::BRIDGE_RETAINED.number,
    outcomes::END_TO_END_OUTCOMES.number,
    alerts::ALERT_STATE_SHOWN.number,
    alerts::ALERTS_HAVE_CAUSES.number,
];

/// Judges a run by all checkers that apply to it, in the order of their numbers. Counts in `coverage` how many
/// cases (such as deliveries) each checker verified or skipped.
pub fn judge(model: &Model<'_>, coverage: &mut Coverage) -> Vec<(&'static Checker, Verdict)> {
    let verdicts = all().iter().filter_map(|checker| {
        model.cases.record(checker.name, coverage, || {
            if !applies(model, checker.number) {
                model.cases.exempt_run("two bridged sites");
                return None;
            }
            Some((checker, (checker.check)(model)))
        })
    });
    verdicts.collect()
}

/// Whether a run violates any of the invariants with these `numbers`.
pub fn violates_any(model: &Model<'_>, numbers: &[u8]) -> bool {
    let mut checkers = all().iter().filter(|it| numbers.contains(&it.number) && applies(model, it.number));
    checkers.any(|checker| (checker.check)(model).violation().is_some())
}

/// Whether a `violation` of the invariant with this `number` shows only a lack of progress.
pub fn is_liveness_failure(number: u8, violation: &Violation) -> bool {
    number == CONVERGES
        || number == archive::ARCHIVE_RECOVERS.number
        || state::is_liveness(number)
        || (number == outcomes::END_TO_END_OUTCOMES.number && outcomes::is_trying(violation))
}

/// Whether the invariant with this `number` is about the archive.
pub fn is_about_archive(number: u8) -> bool {
    (archive::EXPORT_IS_COMPLETE.number..=archive::ARCHIVE_RECOVERS.number).contains(&number)
}

/// Whether the checker with this number can judge the run as a whole.
pub fn applies(model: &Model<'_>, number: u8) -> bool {
    model.scenario.bridge_count() == 0
        || ACROSS_BRIDGES.contains(&number)
        || is_about_archive(number)
        || state::is_safety(number)
        || state::is_liveness(number)
}

impl Violation {
    /// Creates a violation that names no client, message or history record.
    pub fn new(at: Instant, what: String) -> Self {
        Violation { what, client: None, conn: None, at, message: None, causes: Vec::new() }
    }

    /// The violation's text, without the appended context and cause.
    pub fn statement(&self) -> &str {
        let end = [CONTEXT_SEPARATOR, CAUSE_SEPARATOR].into_iter().filter_map(|it| self.what.find(it)).min();
        &self.what[..end.unwrap_or(self.what.len())]
    }

    /// The diagnosed cause that was appended to the violation's text after the run, if any.
    pub fn diagnosed_cause(&self) -> Option<&str> {
        self.what.split_once(CAUSE_SEPARATOR).map(|(_, cause)| cause)
    }

    /// Creates a violation that was observed at the history record with index `index`.
    pub fn at(model: &Model<'_>, index: RecordIndex, what: String) -> Self {
        let record = model.record(index);
        Violation {
            what,
            client: record.kind.client(),
            conn: record.kind.conn(),
            at: record.at,
            message: None,
            causes: vec![index],
        }
    }

    /// Sets the message that the violation is about.
    pub fn about(mut self, tag: impl Into<Option<MessageId>>) -> Self {
        self.message = tag.into();
        self
    }

    /// Adds history records that led to the violation.
    pub fn after(mut self, indexes: impl IntoIterator<Item = RecordIndex>) -> Self {
        self.causes.extend(indexes);
        self.causes.sort_unstable();
        self.causes.dedup();
        self
    }
}

impl Verdict {
    /// `Violated` if there is a violation, else `Holds`.
    pub fn first(found: Option<Violation>) -> Self {
        found.map_or(Verdict::Holds, Verdict::Violated)
    }

    /// Why the invariant is violated, if it is.
    pub fn violation(&self) -> Option<&Violation> {
        match self {
            Verdict::Violated(violation) => Some(violation),
            Verdict::Holds | Verdict::Unknown(_) => None,
        }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.what)
    }
}

/// Runs `judge`, unless the run may legitimately lose acknowledged data, for example in a crash with `async`
/// durability. The verdict is then `Unknown`.
fn if_durable(model: &Model<'_>, judge: impl FnOnce() -> Option<Violation>) -> Verdict {
    match model.faults.forgetful() {
        Some(why) => {
            model.cases.exempt_run(why);
            Verdict::Unknown(why.to_owned())
        }
        None => Verdict::first(judge()),
    }
}

#[cfg(test)]
mod tests;
