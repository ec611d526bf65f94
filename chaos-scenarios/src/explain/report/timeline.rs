//! Draws a run as an HTML timeline of packets, frames and faults.

use super::{FailureReport, causes};
use crate::explain::labels;
use crate::explain::violation_trace::{LossKind, ViolationTrace, number_after};
use crate::explain::wire::PacketSplitter;
use broker_core::event::Event;
use broker_core::ids::{ConnId, NodeId};
use broker_core::internal::architecture::{federated, ownership};
use broker_core::time::Instant;
use chaos_checkers::model::{Model, RecordIndex};
use sans_io_sim::timeline::{
    CausalEvent, MessageArrow, Timeline, TimelineAnnotations, TimelineLane, TimelineMark, TimelineSpan,
};
use sim::TraceEvent;
use sim::history::{ClientIndex, DownReason, EventKind, Record, group_name};
use sim::scenario::{FaultKind, Scenario};
use sim::time::to_core;
use std::collections::{BTreeMap, VecDeque};

/// The legend for the abbreviated names of clients, messages and faults on the timeline page.
const NAMES: &str = "c0 is the first client, p3.1 is the second message of client c3, and f0 is the first \
                     fault. docs/reference/invariants.md lists the invariants by number.";

/// Renders a run as an HTML page with a timeline.
pub(super) fn page(report: &FailureReport<'_>, account: Option<&ViolationTrace>) -> String {
    let events = report.outcome.events.as_deref().expect("the events of the trace were kept");
    let model = Model::new(report.scenario, &report.outcome.history);
    let indexes = causes::of(&model, report.trial);
    let drawing = TimelineBuilder {
        report,
        model: &model,
        indexes: &indexes,
        lanes: TimelineLanes::of(report, events),
    };
    let end = report.outcome.history.records.last().map_or(Instant::ZERO, |record| record.at);
    let mut arrows = drawing.between_clients_and_nodes(events);
    arrows.extend(drawing.between_nodes(events));
    let mut annotations = TimelineAnnotations::default();
    annotations.notes.push(NAMES.to_owned());
    annotations.guilty_arrows = drawing.evidence(&arrows);
    let mut marks = drawing.marks(events);
    if let Some(account) = account {
        annotations.explanation.clone_from(&account.summary);
        marks.extend(account.losses().filter_map(|(at, node, loss, text)| {
            let (kind, label) = match loss {
                LossKind::UnsyncedWrite => ("loss", "unsynced write lost"),
                LossKind::Write => ("event", "write lost"),
                LossKind::Frame => ("event", "frame lost"),
            };
            let (lane, label, detail) = (drawing.lanes.node(node)?, label.to_owned(), text.to_owned());
            Some(TimelineMark { lane, at_us: micros(at), kind, label, detail, cause: None })
        }));
    }
    let timeline = Timeline {
        title: report.title(),
        verdict: report.verdict(),
        reason: report.reason(),
        replay: report.replay.to_owned(),
        commit: report.commit.map(str::to_owned),
        reduced: report.reduced.map(str::to_owned),
        from_us: 0,
        until_us: micros(end),
        lanes: drawing.lanes.all(report),
        spans: drawing.spans(end),
        arrows,
        marks,
        causes: indexes.iter().map(|index| cause(report.scenario, model.record(*index))).collect(),
        annotations,
    };
    timeline.page()
}

fn micros(at: Instant) -> u64 {
    at.as_nanos() / 1_000
}

fn cause(scenario: &Scenario, record: &Record) -> CausalEvent {
    CausalEvent { at_us: micros(record.at), text: super::describe_event(scenario, &record.kind) }
}

/// The lanes of the timeline: the active clients, then the nodes.
struct TimelineLanes {
    clients: Vec<ClientIndex>,
    nodes: Vec<NodeId>,
    /// The client and the node of each connection.
    conns: BTreeMap<ConnId, (ClientIndex, NodeId)>,
}

impl TimelineLanes {
    fn of(report: &FailureReport<'_>, events: &[TraceEvent]) -> Self {
        let mut conns = BTreeMap::new();
        for record in &report.outcome.history.records {
            if let EventKind::Opened { client, conn, node } = &record.kind {
                conns.insert(*conn, (*client, *node));
            }
        }
        let mut clients: Vec<ClientIndex> = conns.values().map(|(client, _)| *client).collect();
        clients.sort_unstable();
        clients.dedup();
        debug_assert!(!events.is_empty());
        let nodes = report.scenario.topology.nodes.iter().map(|node| node.node).collect();
        TimelineLanes { clients, nodes, conns }
    }

