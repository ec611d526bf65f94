//! Selects the few history records that a report lists to explain a violation.

use crate::check::trial::TrialResult;
use broker_core::event::Event;
use chaos_checkers::model::{Model, RecordIndex};
use sim::history::{ClientIndex, EventKind, MessageId, Packet};

/// Maximum number of history records that a report lists to explain a violation.
const CAUSES_MAX: usize = 10;

/// The records that led to the most severe violation, in chronological order. For a crash, the last records
/// of the run. For a passing run, its faults and their effects on the nodes.
pub(super) fn of(model: &Model<'_>, trial: &TrialResult) -> Vec<RecordIndex> {
    let records = model.history.records.len();
    if trial.cause().is_none() {
        return faults_and_recoveries(model);
    }
    let Some(finding) = trial.finding() else {
        return (records.saturating_sub(CAUSES_MAX)..records).collect();
    };
    let violation = &finding.violation;
    let last = violation.causes.last().copied().unwrap_or(records);
    let mut chosen = Vec::new();
    // Select history records by priority: first those that the checker cites, then the packets of the
    // affected message, then the crashes, faults and leader changes of the same period.
    take(&mut chosen, ends(&violation.causes));
    let told = violation.message.map(|tag| of_message(model, tag, violation.client)).unwrap_or_default();
    let first = told.first().or(violation.causes.first()).copied().unwrap_or(0);
    take(&mut chosen, told);
    take(&mut chosen, openings(model, &violation.causes));
    let meanwhile = |wanted: fn(&EventKind) -> bool| {
        (first..last.min(records)).filter(move |index| wanted(&model.record(*index).kind))
    };
    take(&mut chosen, meanwhile(|kind| matches!(kind, EventKind::NodeDown { .. })));
    take(&mut chosen, meanwhile(|kind| matches!(kind, EventKind::FaultStarted { .. })));
    take(
        &mut chosen,
        meanwhile(|kind| matches!(kind, EventKind::NodeUp { .. } | EventKind::ClientDown { .. })),
    );
    take(
        &mut chosen,
        meanwhile(|kind| matches!(kind, EventKind::Broker { event: Event::Leading { .. }, .. })),
    );
    chosen.sort_unstable();
    chosen
}

fn faults_and_recoveries(model: &Model<'_>) -> Vec<RecordIndex> {
    let records = &model.history.records;
    let is_fault = |kind: &EventKind| matches!(kind, EventKind::FaultStarted { .. });
    let first = records.iter().position(|record| is_fault(&record.kind)).unwrap_or(records.len());
    let since = |wanted: fn(&EventKind) -> bool| {
        (first..records.len()).filter(move |index| wanted(&records[*index].kind))
    };
    let mut chosen = Vec::new();
    take(&mut chosen, since(is_fault));
    take(&mut chosen, since(|kind| matches!(kind, EventKind::NodeDown { .. } | EventKind::NodeUp { .. })));
    take(&mut chosen, since(|kind| matches!(kind, EventKind::Broker { event: Event::Leading { .. }, .. })));
    chosen.sort_unstable();
    chosen
}

/// For the history records at the indexes `indexes`, finds the records in which their connections were
/// opened.
fn openings(model: &Model<'_>, indexes: &[RecordIndex]) -> Vec<RecordIndex> {
    let conns: Vec<_> = indexes.iter().filter_map(|index| model.record(*index).kind.conn()).collect();
    let records = model.history.records.iter().enumerate();
    let opened = records.filter(|(_, record)| match &record.kind {
        EventKind::Opened { conn, .. } => conns.contains(conn),
        _ => false,
    });
    opened.map(|(index, _)| index).collect()
}

fn take(chosen: &mut Vec<RecordIndex>, indexes: impl IntoIterator<Item = RecordIndex>) {
    for index in indexes {
        if chosen.len() < CAUSES_MAX && !chosen.contains(&index) {
            chosen.push(index);
        }
    }
}

/// Shortens the record indexes `indexes` to at most [`CAUSES_MAX`], by dropping those in the middle.
fn ends(indexes: &[RecordIndex]) -> Vec<RecordIndex> {
    let skipped = indexes.len().saturating_sub(CAUSES_MAX);
    let (head, tail) = indexes.split_at(indexes.len().min(CAUSES_MAX / 2));
    head.iter().chain(&tail[skipped.min(tail.len())..]).copied().collect()
}

/// The records that show how a message was sent, answered and delivered, and what `client` had
/// subscribed to.
fn of_message(model: &Model<'_>, tag: MessageId, client: Option<ClientIndex>) -> Vec<RecordIndex> {
    let mut indexes = Vec::new();
    let mut sending = None;
    for (index, record) in model.history.records.iter().enumerate() {
        match &record.kind {
            EventKind::Sent { conn, packet: Packet::Publish(publish), .. } if publish.tag() == Some(tag) => {
                indexes.push(index);
                sending = Some((*conn, publish.id));
            }
            EventKind::Received { conn, packet, .. } => match packet {
                Packet::PubAck(ack) | Packet::PubRec(ack) | Packet::PubComp(ack)
                    if sending == Some((*conn, ack.id)) =>
                {
                    indexes.push(index);
                    // After the final acknowledgement, the packet identifier may be reused for another
                    // message.
                    let is_last = !matches!(packet, Packet::PubRec(_)) || ack.reason >= 0x80;
                    sending = sending.filter(|_| !is_last);
                }
                Packet::Publish(publish) if publish.tag() == Some(tag) => indexes.push(index),
                _ => {}
            },
            EventKind::Sent { client: who, packet: Packet::Subscribe(_), .. } if Some(*who) == client => {
                indexes.push(index);
            }
            _ => {}
        }
    }
    indexes
}
