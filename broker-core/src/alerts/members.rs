//! The latest report of each member, and the members to which this node is connected.
//!
//! Members relay each other's reports, so all that are connected through any path see the same members. A member
//! is *connected* while its report proves that it has recently received one of this node's.

use super::AlertClock;
use crate::base::collect::CollectBTree as _;
use crate::base::ids::NodeId;
use crate::base::time::Instant;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use xxhash_rust::xxh64::xxh64;

/// The seconds within which a report must be confirmed. That suffices for a path through two other members.
pub(super) const SUSPICION_S: u32 = 8;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct MemberReport {
    /// Increases with each report of the member, also across its restarts.
    pub(super) number: u64,
    /// The number of the latest report that it has of each other member.
    pub(super) received: BTreeMap<NodeId, u64>,
    /// The `last_claims` of its stored table.
    pub(super) stored_claims: BTreeMap<NodeId, u64>,
    /// The digest of that table.
    pub(super) digest: u64,
    /// The [`key_hash`] of each condition that it observes, even if the condition's delay has not passed.
    pub(super) holding: BTreeSet<u64>,
    /// The IDs of its channels, each with whether it cannot notify that channel now.
    pub(super) channels: BTreeMap<String, bool>,
}

#[derive(Debug)]
pub(super) struct Members {
    pub(super) own: NodeId,
    others: BTreeSet<NodeId>,
    reports: BTreeMap<NodeId, Rc<MemberReport>>,
    /// The arrival of each report that is recent.
    received_at: BTreeMap<NodeId, Instant>,
    /// The number of this node's last report.
    last_number: u64,
    /// The numbers and times of this node's recent reports, oldest first.
    published: VecDeque<(u64, Instant)>,
    /// The last time at which each node was connected.
    connected_at: BTreeMap<NodeId, Instant>,
    started: Instant,
}

pub(super) fn key_hash(key: &str) -> u64 {
    xxh64(key.as_bytes(), 0)
}

impl Members {
    pub(super) fn new(own: NodeId, clock: &AlertClock) -> Self {
        Members {
            own,
            others: BTreeSet::new(),
            reports: BTreeMap::new(),
            received_at: BTreeMap::new(),
            last_number: clock.wall_ms,
            published: VecDeque::new(),
            connected_at: BTreeMap::new(),
            started: clock.now,
        }
    }

    pub(super) fn set(&mut self, mut members: BTreeSet<NodeId>) {
        members.remove(&self.own);
        self.reports.retain(|member, _| members.contains(member));
        self.others = members;
    }

    pub(super) fn contains(&self, node: NodeId) -> bool {
        node == self.own || self.others.contains(&node)
    }

    pub(super) fn others(&self) -> impl Iterator<Item = NodeId> {
        self.others.iter().copied()
    }

    pub(super) fn is_alone(&self) -> bool {
        self.others.is_empty()
    }

    /// Forgets the reports of this node that are too old to prove a connection.
    pub(super) fn advance(&mut self, clock: &AlertClock) {
        while self.published.pop_front_if(|(_, at)| clock.has_elapsed(*at, SUSPICION_S)).is_some() {}
        self.received_at.retain(|_, at| !clock.has_elapsed(*at, SUSPICION_S));
        for member in Vec::from_iter(self.connected().map(|(member, _)| member)) {
            self.connected_at.insert(member, clock.now);
        }
    }

    pub(super) fn merge(&mut self, clock: &AlertClock, reports: BTreeMap<NodeId, Rc<MemberReport>>) {
        for (member, report) in reports {
            if member == self.own && report.number > self.last_number {
                // An earlier process had a later clock. The others would ignore lower numbers.
                self.last_number = report.number + 1;
                self.published.clear();
            } else if self.others.contains(&member)
                && self.reports.get(&member).is_none_or(|known| known.number < report.number)
            {
                self.reports.insert(member, report);
                self.received_at.insert(member, clock.now);
            }
        }
        self.advance(clock);
    }

    /// Numbers this node's next report, and returns it with those of the other members.
    pub(super) fn publish(
        &mut self,
        clock: &AlertClock,
        own: MemberReport,
    ) -> BTreeMap<NodeId, Rc<MemberReport>> {
        self.last_number += 1;
        self.published.push_back((self.last_number, clock.now));
        let received = self.reports.iter().map(|(member, report)| (*member, report.number)).collect_btree();
        let mut reports = self.reports.clone();
        reports.insert(self.own, Rc::new(MemberReport { number: self.last_number, received, ..own }));
        reports
    }

    /// The other members that are connected.
    pub(super) fn connected(&self) -> impl Iterator<Item = (NodeId, &MemberReport)> {
        self.others().filter_map(|member| Some((member, self.connected_report(member)?)))
    }

    pub(super) fn connected_report(&self, member: NodeId) -> Option<&MemberReport> {
        let (report, (oldest, _)) = (self.reports.get(&member)?, self.published.front()?);
        (*oldest..=self.last_number).contains(report.received.get(&self.own)?).then_some(report)
    }

    pub(super) fn has_majority(&self) -> bool {
        self.is_majority_with(self.connected().count())
    }

    /// Whether this node and the members that have stored its claim `number` are a majority.
    pub(super) fn has_committed(&self, number: u64) -> bool {
        let stored = self.reports.values().filter_map(|report| report.stored_claims.get(&self.own));
        self.is_majority_with(stored.filter(|stored| **stored >= number).count())
    }

    /// Whether another node has not been connected for `seconds`.
    pub(super) fn is_lost(&self, clock: &AlertClock, node: NodeId, seconds: u32) -> bool {
        node != self.own && clock.has_elapsed(*self.connected_at.get(&node).unwrap_or(&self.started), seconds)
    }

    /// The other members that have recently reported the condition of the alert `key`. After a partition, this node
    /// can regain its majority before such a member is connected.
    pub(super) fn holders(&self, key: &str) -> impl Iterator<Item = NodeId> {
        let hash = key_hash(key);
        let recent = self.reports.iter().filter(|(member, _)| self.received_at.contains_key(member));
        recent.filter(move |(_, report)| report.holding.contains(&hash)).map(|(member, _)| *member)
    }

    /// The last known channels of the other members.
    pub(super) fn channel_ids(&self) -> impl Iterator<Item = &str> {
        self.reports.values().flat_map(|report| report.channels.keys().map(String::as_str))
    }

    fn is_majority_with(&self, others: usize) -> bool {
        2 * (others + 1) > self.others.len() + 1
    }
}
