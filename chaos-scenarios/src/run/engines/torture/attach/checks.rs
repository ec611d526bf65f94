//! The checks before the first run, and the cleanup after each run.

use super::probe::{ANSWER_TIMEOUT, ProbeClient, ProbeFailure, ProbeFailureKind};
use super::recipe::Cluster;
use crate::run::engines::torture::features::OptionalFeature;
use crate::run::engines::torture::namespace::{self, Namespace};
use broker_core::codec::{QoS, Version};
use broker_core::ids::NodeId;
use broker_core::internal::base::collect::CollectBTree as _;
use sim::scenario::Scenario;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// The pause between two attempts.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The optional MQTT features that the scenarios of a campaign use.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RequiredFeatures {
    pub(super) retain: bool,
    pub(super) shared_subscriptions: bool,
}

/// Talks to a cluster within one namespace.
#[derive(Clone, Copy)]
pub(super) struct ClusterChecks<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) namespace: &'a Namespace,
}

impl ClusterChecks<'_> {
    /// Checks that every node accepts the login and the topics, and that all links are up. Stores nothing in
    /// the broker. Returns the longest time that a login took.
    pub(super) fn preflight(
        self,
        needs: RequiredFeatures,
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<Duration, String> {
        let mut slowest = Duration::ZERO;
        let gives_up = |failure: &ProbeFailure| {
            matches!(failure.kind, ProbeFailureKind::Unreachable | ProbeFailureKind::Denied) || is_stopped()
        };
        for node in self.cluster.nodes() {
            self.at_node(node, self.cluster.shell.timeout, &gives_up, &mut || {
                let begun = Instant::now();
                let mut probe = self.connect(node, self.newest_version(), "a")?;
                slowest = slowest.max(begun.elapsed());
                if needs.retain && probe.server.retain_available == Some(false) {
                    let message = "the broker retains no messages; add \"retained-power-loss\" to \
                                   `without`, or retain nothing in the scenario file";
                    return Err(ProbeFailure::new(ProbeFailureKind::Denied, message.to_owned()));
                }
                if needs.shared_subscriptions {
                    probe.subscribe(&self.namespace.filter("$share/probe/#"), QoS::AtLeastOnce)?;
                }
                probe.disconnect();
                Ok(())
            })?;
        }
        for node in self.cluster.nodes() {
            for version in BTreeSet::from([Version::V3, self.newest_version()]).into_iter().rev() {
                self.at_node(node, self.cluster.shell.timeout, &gives_up, &mut || {
                    self.round_trip(node, version)
                })?;
            }
        }
        if let Some(check_link) = &self.cluster.check_link {
            let links = self.cluster.links().into_iter();
            let commands: Vec<String> =
                links.map(|(node, peer)| self.cluster.fill(check_link, node, peer)).collect();
            for result in self.cluster.shell.run_all(&commands) {
                result.map_err(|error| {
                    format!("`check_link` must succeed while no link is blocked, but {error}")
                })?;
            }
        }
        Ok(slowest)
    }

    /// Waits until every node accepts clients and delivers messages.
    pub(super) fn await_service(self) -> Result<(), String> {
        self.cluster.nodes().try_for_each(|node| {
            let attempt = &mut || self.round_trip(node, self.newest_version());
            self.at_node(node, self.cluster.shell.timeout, &|_| false, attempt)
        })
    }

    /// Ends the sessions of a run, and with them their wills, and then deletes its retained messages. Some
    /// brokers keep both for each node, so every node is asked. Each step is retried for `timeout`.
    pub(super) fn clean_up(self, scenario: &Scenario, timeout: Duration) -> Result<(), String> {
        let client_ids: BTreeSet<&str> =
            scenario.clients.iter().map(|client| &*client.client_id).collect_btree();
        let (endpoints, version) = (&self.cluster.endpoints, self.newest_version());
        let mut problems = Vec::new();
        for node in self.cluster.nodes() {
            let ended = client_ids.iter().try_for_each(|client_id| {
                self.at_node(node, timeout, &|_| false, &mut || {
                    ProbeClient::connect(endpoints, node, version, client_id, ANSWER_TIMEOUT)
                        .map(ProbeClient::disconnect)
                })
            });
            let clients = &self.namespace.clients;
            problems.extend(ended.err().map(|error| {
                format!("sessions whose client identifiers start with {clients} may remain: {error}")
            }));
        }
        let topics = namespace::topics(scenario).into_iter().filter(|(_, is_retained)| *is_retained);
        let topics: Vec<&str> = topics.map(|(topic, _)| topic).collect();
        for node in self.cluster.nodes().filter(|_| !topics.is_empty()) {
            let deleted =
                self.at_node(node, timeout, &|_| false, &mut || self.delete_retained(node, &topics));
            let prefix = &self.namespace.topics;
            problems.extend(
                deleted.err().map(|error| format!("retained messages below {prefix}/ may remain: {error}")),
            );
        }
        if problems.is_empty() {
            Ok(())
        } else {
            Err(format!("the cleanup failed:\n  {}", problems.join("\n  ")))
        }
    }

    /// Deletes retained messages, and verifies that a new subscription to the namespace receives none.
    fn delete_retained(self, node: NodeId, topics: &[&str]) -> Result<(), ProbeFailure> {
        let mut probe = self.connect(node, self.newest_version(), "a")?;
        topics.iter().try_for_each(|topic| probe.delete_retained(topic))?;
        probe.subscribe(&self.namespace.filter("#"), QoS::AtLeastOnce)?;
        // This message queues behind the retained messages of the subscription.
        let marker = self.namespace.topic("probe");
        probe.publish(&marker)?;
        probe.await_message(&marker)?;
        let count = probe.retained.len();
        probe.disconnect();
        match count {
            0 => Ok(()),
            _ => Err(ProbeFailure::new(
                ProbeFailureKind::Busy,
                format!("{count} are still there after their deletion"),
            )),
        }
    }

    /// Sends a message from the next node to a subscriber at `node`.
    fn round_trip(self, node: NodeId, version: Version) -> Result<(), ProbeFailure> {
        let qos = if self.lacks(OptionalFeature::Qos2) { QoS::AtLeastOnce } else { QoS::ExactlyOnce };
        let mut subscriber = self.connect(node, version, "a")?;
        subscriber.subscribe(&self.namespace.filter("#"), qos)?;
        let next = NodeId(node.0 % u32::from(self.cluster.common.nodes) + 1);
        let topic = self.namespace.topic("probe");
        let published = self
            .connect(next, version, "b")
            .and_then(|mut publisher| publisher.publish(&topic).map(|()| publisher.disconnect()));
        published.map_err(|failure| match next == node {
            true => failure,
            false => ProbeFailure::new(
                failure.kind,
                format!("its publisher at node {}: {}", next.0, failure.message),
            ),
        })?;
        subscriber.await_message(&topic).map(|()| subscriber.disconnect())
    }

    /// Whether a node answers a CONNECT within `timeout`. A refusal is an answer.
    pub(super) fn answers(self, node: NodeId, timeout: Duration) -> bool {
        let client_id = self.namespace.client_id(&format!("n{}", node.0));
        let connected =
            ProbeClient::connect(&self.cluster.endpoints, node, self.newest_version(), &client_id, timeout);
        !connected.is_err_and(|failure| {
            matches!(failure.kind, ProbeFailureKind::Unreachable | ProbeFailureKind::Silent)
        })
    }

    fn connect(self, node: NodeId, version: Version, name: &str) -> Result<ProbeClient, ProbeFailure> {
        ProbeClient::connect(
            &self.cluster.endpoints,
            node,
            version,
            &self.namespace.client_id(name),
            ANSWER_TIMEOUT,
        )
    }

    /// Repeats `attempt` until it succeeds, `gives_up` accepts its failure, or `timeout` has passed. The error
    /// names the node.
    fn at_node(
        self,
        node: NodeId,
        timeout: Duration,
        gives_up: &dyn Fn(&ProbeFailure) -> bool,
        attempt: &mut dyn FnMut() -> Result<(), ProbeFailure>,
    ) -> Result<(), String> {
        let deadline = Instant::now() + timeout;
        while let Err(failure) = attempt() {
            if gives_up(&failure) || Instant::now() >= deadline {
                let address = self.cluster.endpoints.address(node);
                return Err(format!("node {} ({address}): {}", node.0, failure.message));
            }
            std::thread::sleep(RETRY_DELAY);
        }
        Ok(())
    }

    fn newest_version(self) -> Version {
        if self.lacks(OptionalFeature::Mqtt5) { Version::V3 } else { Version::V5 }
    }

    fn lacks(self, feature: OptionalFeature) -> bool {
        self.cluster.common.missing_features().any(|missing| missing == feature)
    }
}