    fn all(&self, report: &FailureReport<'_>) -> Vec<TimelineLane> {
        let clients = self.clients.iter().map(|client| {
            let id = &report.scenario.clients[client.index()].client_id;
            TimelineLane { name: format!("{client} {id}"), kind: "client" }
        });
        let nodes = self.nodes.iter().map(|node| TimelineLane { name: format!("node {node}"), kind: "node" });
        clients.chain(nodes).collect()
    }

    /// The lanes that a fault shades. An empty list stands for all lanes.
    fn of_fault(&self, kind: &FaultKind) -> Vec<usize> {
        if let Some(client) = kind.client() {
            return self.client(client).into_iter().collect();
        }
        let nodes = match *kind {
            FaultKind::PacketLoss { from, to, .. }
            | FaultKind::PeerLatency { from, to, .. }
            | FaultKind::PeerBandwidth { from, to, .. }
            | FaultKind::PeerBlock { from, to } => vec![from, to],
            FaultKind::PeerReset { a, b } | FaultKind::Flap { a, b, .. } => vec![a, b],
            _ => kind.node().into_iter().collect(),
        };
        nodes.into_iter().filter_map(|node| self.node(node)).collect()
    }

    fn client(&self, client: ClientIndex) -> Option<usize> {
        self.clients.iter().position(|one| *one == client)
    }

    fn node(&self, node: NodeId) -> Option<usize> {
        self.nodes.iter().position(|one| *one == node).map(|index| self.clients.len() + index)
    }
}

struct TimelineBuilder<'a> {
    report: &'a FailureReport<'a>,
    model: &'a Model<'a>,
    indexes: &'a [RecordIndex],
    lanes: TimelineLanes,
}

