//! Selects the few history records that a report lists to explain a violation.

use crate::check::trial::Trial;
use broker_core::event::Event;
use chaos_checkers::model::{Model, RecordIndex};
use sim::history::{ClientNo, Packet, Tag, What};

/// Maximum number of history records that a report lists to explain a violation.
const CAUSES_MAX: usize = 10;

/// The records that led to the most severe violation, in chronological order. For a crash, the last records
/// of the run. For a passing run, its faults and their effects on the nodes.
pub(super) fn of(model: &Model<'_>, trial: &Trial) -> Vec<RecordIndex> {
    let records = model.history.records.len();
    if trial.cause().is_none() {
        return faults_and_recoveries(model);
    }
    let Some(finding) = trial.finding() else {
        return (records.saturating_sub(CAUSES_MAX)..records).collect();
    };
    let because = &finding.because;
    let last = because.causes.last().copied().unwrap_or(records);
    let mut chosen = Vec::new();
    // Select history records by priority: first those that the checker cites, then the packets of the
    // affected message, then the crashes, faults and leader changes of the same period.
    take(&mut chosen, ends(&because.causes));
    let told = because.message.map(|tag| of_message(model, tag, because.client)).unwrap_or_default();
    let first = told.first().or(because.causes.first()).copied().unwrap_or(0);
    take(&mut chosen, told);
    take(&mut chosen, openings(model, &because.causes));
    let meanwhile = |wanted: fn(&What) -> bool| {
        (first..last.min(records)).filter(move |place| wanted(&model.record(*place).what))
    };
    take(&mut chosen, meanwhile(|what| matches!(what, What::NodeDown { .. })));
    take(&mut chosen, meanwhile(|what| matches!(what, What::FaultStarted { .. })));
    take(&mut chosen, meanwhile(|what| matches!(what, What::NodeUp { .. } | What::ClientDown { .. })));
    take(&mut chosen, meanwhile(|what| matches!(what, What::Broker { event: Event::Leading { .. }, .. })));
    chosen.sort_unstable();
    chosen
}

fn faults_and_recoveries(model: &Model<'_>) -> Vec<RecordIndex> {
    let records = &model.history.records;
    let is_fault = |what: &What| matches!(what, What::FaultStarted { .. });
    let first = records.iter().position(|record| is_fault(&record.what)).unwrap_or(records.len());
    let since =
        |wanted: fn(&What) -> bool| (first..records.len()).filter(move |place| wanted(&records[*place].what));
    let mut chosen = Vec::new();
    take(&mut chosen, since(is_fault));
    take(&mut chosen, since(|what| matches!(what, What::NodeDown { .. } | What::NodeUp { .. })));
    take(&mut chosen, since(|what| matches!(what, What::Broker { event: Event::Leading { .. }, .. })));
    chosen.sort_unstable();
    chosen
}

/// For the history records at the indexes `places`, finds the records in which their connections were opened.
fn openings(model: &Model<'_>, places: &[RecordIndex]) -> Vec<RecordIndex> {
    let conns: Vec<_> = places.iter().filter_map(|place| model.record(*place).what.conn()).collect();
    let records = model.history.records.iter().enumerate();
    let opened = records.filter(|(_, record)| match &record.what {
        What::Opened { conn, .. } => conns.contains(conn),
        _ => false,
    });
    opened.map(|(place, _)| place).collect()
}

fn take(chosen: &mut Vec<RecordIndex>, places: impl IntoIterator<Item = RecordIndex>) {
    for place in places {
        if chosen.len() < CAUSES_MAX && !chosen.contains(&place) {
            chosen.push(place);
        }
    }
}

/// Shortens the record indexes `places` to at most [`CAUSES_MAX`], by dropping those in the middle.
fn ends(places: &[RecordIndex]) -> Vec<RecordIndex> {
    let skipped = places.len().saturating_sub(CAUSES_MAX);
    let (head, tail) = places.split_at(places.len().min(CAUSES_MAX / 2));
    head.iter().chain(&tail[skipped.min(tail.len())..]).copied().collect()
}

/// The records that show how a message was sent, answered and delivered, and what `client` had
/// subscribed to.
fn of_message(model: &Model<'_>, tag: Tag, client: Option<ClientNo>) -> Vec<RecordIndex> {
    let mut places = Vec::new();
    let mut sending = None;
    for (place, record) in model.history.records.iter().enumerate() {
        match &record.what {
            What::Sent { conn, packet: Packet::Publish(publish), .. } if publish.tag() == Some(tag) => {
                places.push(place);
                sending = Some((*conn, publish.id));
            }
            What::Received { conn, packet, .. } => match packet {
                Packet::PubAck(ack) | Packet::PubRec(ack) | Packet::PubComp(ack)
                    if sending == Some((*conn, ack.id)) =>
                {
                    places.push(place);
                    // After the final acknowledgement, the packet identifier may be reused for another
                    // message.
                    let is_last = !matches!(packet, Packet::PubRec(_)) || ack.reason >= 0x80;
                    sending = sending.filter(|_| !is_last);
                }
                Packet::Publish(publish) if publish.tag() == Some(tag) => places.push(place),
                _ => {}
            },
            What::Sent { client: who, packet: Packet::Subscribe(_), .. } if Some(*who) == client => {
                places.push(place);
            }
            _ => {}
        }
    }
    places
}
