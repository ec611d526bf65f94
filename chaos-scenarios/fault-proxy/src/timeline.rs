//! Draws the run of a finding on the timeline page.

use crate::checks::Check;
use crate::history::{Conn, Event, Record, quote};
use crate::schedule::Side;
use crate::summary::FindingExample;
use broker_core::codec::Packet;
use sans_io_sim::timeline::{CausalEvent, MessageArrow, Timeline, TimelineLane, TimelineMark};
use std::collections::HashMap;

/// Further client identifiers share the last lane.
const CLIENTS_MAX: usize = 6;
/// The page shows the evidence, and this many records on either side of the finding.
const CONTEXT_RECORDS: usize = 4_000;

pub(crate) fn page(check: Check, example: &FindingExample, replay: String) -> String {
    let FindingExample { run, finding, .. } = example;
    let history = &run.history;
    let last = finding.evidence.last().copied().unwrap_or_default();
    let (names, lanes) = client_lanes(history);
    let broker = names.len();
    let is_step = |index: &usize| match &history[*index].event {
        Event::Fault(_) | Event::Sent { packet: Packet::ConnAck(_), .. } => true,
        // The packet at which a fault begins.
        _ => matches!(history[index + 1].event, Event::Fault(_)),
    };
    let steps: Vec<usize> =
        (0..last).rev().filter(is_step).take(40).chain(finding.evidence.clone()).collect();
    let micros = |index: usize| history[index].at.as_micros() as u64;
    let mut timeline = Timeline {
        title: "chaos client".to_owned(),
        verdict: format!("{check:?} {}", if check.is_invariant() { "is violated" } else { "is advised" }),
        reason: finding.message.clone(),
        replay,
        until_us: micros(history.len() - 1),
        lanes: names.into_iter().map(|name| TimelineLane { name, kind: "client" }).collect(),
        ..Timeline::default()
    };
    timeline.lanes.push(TimelineLane { name: "broker".to_owned(), kind: "node" });
    timeline.annotations.explanation.push(format!("Change: {}.", example.finding.change));
    let note = "Times are taken at the proxy. The receiver may not have read a packet that arrived just \
                before a cut.";
    timeline.annotations.notes.push(note.to_owned());

    let forwarded = history.iter().enumerate().filter_map(|(index, record)| match record.event {
        Event::Forwarded { sent } => Some((sent, micros(index))),
        _ => None,
    });
    let arrivals: HashMap<usize, u64> = forwarded.collect();
    for (index, record) in history.iter().enumerate() {
        let is_step = steps.contains(&index);
        if !is_step
            && (index.abs_diff(last) > CONTEXT_RECORDS || matches!(record.event, Event::Forwarded { .. }))
        {
            continue;
        }
        let (at_us, label, lane) =
            (micros(index), record.describe(), lanes.get(&record.conn).copied().unwrap_or(0));
        let cause = is_step.then_some(timeline.causes.len());
        timeline.causes.extend(cause.map(|_| CausalEvent { at_us, text: label.clone() }));
        if let Event::Sent { by, bytes, .. } = record.event {
            let (from, to) = if by == Side::Client { (lane, broker) } else { (broker, lane) };
            let detail = format!("{label}; {bytes} bytes on connection {}", record.conn);
            timeline
                .annotations
                .guilty_arrows
                .extend(finding.evidence.contains(&index).then_some(timeline.arrows.len()));
            let arrived_us = arrivals.get(&index).copied();
            timeline.arrows.push(MessageArrow { from, to, sent_us: at_us, arrived_us, label, detail, cause });
        } else {
            let kind = if matches!(record.event, Event::Fault(_)) { "fault" } else { "event" };
            timeline.marks.push(TimelineMark { lane, at_us, kind, label, detail: String::new(), cause });
        }
        if index == last {
            let (label, detail) = (format!("{check:?}"), finding.message.clone());
            timeline.marks.push(TimelineMark { lane, at_us, kind: "violation", label, detail, cause });
        }
    }
    timeline.page()
}

/// The names of the clients' lanes, and the lane of each connection.
fn client_lanes(history: &[Record]) -> (Vec<String>, HashMap<Conn, usize>) {
    let (mut names, mut lanes) = (Vec::new(), HashMap::new());
    for record in history {
        let Some(Packet::Connect(connect)) = record.packet() else { continue };
        let name = format!("client {}", quote(&connect.client_id));
        if !names.contains(&name) && names.len() < CLIENTS_MAX {
            names.push(name.clone());
        }
        lanes.insert(record.conn, names.iter().position(|known| *known == name).unwrap_or(CLIENTS_MAX - 1));
    }
    if names.is_empty() {
        names.push("client".to_owned());
    }
    (names, lanes)
}
