//! The effects of the broker's options on the model.

use super::{Conn, Model, Publication, RecordIndex, SubscribedFilter};
use broker_core::FeatureLevel;
use broker_core::ids::NodeId;
use broker_core::internal::annotation::RECORDING_ID;
use broker_core::time::Duration;
use sim::history::QoS;
use sim::scenario::BrokerOption;

/// The time within which a leader proposes its backlog policy.
pub(crate) const POLICY_DELAY: Duration = Duration::from_secs(1);

impl SubscribedFilter<'_> {
    /// Whether the client has asked for a recording subscription.
    pub(crate) fn is_recording(&self) -> bool {
        self.id == Some(RECORDING_ID) && self.options.qos > QoS::AtMostOnce && !self.is_shared()
    }
}

impl Model<'_> {
    /// Whether all nodes surely are at the feature level at which no publish is acknowledged and lost, at
    /// `index`.
    pub(crate) fn has_lossless_queues(&self, index: RecordIndex) -> bool {
        let level = FeatureLevel::LOSSLESS_QUEUES;
        // A leader logs the level's policy for full queues a moment after the cluster has reached the level.
        let delay = if self.faults.is_cluster() { POLICY_DELAY } else { Duration::ZERO };
        let is_new =
            |(start, node): &(RecordIndex, NodeId)| self.faults.program(*node, self.at(*start)) >= level;
        self.supported_from(level).is_some_and(|from| from + delay <= self.at(index))
            && (self.faults.is_cluster() || self.faults.ups.iter().all(is_new))
    }

    /// Whether `message` must be delivered even if the limits keep it out of the retained messages. Only a
    /// publisher that gets no acknowledgement can have been refused.
    pub(crate) fn is_delivered_unretained(&self, message: &Publication<'_>) -> bool {
        message.will_of.is_some()
            || (message.acknowledged.is_some()
                && self.scenario.bridge_count() == 0
                && self.has_lossless_queues(message.first().index))
    }

    /// Whether the node of `conn` must refuse `topic` for a control character or a Unicode noncharacter.
    pub fn refuses_characters(&self, conn: &Conn<'_>, topic: &str) -> bool {
        let is_noncharacter = |code: u32| code & 0xFFFE == 0xFFFE || (0xFDD0..=0xFDEF).contains(&code);
        topic.chars().any(|it| it.is_control() || is_noncharacter(it.into()))
            && self.scenario.has_option_at(conn.node, BrokerOption::RefuseControlCharacters)
    }

    /// Whether the rules for client identifiers refuse `conn`. A client's user name is its identifier, unless
    /// it logs in as another user.
    pub fn refuses_client_id(&self, conn: &Conn<'_>) -> bool {
        let has = |option| self.scenario.has_option_at(conn.node, option);
        conn.connect.is_some_and(|(.., connect)| match connect.client_id.chars().next() {
            None => has(BrokerOption::UserNameAsClientId),
            Some(first) => {
                !first.is_ascii_lowercase()
                    && has(BrokerOption::ClientIdPrefixes)
                    && self.scenario.is_stranger(conn.client)
            }
        })
    }

    /// Whether the access rules denied the filter of `sub` from the CONNECT until a SUBACK granted it.
    pub fn is_wide(&self, sub: &SubscribedFilter<'_>) -> bool {
        let Some((granted, _)) = sub.granted().filter(|_| !self.scenario.acl.is_empty()) else {
            return false;
        };
        let conn = &self.conns[&sub.conn];
        let changes = self.scenario.acl.iter().map(|list| list.from);
        let mut times =
            changes.filter(|at| (conn.opened_at..=self.at(granted)).contains(at)).chain([conn.opened_at]);
        times.all(|at| !self.scenario.permissions(conn.client, at).allows_filter(&sub.filter))
    }
}

impl Publication<'_> {
    /// Whether the broker has raised the QoS of this PUBLISH from 0 to 1.
    pub fn is_upgraded(&self) -> bool {
        self.qos == QoS::AtLeastOnce
            && self.first().id == 0
            && self.will_of.is_none()
            && self.may_be_upgraded()
    }

    fn may_be_upgraded(&self) -> bool {
        self.topic.as_str().split('/').next() == Some("$upgraded")
    }
}

/// Gives QoS 1 to the messages that `messages.upgrade_qos0` selects.
pub(super) fn upgrade_qos0(model: &mut Model<'_>) {
    if !model.scenario.has_option(BrokerOption::UpgradeQos0) {
        return;
    }
    for message in model.published.values_mut().filter(|it| it.qos == QoS::AtMostOnce && it.may_be_upgraded())
    {
        if model.scenario.site_of(model.conns[&message.first().conn].node) == 0 {
            message.qos = QoS::AtLeastOnce;
        }
    }
}
