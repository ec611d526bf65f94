//! The outcomes of a run as its clients see them, and their comparison with those of another run.
//!
//! The comparison omits the outcomes that MQTT leaves open: QoS 0 messages for an offline subscriber,
//! retransmissions, and the member of a shared subscription that gets a message.

use super::script::{AFTER_CONNECT_MS, MEMBER_PREFIX, PauseBetweenRounds, Script};
use broker_core::event::{DropReason, Event};
use broker_core::time::{Duration, Instant};
use sim::RunOutcome;
use sim::history::{ClosedBy, EventKind, Packet, Publish, QoS};
use std::collections::{BTreeMap, BTreeSet};

/// The time by which an outcome may differ in any case: the resolution of the timers, and one commit.
const JITTER: Duration = Duration::from_millis(300);

/// The name of the receiver that stands for all members of the shared subscription.
const GROUP: &str = "the group";

pub(super) struct RunOutcomes<'s> {
    run: &'static str,
    script: &'s Script,
    /// The times of each outcome, by its description.
    times: BTreeMap<String, Vec<Instant>>,
    /// The findings that are wrong in any run of the script.
    defects: Vec<String>,
}

impl<'s> RunOutcomes<'s> {
    /// Collects the deliveries, answers, closes and drops of the run that reports call `run`.
    pub(super) fn new(run: &'static str, script: &'s Script, outcome: &RunOutcome) -> Self {
        let mut outcomes = RunOutcomes {
            run,
            script,
            times: BTreeMap::new(),
            defects: Vec::from_iter(outcome.crash.clone()),
        };
        let (mut delivered, mut latest, mut resumed_at) = (BTreeSet::new(), BTreeMap::new(), BTreeMap::new());
        for record in &outcome.history.records {
            let id = record.kind.client().map_or("", |it| &script.scenario.clients[it.index()].client_id);
            let description = match &record.kind {
                EventKind::Opened { conn, .. } => {
                    resumed_at.insert(*conn, record.at + Duration::from_millis(AFTER_CONNECT_MS));
                    continue;
                }
                // Whether an offline session keeps QoS 0 messages is optional. [MQTT-3.1.2-5]
                EventKind::Received { conn, packet: Packet::Publish(publish), .. }
                    if publish.qos == QoS::AtMostOnce && record.at < resumed_at[conn] =>
                {
                    continue;
                }
                EventKind::Received { packet: Packet::Publish(publish), .. } => {
                    let receiver = if id.starts_with(MEMBER_PREFIX) { GROUP } else { id };
                    let description = format!("{receiver} receives {}", describe(publish));
                    // After a fault, MQTT lets the broker send a message again.
                    if !delivered.insert(description.clone()) && publish.dup {
                        continue;
                    }
                    let stream = (id, &publish.topic, publish.qos);
                    if let Some(tag) = publish.tag().filter(|_| receiver != GROUP && !publish.retain)
                        && let Some(earlier) =
                            latest.insert((stream, tag.publisher), tag).filter(|it| *it > tag)
                    {
                        outcomes.add(format!("{id} receives {tag} after {earlier}"), record.at);
                    }
                    description
                }
                EventKind::Received { packet, .. } => match describe_answer(packet) {
                    Some(answer) => format!("{id} receives {answer}"),
                    None => continue,
                },
                EventKind::Closed { by: ClosedBy::Broker | ClosedBy::Network, .. } => {
                    format!("{id} is disconnected")
                }
                EventKind::Broker {
                    event: Event::Dropped { reason, .. } | Event::BacklogDropped { reason, .. },
                    ..
                } if !matches!(reason, DropReason::Expired | DropReason::SessionEnded) => {
                    format!("a message is dropped as {}", reason.name())
                }
                EventKind::StateViolation(_)
                | EventKind::Undecodable { .. }
                | EventKind::NodeRefused { .. } => {
                    outcomes.defects.push(record.to_string());
                    continue;
                }
                EventKind::End { restless } if !restless.is_empty() => {
                    outcomes.defects.push(record.to_string());
                    continue;
                }
                _ => continue,
            };
            outcomes.add(description, record.at);
        }
        outcomes
    }

    fn add(&mut self, description: String, at: Instant) {
        self.times.entry(description).or_default().push(at);
    }

