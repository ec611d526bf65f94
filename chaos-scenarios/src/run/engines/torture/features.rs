//! MQTT features that a third-party broker's recipe can declare missing, and how scenarios avoid them.

use broker_core::Durability;
use sim::history::{QoS, Version};
use sim::scenario::{Action, Scenario};

/// Invariant `NoOtherResend`. MQTT 3.1.1 allows retransmission within a connection.
const NO_OTHER_RESEND: u8 = 9;

/// A part of MQTT, or a guarantee, that some brokers do not implement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OptionalFeature {
    Mqtt5,
    Qos2,
    /// Acknowledged sessions and messages survive a crash.
    Persistence,
    /// The broker accepts the arbitrary user names and passwords of the simulated clients.
    AnyLogin,
}

impl OptionalFeature {
    pub(super) const ALL: [OptionalFeature; 4] = [
        OptionalFeature::Mqtt5,
        OptionalFeature::Qos2,
        OptionalFeature::Persistence,
        OptionalFeature::AnyLogin,
    ];

    /// The name in a recipe's `without` list.
    pub(super) fn name(self) -> &'static str {
        match self {
            OptionalFeature::Mqtt5 => "mqtt-5",
            OptionalFeature::Qos2 => "qos-2",
            OptionalFeature::Persistence => "persistence",
            OptionalFeature::AnyLogin => "any-login",
        }
    }

    /// Whether the scenario family cannot run without this feature.
    pub(super) fn is_required_by(self, family: &str) -> bool {
        family.ends_with(match self {
            OptionalFeature::Mqtt5 => "session-expiry-crash",
            // This family draws the QoS of each retained message from 0 to 2, so it cannot be limited to QoS
            // 1.
            OptionalFeature::Qos2 => "retained-power-loss",
            OptionalFeature::Persistence | OptionalFeature::AnyLogin => return false,
        })
    }

    /// The invariants that apply only to brokers with this feature, and whose checkers must be skipped
    /// without it.
    pub(super) fn invariants(self) -> &'static [u8] {
        match self {
            OptionalFeature::Mqtt5 => &[NO_OTHER_RESEND],
            OptionalFeature::Qos2 | OptionalFeature::Persistence | OptionalFeature::AnyLogin => &[],
        }
    }

    /// Downgrades the scenario's clients to MQTT 3.1.1 or to QoS 1, or tells the checkers that a crash may
    /// lose data.
    pub(super) fn remove_from(self, scenario: &mut Scenario) {
        match self {
            OptionalFeature::Mqtt5 => {
                for client in &mut scenario.clients {
                    client.version = Version::V311;
                    client.receive_max = None;
                }
            }
            OptionalFeature::Qos2 => limit_to_qos1(scenario),
            // Logins are not part of a scenario. The engine removes them from the packets.
            OptionalFeature::AnyLogin => {}
            OptionalFeature::Persistence => {
                scenario.topology.nodes.iter_mut().for_each(|node| node.durability = Durability::Async);
            }
        }
    }
}

fn limit_to_qos1(scenario: &mut Scenario) {
    let limit = |qos: &mut QoS| *qos = QoS::AtLeastOnce.min(*qos);
    scenario
        .clients
        .iter_mut()
        .filter_map(|client| client.will.as_mut())
        .for_each(|will| limit(&mut will.qos));
    for workload in scenario.clients.iter_mut().filter_map(|client| client.workload.as_mut()) {
        workload.weights.publish_qos1 += std::mem::take(&mut workload.weights.publish_qos2);
        workload.subscriptions.iter_mut().for_each(|filter| limit(&mut filter.qos));
    }
    for step in &mut scenario.steps {
        if let Action::Publish(publish) = &mut step.action {
            limit(&mut publish.qos);
        } else if let Action::Subscribe { filters, .. } = &mut step.action {
            filters.iter_mut().for_each(|filter| limit(&mut filter.qos));
        }
    }
}
