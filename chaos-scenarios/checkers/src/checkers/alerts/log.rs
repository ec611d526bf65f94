//! The facts and the notifications of a run, by time.

use crate::model::RecordIndex;
use broker_core::ids::NodeId;
use broker_core::time::Instant;
use sim::history::{AlertEvent, AlertFact, AlertNotification, EventKind, History};
use sim::scenario::{ALERT_SECOND, AlertDestination, AlertSubject};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(super) struct AlertLog {
    pub(super) nodes: BTreeSet<NodeId>,
    pub(super) subjects: BTreeSet<AlertSubject>,
    /// The changes of each fact, which is false at first.
    changes: BTreeMap<AlertFact, Vec<(Instant, RecordIndex)>>,
    arrivals: Vec<Arrival>,
    lost_tables: Vec<(Instant, NodeId)>,
}

pub(super) struct Arrival {
    pub(super) index: RecordIndex,
    pub(super) at: Instant,
    pub(super) notification: AlertNotification,
}

pub(super) fn seconds_before(at: Instant, seconds: u32) -> Instant {
    Instant::from_nanos(at.as_nanos().saturating_sub((ALERT_SECOND * seconds).as_nanos() as u64))
}

impl AlertLog {
    pub(super) fn new(history: &History) -> Self {
        let mut log = AlertLog::default();
        for (index, record) in history.records.iter().enumerate() {
            let EventKind::Alert(event) = &record.kind else { continue };
            match *event {
                AlertEvent::Changed(fact, _) => {
                    match fact {
                        AlertFact::Member(node, _) => _ = log.nodes.insert(node),
                        AlertFact::Cause(_, subject) => _ = log.subjects.insert(subject),
                        _ => {}
                    }
                    log.changes.entry(fact).or_default().push((record.at, index));
                }
                AlertEvent::Notified(notification) => {
                    log.arrivals.push(Arrival { index, at: record.at, notification });
                }
                AlertEvent::TableLost(node) => log.lost_tables.push((record.at, node)),
            }
        }
        log
    }

    pub(super) fn always(&self, fact: AlertFact, from: Instant, until: Instant) -> bool {
        self.constant_value(fact, from, until) == Some(true)
    }

    pub(super) fn never(&self, fact: AlertFact, from: Instant, until: Instant) -> bool {
        self.constant_value(fact, from, until) == Some(false)
    }

    pub(super) fn all_arrivals(&self) -> impl Iterator<Item = &Arrival> {
        self.arrivals.iter()
    }

    pub(super) fn arrivals(
        &self,
        subject: AlertSubject,
        destination: AlertDestination,
    ) -> impl DoubleEndedIterator<Item = &Arrival> {
        self.arrivals.iter().filter(move |it| {
            (it.notification.subject, it.notification.destination) == (subject, destination)
        })
    }

    /// The records of each node's last change of the condition `subject`.
    pub(super) fn last_changes(
        &self,
        subject: AlertSubject,
        at: Instant,
    ) -> impl Iterator<Item = RecordIndex> {
        let changes =
            self.nodes.iter().filter_map(move |node| self.changes.get(&AlertFact::Cause(*node, subject)));
        changes.filter_map(move |changes| changes.iter().rfind(|it| it.0 <= at)).map(|it| it.1)
    }

    /// The largest sets of members that were running and connected to each other throughout.
    pub(super) fn groups(&self, from: Instant, until: Instant) -> Vec<Vec<NodeId>> {
        let reaches = |a: NodeId, b: NodeId| {
            self.always(AlertFact::Link(a, b), from, until)
                && self.always(AlertFact::Member(a, b), from, until)
        };
        let mut groups: Vec<Vec<NodeId>> = vec![Vec::new()];
        for node in
            self.nodes.iter().copied().filter(|node| self.always(AlertFact::Running(*node), from, until))
        {
            let joined =
                groups.iter().filter(|group| group.iter().all(|it| reaches(*it, node) && reaches(node, *it)));
            groups.extend(Vec::from_iter(joined.map(|group| [&group[..], &[node]].concat())));
        }
        let is_within = |small: &[NodeId], large: &[NodeId]| {
            small.len() < large.len() && small.iter().all(|it| large.contains(it))
        };
        let is_largest =
            |group: &&Vec<NodeId>| !group.is_empty() && !groups.iter().any(|other| is_within(group, other));
        groups.iter().filter(is_largest).cloned().collect()
    }

    /// Whether `group` was throughout a majority of the members that each of its nodes knew.
    pub(super) fn is_majority(&self, group: &[NodeId], from: Instant, until: Instant) -> bool {
        group.iter().all(|node| {
            let members =
                self.nodes.iter().filter(|it| !self.never(AlertFact::Member(*node, **it), from, until));
            2 * group.len() > members.count()
        })
    }

    /// Whether `node`, or else any node, has lost stored alerts.
    pub(super) fn has_lost_table(&self, node: Option<NodeId>, from: Instant, until: Instant) -> bool {
        self.lost_tables
            .iter()
            .any(|(at, loser)| (from..=until).contains(at) && node.is_none_or(|it| it == *loser))
    }

    pub(super) fn has_changed_members(&self, from: Instant, until: Instant) -> bool {
        let mut members = self.changes.keys().filter(|fact| matches!(fact, AlertFact::Member(..)));
        members.any(|fact| self.constant_value(*fact, from, until).is_none())
    }

    /// Whether all nodes were connected, and could notify their destinations.
    pub(super) fn is_calm(&self, from: Instant, until: Instant) -> bool {
        let mut faults = self
            .nodes
            .iter()
            .flat_map(|it| [AlertFact::DestinationDown(*it), AlertFact::DestinationDegraded(*it)]);
        self.groups(from, until).iter().any(|group| group.len() == self.nodes.len())
            && faults.all(|fault| self.never(fault, from, until))
    }

    fn constant_value(&self, fact: AlertFact, from: Instant, until: Instant) -> Option<bool> {
        let changes = self.changes.get(&fact).map_or(&[][..], Vec::as_slice);
        let [before, by_end] = [from, until].map(|at| changes.partition_point(|it| it.0 <= at));
        (before == by_end).then_some(before % 2 == 1)
    }
}