    pub(super) fn len(&self) -> usize {
        self.times.values().map(Vec::len).sum()
    }

    pub(super) fn defects(&self) -> impl Iterator<Item = String> {
        self.defects.iter().map(|defect| format!("with {}: {}", self.run, defect.trim()))
    }

    /// Describes each outcome that is missing, extra, early or late in this run, with its time, in that order.
    ///
    /// An outcome may take `slowdown_max` times as long as in `reference`, counted from the start of its round. An
    /// outcome of a pause in `outages` may come at any later time in that pause.
    pub(super) fn differences_from(
        &self,
        reference: &Self,
        slowdown_max: u32,
        outages: &[PauseBetweenRounds],
    ) -> Vec<(Instant, String)> {
        let descriptions = BTreeSet::from_iter(self.times.keys().chain(reference.times.keys()));
        let mut differences = Vec::new();
        for description in descriptions {
            let [expected, actual] =
                [reference, self].map(|it| it.times.get(description).map_or(&[][..], Vec::as_slice));
            let mismatch = (0..expected.len().max(actual.len())).find(|&index| {
                let times = expected.get(index).zip(actual.get(index));
                times.is_none_or(|(&expected, &actual)| {
                    actual + JITTER < expected || actual > self.deadline(expected, slowdown_max, outages)
                })
            });
            let Some(index) = mismatch else { continue };
            let [expected, actual] = [expected, actual].map(|times| times.get(index).copied());
            let text = format!(
                "{description}: {} with {}, but {} with {}",
                describe_time(expected),
                reference.run,
                describe_time(actual),
                self.run
            );
            differences.extend(expected.into_iter().chain(actual).min().map(|at| (at, text)));
        }
        differences.sort();
        differences
    }

    /// The latest time for an outcome that the reference run has at `expected`.
    fn deadline(&self, expected: Instant, slowdown_max: u32, outages: &[PauseBetweenRounds]) -> Instant {
        let is_during =
            |pause: &&PauseBetweenRounds| (pause.from_ms..pause.until_ms).contains(&expected.as_millis());
        if let Some(outage) = outages.iter().find(is_during) {
            return Instant::from_millis(outage.until_ms);
        }
        // A timer's delay is no work that a slower broker would stretch.
        if self.script.pauses.iter().any(|pause| is_during(&pause)) {
            return expected + JITTER;
        }
        let start = self.script.round_before(expected);
        start + expected.saturating_since(start) * slowdown_max + JITTER
    }
}

fn describe(publish: &Publish) -> String {
    let message = publish.tag().map_or_else(|| "an empty message".to_owned(), |tag| tag.to_string());
    let mut ids = publish.subscription_ids.clone();
    ids.sort_unstable();
    let (retain, expiry) = (publish.retain, publish.expiry_s.is_some());
    format!(
        "{message} on '{}' with QoS {}{}{}{}",
        publish.topic,
        publish.qos as u8,
        if retain { ", RETAIN" } else { "" },
        if expiry { ", an expiry" } else { "" },
        if ids.is_empty() { String::new() } else { format!(", identifiers {ids:?}") },
    )
}

/// The result of a request. `None` for a packet that only continues a delivery.
fn describe_answer(packet: &Packet) -> Option<String> {
    Some(match packet {
        Packet::ConnAck(ack) => {
            format!("CONNACK 0x{:02X}, Session Present {}", ack.reason, ack.session_present)
        }
        // Whether a successful acknowledgement says No Matching Subscribers is optional.
        Packet::PubAck(ack) | Packet::PubRec(ack) | Packet::PubComp(ack) if ack.is_error() => {
            format!("the refusal 0x{:02X}", ack.reason)
        }
        Packet::PubAck(_) | Packet::PubComp(_) => "an acknowledgement".to_owned(),
        Packet::SubAck(ack) => format!("SUBACK {:02X?}", ack.reasons),
        Packet::UnsubAck(ack) => format!("UNSUBACK {:02X?}", ack.reasons),
        Packet::Disconnect(disconnect) => format!("DISCONNECT 0x{:02X}", disconnect.reason),
        _ => return None,
    })
}

fn describe_time(at: Option<Instant>) -> String {
    at.map_or_else(|| "never".to_owned(), |at| format!("at {} ms", at.as_millis()))
}