impl TimelineBuilder<'_> {
    /// The number under which the report lists the history record `index` as a cause of the failure, if it
    /// does.
    fn cause(&self, index: RecordIndex) -> Option<usize> {
        self.indexes.iter().position(|cause| *cause == index)
    }

    /// The indexes of the packets that the violation cites as its evidence.
    fn evidence(&self, arrows: &[MessageArrow]) -> Vec<usize> {
        let cited = self.report.trial.finding().map_or(&[][..], |finding| &finding.violation.causes);
        let is_cited = |arrow: &MessageArrow| {
            arrow.from.min(arrow.to) < self.lanes.clients.len()
                && arrow.cause.is_some_and(|cause| cited.contains(&self.indexes[cause]))
        };
        (0..arrows.len()).filter(|index| is_cited(&arrows[*index])).collect()
    }

    fn records(&self) -> impl Iterator<Item = (RecordIndex, &Record)> {
        self.report.outcome.history.records.iter().enumerate()
    }

    /// The arrows for MQTT packets. A packet arrives with its last byte. The n-th packet that was sent on a
    /// connection is the n-th that arrives.
    fn between_clients_and_nodes(&self, events: &[TraceEvent]) -> Vec<MessageArrow> {
        let mut arrived = when_whole(events, "bytes");
        let mut sent = when_whole(events, "send");
        let mut arrows = Vec::new();
        for (index, record) in self.records() {
            let (EventKind::Sent { client, conn, packet } | EventKind::Received { client, conn, packet }) =
                &record.kind
            else {
                continue;
            };
            let node = self.lanes.conns.get(conn).and_then(|(_, node)| self.lanes.node(*node));
            let (Some(client), Some(node)) = (self.lanes.client(*client), node) else { continue };
            let up = matches!(record.kind, EventKind::Sent { .. });
            let other = if up { &mut arrived } else { &mut sent };
            let other = other.get_mut(conn).and_then(VecDeque::pop_front).map(|(at_us, _)| at_us);
            let here = micros(record.at);
            arrows.push(MessageArrow {
                from: if up { client } else { node },
                to: if up { node } else { client },
                sent_us: if up { here } else { other.unwrap_or(here) },
                arrived_us: if up { other } else { Some(here) },
                label: packet.to_string(),
                detail: record.kind.to_string(),
                cause: self.cause(index),
            });
        }
        // Packets that a node sent and no client received.
        for (conn, packets) in sent {
            let Some((client, node)) = self.lanes.conns.get(&conn) else { continue };
            let (Some(to), Some(from)) = (self.lanes.client(*client), self.lanes.node(*node)) else {
                continue;
            };
            arrows.extend(packets.into_iter().map(|(sent_us, name)| MessageArrow {
                from,
                to,
                sent_us,
                arrived_us: None,
                label: name.to_owned(),
                detail: format!("{name} on connection {conn}, which {client} never processed"),
                cause: None,
            }));
        }
        arrows
    }

    /// The arrows for peer frames. Frames arrive in the order in which they were sent, so a frame that was
    /// skipped is lost.
    fn between_nodes(&self, events: &[TraceEvent]) -> Vec<MessageArrow> {
        let mut under_way: BTreeMap<(usize, usize), VecDeque<&TraceEvent>> = BTreeMap::new();
        let mut arrows = Vec::new();
        for event in events {
            let [ix, peer] = event.numbers[..] else { continue };
            let here = usize::try_from(ix).map_or(0, |ix| self.lanes.clients.len() + ix);
            let Some(there) = u32::try_from(peer).ok().and_then(|peer| self.lanes.node(NodeId(peer))) else {
                continue;
            };
            match event.kind {
                "send frame" => under_way.entry((here, there)).or_default().push_back(event),
                "frame" => {
                    let sent = under_way.entry((there, here)).or_default();
                    let index = sent.iter().position(|sent| sent.bytes == event.bytes).unwrap_or(0);
                    for (number, frame) in sent.drain(..(index + 1).min(sent.len())).enumerate() {
                        let arrived_us = (number == index).then_some(event.at.as_micros());
                        arrows.extend(self.frame(there, here, frame, arrived_us));
                    }
                }
                _ => {}
            }
        }
        for ((from, to), frames) in under_way {
            arrows.extend(frames.into_iter().filter_map(|frame| self.frame(from, to, frame, None)));
        }
        arrows
    }

    /// The arrow for a frame. Returns `None` for periodic frames such as heartbeats.
    fn frame(
        &self,
        from: usize,
        to: usize,
        sent: &TraceEvent,
        arrived_us: Option<u64>,
    ) -> Option<MessageArrow> {
        let what = describe_frame(&sent.bytes)?;
        let message = self.report.trial.finding().and_then(|finding| finding.violation.message);
        let message = message.filter(|tag| mentions(&sent.bytes, tag.to_string().as_bytes()));
        let before = |index: &&RecordIndex| self.model.at(**index) <= to_core(sent.at);
        let cause = message.and_then(|_| self.indexes.iter().take_while(before).count().checked_sub(1));
        Some(MessageArrow {
            from,
            to,
            sent_us: sent.at.as_micros(),
            arrived_us,
            label: message.map_or_else(|| what.clone(), |tag| format!("{what} with {tag}")),
            detail: format!("{what}, {} bytes", sent.bytes.len()),
            cause,
        })
    }

    fn spans(&self, end: Instant) -> Vec<TimelineSpan> {
        let mut spans = Vec::new();
        let mut last = |lanes, from, until, kind, label: String, detail: String| {
            spans.push(TimelineSpan {
                lanes,
                from_us: micros(from),
                until_us: micros(until),
                kind,
                label,
                detail,
            });
        };
        for (index, record) in self.records() {
            let until = |ends: &dyn Fn(&EventKind) -> bool| {
                let later =
                    self.report.outcome.history.records[index..].iter().find(|later| ends(&later.kind));
                later.map_or(end, |later| later.at)
            };
            match &record.kind {
                EventKind::Opened { client, conn, node } => {
                    let until = until(
                        &|kind| matches!(kind, EventKind::Closed { conn: closed, .. } if closed == conn),
                    );
                    let lanes = self.lanes.client(*client).into_iter().collect();
                    let label = format!("connection {conn} to node {node}");
                    last(lanes, record.at, until, "connection", label.clone(), label);
                }
                EventKind::NodeDown { node, .. } => {
                    let until = until(&|kind| matches!(kind, EventKind::NodeUp { node: up } if up == node));
                    let lanes = self.lanes.node(*node).into_iter().collect();
                    last(lanes, record.at, until, "down", "down".to_owned(), record.kind.to_string());
                }
                EventKind::FaultStarted { fault } => {
                    let until =
                        until(&|kind| matches!(kind, EventKind::FaultEnded { fault: over } if over == fault));
                    let known = self.report.scenario.faults.iter().find(|known| known.id == *fault);
                    let Some(kind) = known.map(|known| &known.kind) else { continue };
                    let until = if super::is_permanent(kind) { end } else { until };
                    last(
                        self.lanes.of_fault(kind),
                        record.at,
                        until,
                        "fault",
                        labels::label(kind.name()).to_owned(),
                        super::describe_fault(self.report.scenario, kind),
                    );
                }
                _ => {}
            }
        }
        spans
    }

    fn marks(&self, events: &[TraceEvent]) -> Vec<TimelineMark> {
        let mut marks = Vec::new();
        // The last WAL record of each disk write, by host and write number. A restarted node reuses write
        // numbers, so look a number up when its sync completes.
        let mut last_records = BTreeMap::new();
        for event in events {
            let (host, lsn) = match (event.kind, &event.numbers[..]) {
                ("persist", &[host, write, lsn, _]) => {
                    last_records.insert((host, write), lsn);
                    continue;
                }
                ("persisted", &[host, write]) => (host, last_records.get(&(host, write))),
                _ => continue,
            };
            let label = lsn.map_or("synced".to_owned(), |lsn| format!("synced to record {lsn}"));
            marks.push(TimelineMark {
                lane: self.lanes.clients.len() + usize::try_from(host).unwrap_or(0),
                at_us: event.at.as_micros(),
                kind: "disk",
                detail: format!("the WAL is {label}"),
                label,
                cause: None,
            });
        }
        for (index, record) in self.records() {
            let (lane, kind, label) = match &record.kind {
                EventKind::Broker { event: Event::Leading { shard, .. }, node } => {
                    (self.lanes.node(*node), "leader", format!("leads {}", group_name(*shard)))
                }
                EventKind::Broker { event, node } if is_worth_a_mark(event) => {
                    let text = format!("{event:?}");
                    let name = text.split([' ', '{', '(']).next().unwrap_or_default();
                    (self.lanes.node(*node), "event", name.to_owned())
                }
                _ => continue,
            };
            marks.extend(lane.map(|lane| TimelineMark {
                lane,
                at_us: micros(record.at),
                kind,
                label,
                detail: record.kind.to_string(),
                cause: self.cause(index),
            }));
        }
        marks.extend(self.violation());
        marks
    }

    /// The timeline's marker for the violation, placed at the time at which the history first proves it.
    fn violation(&self) -> Option<TimelineMark> {
        let (at, clause) = self.report.established();
        let client = self.report.trial.finding().and_then(|finding| finding.violation.client);
        let panicked = self.records().find_map(|(_, record)| match &record.kind {
            EventKind::NodeDown { node, why: DownReason::Panicked(_) } => self.lanes.node(*node),
            _ => None,
        });
        let named = number_after(&self.report.reason(), "node ").and_then(|id| self.lanes.node(NodeId(id)));
        let panicked = panicked.filter(|_| self.report.trial.finding().is_none());
        let lane = client.and_then(|client| self.lanes.client(client)).or(panicked).or(named);
        let lane = lane.unwrap_or(self.lanes.clients.len());
        self.report.trial.cause()?;
        Some(TimelineMark {
            lane,
            at_us: micros(at),
            kind: "violation",
            label: self.report.verdict(),
            detail: format!("{clause}:\n{}", self.report.reason()),
            cause: None,
        })
    }
}

