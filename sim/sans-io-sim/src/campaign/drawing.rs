//! Draws a run for the timeline.

use super::steps::{Source, Step};
use crate::host::Node;
use crate::machine::Outcome;
use crate::machine::{Event, Operation};
use crate::machine::{Machine, RequestId};
use crate::timeline::{Arrow, Cause, Lane, Mark, Span, Timeline};
use std::collections::{BTreeMap, BTreeSet};

/// How many messages between nodes are drawn at most.
const ARROWS_MAX: usize = 5_000;

struct Drawing<'a, M: Machine> {
    outcome: &'a Outcome<M>,
    /// What led to the failure.
    steps: &'a [Step],
    /// The clients that have a lane.
    clients: Vec<usize>,
}

/// What the page shows of a run, without its title and its verdict.
pub(super) fn of<M: Machine>(
    nodes: usize,
    outcome: &Outcome<M>,
    steps: &[Step],
    (promise, because): (&str, &str),
) -> Timeline {
    let operations = outcome.history.operations();
    let clients: BTreeSet<usize> = operations.iter().map(|operation| operation.client).collect();
    let clients: Vec<usize> = clients.into_iter().collect();
    let names = clients.iter().map(|client| Lane { name: format!("client {client}"), kind: "client" });
    let names = names.chain((0..nodes).map(|node| Lane { name: format!("node {node}"), kind: "node" }));
    let lanes = names.collect();
    let drawing = Drawing { outcome, steps, clients };
    let mut arrows = drawing.messages();
    // No browser draws more, and nobody reads more.
    arrows.truncate(ARROWS_MAX);
    operations.iter().for_each(|operation| arrows.extend(drawing.requests(operation)));
    Timeline {
        until_us: outcome.end.as_micros(),
        lanes,
        spans: drawing.spans(),
        arrows,
        marks: drawing.marks().into_iter().chain([drawing.violation(promise, because)]).collect(),
        causes: steps.iter().map(|it| Cause { at_us: it.at.as_micros(), text: it.text.clone() }).collect(),
        ..Timeline::default()
    }
}

