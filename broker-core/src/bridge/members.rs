//! The other members' configuration and state of a bridge, which the driver polls from them.
//!
//! Members that define a bridge in their own configuration files may have different rules. The polls let a
//! member without a replica of the session's shard take over, and prevent a takeover by a member with
//! narrower rules.

use super::config::Rule;
use crate::auth::covers;
use crate::codec::QoS;
use crate::ids::NodeId;
use crate::membership::{ClusterMetadata, MemberState};
use crate::topic::TopicFilter;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Outgoing filters, each with its QoS.
pub(super) type OutgoingFilters = Vec<(TopicFilter, QoS)>;

/// One member's answer to a poll. The default is the answer of a member that does not know the bridge.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberReport {
    /// The filters in the member's configuration.
    pub(super) filters: OutgoingFilters,
    /// The state of the bridge's session. Only the leader of the session's shard reports it.
    pub(super) session: Option<SessionReport>,
}

/// The state of a bridge's session.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct SessionReport {
    /// The node that runs the bridge. `None` if there is none, or the shard's leader cannot reach it.
    pub(super) runner: Option<NodeId>,
    pub(super) filters: OutgoingFilters,
}

/// The results of the polls for one bridge.
#[derive(Debug, Default)]
pub(super) struct MemberPolls {
    /// Whether the other members may have other rules, because the bridge is defined in a file.
    pub(super) may_differ: bool,
    /// The last known filters of each member.
    filters: BTreeMap<NodeId, OutgoingFilters>,
    /// The state of the bridge's session, as its shard's leader reported it in the latest poll.
    pub(super) session: Option<SessionReport>,
    /// The number of consecutive polls that found no node running the bridge.
    pub(super) vacant_polls: u32,
}

impl MemberPolls {
    pub(super) fn on_poll(&mut self, reports: Vec<(NodeId, MemberReport)>) {
        self.session = None;
        for (node, MemberReport { filters, session }) in reports {
            self.filters.insert(node, filters);
            self.session = session.or(self.session.take());
        }
        let is_vacant = self.session.as_ref().is_some_and(|session| session.runner.is_none());
        self.vacant_polls = if is_vacant { self.vacant_polls.saturating_add(1) } else { 0 };
    }

    /// Discards the polled session state, which is stale once this node takes over the bridge. Returns the
    /// filters that the session was subscribed to.
    pub(super) fn on_takeover(&mut self) -> Vec<TopicFilter> {
        self.vacant_polls = 0;
        self.session
            .take()
            .into_iter()
            .flat_map(|session| session.filters)
            .map(|(filter, _)| filter)
            .collect()
    }

    /// Why the node `own` must not run the bridge: its `rules` lack one of the `subscribed` filters that
    /// another member has, or may have. A member that is down is assumed to have its last known filters.
    pub(super) fn reason_to_stand_by(
        &self,
        own: NodeId,
        rules: &[Rule],
        subscribed: &OutgoingFilters,
        metadata: &ClusterMetadata,
    ) -> Option<String> {
        if !self.may_differ {
            return None;
        }
        let is_kept = |(filter, qos): &(TopicFilter, QoS)| {
            rules.iter().any(|rule| rule.qos >= *qos && covers(rule.filter(), filter))
        };
        subscribed.iter().filter(|subscription| !is_kept(subscription)).find_map(|subscription| {
            let (node, _) = metadata.members().iter().find(|(node, member)| {
                **node != own
                    && member.standing != MemberState::Leaving
                    && self.filters.get(node).is_none_or(|filters| filters.contains(subscription))
            })?;
            Some(format!(
                "node {own} stands by, because its `out` lacks {:?} with QoS {}, which node {node} may still \
                 have; make the files equal, start or remove node {node}, or use `quorate bridges set`",
                subscription.0.as_str(),
                subscription.1 as u8
            ))
        })
    }
}