const fn is_worth_a_mark(event: &Event) -> bool {
    !matches!(
        event,
        Event::Connected { .. }
            | Event::Disconnected { .. }
            | Event::LeaderKnown { .. }
            | Event::Durable { .. }
            | Event::Snapshot { .. }
            | Event::ReplicaBegun { .. }
    )
}

/// The time in microseconds at which each MQTT packet's last byte appears in these events, by connection.
fn when_whole(events: &[TraceEvent], kind: &str) -> BTreeMap<ConnId, VecDeque<(u64, &'static str)>> {
    let mut framings: BTreeMap<ConnId, PacketSplitter> = BTreeMap::new();
    let mut whole: BTreeMap<ConnId, VecDeque<(u64, &'static str)>> = BTreeMap::new();
    for event in events.iter().filter(|event| event.kind == kind) {
        let Some(conn) = event.numbers.get(1).map(|conn| ConnId(*conn)) else { continue };
        let names = framings.entry(conn).or_default().push(&event.bytes);
        whole.entry(conn).or_default().extend(names.into_iter().map(|name| (event.at.as_micros(), name)));
    }
    whole
}

/// Describes a peer frame. Returns `None` for periodic frames such as heartbeats.
fn describe_frame(frame: &[u8]) -> Option<String> {
    if let Some(what) = ownership::describe_frame(frame) {
        return Some(what);
    }
    let (what, packets) = federated::describe_frame(frame)?;
    let names = PacketSplitter::default().push(packets);
    Some(if names.is_empty() { what } else { names.join(", ") })
}

/// Whether `bytes` contain this name, and not just a longer name that begins with it.
fn mentions(bytes: &[u8], name: &[u8]) -> bool {
    let found = |index: usize| !bytes.get(index + name.len()).is_some_and(u8::is_ascii_digit);
    bytes.windows(name.len()).enumerate().any(|(index, part)| part == name && found(index))
}