impl<M: Machine> Drawing<'_, M> {
    fn lane(&self, node: Node) -> usize {
        self.clients.len() + node.0
    }

    fn client_lane(&self, client: usize) -> usize {
        self.clients.iter().position(|one| *one == client).unwrap_or(0)
    }

    /// What nodes sent each other.
    fn messages(&self) -> Vec<Arrow> {
        let mut arrows: Vec<Arrow> = Vec::new();
        let mut places: BTreeMap<u64, usize> = BTreeMap::new();
        for event in &self.outcome.trace {
            let at_us = event.at.as_micros();
            match (event.kind, &event.numbers[..]) {
                ("send", [from, to, number]) => {
                    let [from, to] =
                        [from, to].map(|node| self.clients.len() + usize::try_from(*node).unwrap_or(0));
                    places.insert(*number, arrows.len());
                    let arrow = arrow(from, to, at_us, String::from_utf8_lossy(&event.bytes).into_owned());
                    arrows.push(Arrow { cause: self.step(Source::Message(*number)), ..arrow });
                }
                ("arrive", [_, _, number]) => {
                    if let Some(place) = places.get(number) {
                        arrows[*place].arrived_us.get_or_insert(at_us);
                    }
                }
                _ => {}
            }
        }
        arrows
    }

    /// A request, and its answer.
    fn requests(&self, operation: &Operation<'_, M>) -> Vec<Arrow> {
        let (id, node) = (operation.id, self.lane(operation.node));
        let client = self.client_lane(operation.client);
        let ask = arrow(client, node, operation.asked_at.as_micros(), format!("{:?}", operation.request));
        let mut arrows =
            vec![Arrow { arrived_us: self.when("asked", id), cause: self.cause(id, true), ..ask }];
        if let Some((at, answer)) = operation.answer {
            let at_us = at.as_micros();
            let answer = arrow(node, client, self.when("answer", id).unwrap_or(at_us), format!("{answer:?}"));
            arrows.push(Arrow { arrived_us: Some(at_us), cause: self.cause(id, false), ..answer });
        }
        arrows
    }

    /// When something happened to a request at its node.
    fn when(&self, kind: &str, id: RequestId) -> Option<u64> {
        let mut events = self.outcome.trace.iter();
        let event = events.find(|event| event.kind == kind && event.numbers.get(1) == Some(&id.0.into()))?;
        Some(event.at.as_micros())
    }

    /// The place of a request among the steps, or of its answer.
    fn cause(&self, id: RequestId, asks: bool) -> Option<usize> {
        let place = self.outcome.history.records.iter().position(|record| match &record.what {
            Event::Asked { id: of, .. } => asks && *of == id,
            Event::Answered { id: of, .. } => !asks && *of == id,
            _ => false,
        });
        self.step(Source::Record(place?))
    }

    fn step(&self, of: Source) -> Option<usize> {
        self.steps.iter().position(|step| step.of == of)
    }

    /// Faults, and times in which nodes were down.
    fn spans(&self) -> Vec<Span> {
        let records = &self.outcome.history.records;
        let mut spans = Vec::new();
        for (place, record) in records.iter().enumerate() {
            let until = |over: &dyn Fn(&Event<M>) -> bool| {
                let found = records[place..].iter().find(|later| over(&later.what));
                found.map_or(self.outcome.end, |later| later.at).as_micros()
            };
            let (lane, kind, label, until_us) = match &record.what {
                Event::FaultBegan { id, fault } => {
                    let until = until(&|what| matches!(what, Event::FaultEnded { id: over } if over == id));
                    (fault.node().map(|node| self.lane(node)), "fault", fault.name(), until)
                }
                Event::Down { node, .. } => {
                    let until = until(&|what| matches!(what, Event::Up { node: up } if up == node));
                    (Some(self.lane(*node)), "down", "down", until)
                }
                _ => continue,
            };
            let (from_us, detail) = (record.at.as_micros(), record.what.to_string());
            let lanes = lane.into_iter().collect();
            spans.push(Span { lanes, from_us, until_us, kind, label: label.to_owned(), detail });
        }
        spans
    }

    /// What nodes told, and when files were on disk.
    fn marks(&self) -> Vec<Mark> {
        let syncs = self.outcome.trace.iter().filter(|event| event.kind == "synced");
        let on_disk = syncs.map(|event| Mark {
            lane: self.clients.len()
                + event.numbers.first().map_or(0, |node| usize::try_from(*node).unwrap_or(0)),
            at_us: event.at.as_micros(),
            kind: "disk",
            label: "synced".to_owned(),
            detail: format!("what was written to '{}' is on disk", String::from_utf8_lossy(&event.bytes)),
            cause: None,
        });
        let mut marks: Vec<Mark> = on_disk.collect();
        for (place, record) in self.outcome.history.records.iter().enumerate() {
            let Event::Told { node, words } = &record.what else { continue };
            marks.push(Mark {
                lane: self.lane(*node),
                at_us: record.at.as_micros(),
                kind: "event",
                label: words.clone(),
                detail: record.what.to_string(),
                cause: self.step(Source::Record(place)),
            });
        }
        marks
    }

    /// Where the run went wrong: at the end, where it was last asked or something happened.
    fn violation(&self, promise: &str, because: &str) -> Mark {
        let last = self.outcome.history.records.last();
        let lane = match last.map(|record| &record.what) {
            Some(Event::Told { node, .. } | Event::Up { node } | Event::Down { node, .. }) => {
                self.lane(*node)
            }
            Some(Event::Asked { client, .. }) => self.client_lane(*client),
            _ => self.clients.len().saturating_sub(1),
        };
        Mark {
            lane,
            at_us: last.map_or(self.outcome.end, |record| record.at).as_micros(),
            kind: "violation",
            label: format!("broken: {promise}"),
            detail: because.to_owned(),
            cause: None,
        }
    }
}

fn arrow(from: usize, to: usize, sent_us: u64, text: String) -> Arrow {
    Arrow { from, to, sent_us, arrived_us: None, label: text.clone(), detail: text, cause: None }
}
