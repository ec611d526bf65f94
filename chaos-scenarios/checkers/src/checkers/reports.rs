//! The `$SYS` reports of nodes (checker 41).

use super::{Checker, Verdict, Violation};
use crate::model::{Model, SessionLifetime};
use broker_core::ids::NodeId;
use sim::history::{EventKind, Packet, Publish, QoS};
use std::collections::BTreeMap;

/// Exemptions:
/// - The values of statistics other than `uptime`. For `$SYS/broker/uptime`, only the format is checked.
/// - An uptime may fall once for each restart of its node.
/// - A live message may follow the newer retained one of a repeated SUBSCRIBE.
pub(super) const SYS_MESSAGES_VALID: Checker = Checker {
    number: 41,
    name: "SysMessagesValid",
    statement: "$SYS messages name an existing node, have QoS 0, and arrive in the order of their \
                publication",
    clause: "ours; MQTT-4.6.0-6",
    check: |model| Verdict::first(model.lifetimes.iter().find_map(|lifetime| nodes_tell(model, lifetime))),
};

fn nodes_tell(model: &Model<'_>, lifetime: &SessionLifetime<'_>) -> Option<Violation> {
    // For each node and RETAIN flag: the uptime that such a message follows, and how often the uptime fell.
    let mut uptimes: BTreeMap<(NodeId, bool), (u64, usize)> = BTreeMap::new();
    for index in model.indexes_of(lifetime) {
        let EventKind::Received { packet: Packet::Publish(publish), .. } = &model.record(index).kind else {
            continue;
        };
        let Some(rest) = publish.topic.strip_prefix("$SYS/") else { continue };
        model.cases.judged("$SYS messages");
        let wrong = |what: String| Some(Violation::at(model, index, what));
        if publish.qos != QoS::AtMostOnce {
            return wrong(format!("{} was delivered with a QoS above 0", publish.topic));
        }
        // `$SYS/broker/` describes the node that the client is connected to, in mosquitto's format.
        if let Some(name) = rest.strip_prefix("broker/") {
            let told = std::str::from_utf8(&publish.payload).unwrap_or_default();
            let uptime = told.strip_suffix(" seconds").and_then(|seconds| seconds.parse::<u64>().ok());
            if name == "uptime" && uptime.is_none() {
                return wrong(format!("{} is {told:?} instead of a number of seconds", publish.topic));
            }
            continue;
        }
        let Some((node, name)) = teller(model, rest) else {
            return wrong(format!("{} names no node of this cluster", publish.topic));
        };
        if name != "uptime" {
            continue;
        }
        let Some(uptime) = seconds(publish) else {
            return wrong(format!("{} is not a number of seconds", publish.topic));
        };
        let (previous, falls) = uptimes.get(&(node, publish.retain)).copied().unwrap_or_default();
        let falls = falls + usize::from(uptime < previous);
        let begun = model.faults.ups.iter().filter(|(up, other)| *other == node && *up < index).count();
        // The first start is not a restart.
        if falls >= begun.max(1) {
            return wrong(format!(
                "the uptime of node {node} fell from {previous} s to {uptime} s, but the node started only \
                 {begun} times"
            ));
        }
        uptimes.insert((node, publish.retain), (uptime, falls));
        uptimes.entry((node, true)).or_default().0 = uptime;
    }
    None
}

/// Parses `brokers/NODE/NAME` into the node and the name of the statistic.
fn teller<'t>(model: &Model<'_>, rest: &'t str) -> Option<(NodeId, &'t str)> {
    let (node, name) = rest.strip_prefix("brokers/")?.split_once('/')?;
    let node = NodeId(node.parse().ok()?);
    model.scenario.topology.nodes.iter().any(|spec| spec.node == node).then_some((node, name))
}

fn seconds(publish: &Publish) -> Option<u64> {
    std::str::from_utf8(&publish.payload).ok()?.parse().ok()
}
