//! Compares the bridges and alert destinations in the members' configuration files, for the alert
//! `settings_differ`. Also collects each member's clock.

use super::drift::node_list;
use crate::admin_api::state::ApiServer;
use crate::alerts::clock_offsets;
use broker_core::ids::NodeId;
use broker_core::internal::base::collect::CollectBTree as _;
use quorate_common::admin_types::to_json;
use quorate_common::config::definitions::DestinationOptions;
use quorate_node::access::definitions::{BRIDGE_PREFIX, DESTINATION_PREFIX, is_replicated};
use quorate_node::node::member_calls::MemberCall;
use quorate_node::observability::alert_source::{AlertMetricsSource as _, ConfigDifference};
use quorate_node::util::clock;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const COMPARISON_INTERVAL: Duration = Duration::from_secs(5);

/// The digests of the bridges, or of the alert destinations, in one member's configuration file, by name.
type ConfigDigests = BTreeMap<String, String>;

/// Asks a member for the bridges and alert destinations in its configuration file.
#[derive(Serialize, Deserialize)]
pub(in crate::admin_api) struct ListFileTables;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::admin_api) struct ConfigFileTables {
    pub(in crate::admin_api) bridges: ConfigDigests,
    pub(in crate::admin_api) destinations: ConfigDigests,
    /// The member's Unix time in milliseconds.
    wall_ms: Option<u64>,
}

impl MemberCall for ListFileTables {
    const NAME: &'static str = "file_tables";
    type Response = ConfigFileTables;
}

pub(super) fn register(server: &Rc<ApiServer>) {
    let shared = server.clone();
    server.cluster.node().borrow().member_calls().register(async move |ListFileTables| Ok(list(&shared)));
}

fn list(server: &ApiServer) -> ConfigFileTables {
    let digest =
        |value: Value| Sha256::digest(value.to_string()).iter().map(|byte| format!("{byte:02x}")).collect();
    let mut node = server.cluster.node().borrow_mut();
    // The digest omits addresses, credentials and paths, which may differ between hosts.
    let bridges = node.file_bridges().iter().map(|table| {
        let prefixes = (&table.local_prefix, &table.remote_prefix);
        let compared =
            (&table.out, &table.r#in, table.qos, prefixes, &table.client_id, &table.local_status_topic);
        (table.name.clone(), digest(to_json(&compared)))
    });
    let bridges = bridges.collect_btree();
    let destinations = node.alert_inputs().file.iter().map(|options| {
        let value = match options {
            DestinationOptions::Webhook(_, url) => to_json(url),
            DestinationOptions::Email(email) => to_json(&email.to),
        };
        (options.kind().option().to_owned(), digest(value))
    });
    ConfigFileTables {
        bridges,
        destinations: destinations.collect_btree(),
        wall_ms: Some(clock::wall().as_millis()),
    }
}

/// Periodically compares the members' bridges and alert destinations, and stores the differences in the local
/// node for its alerts. Members that do not respond are not compared.
pub(super) async fn watch(server: Rc<ApiServer>) {
    loop {
        sleep(COMPARISON_INTERVAL).await;
        let asked_at = Instant::now();
        let responses = server.cluster.call_all(&ListFileTables).await;
        let clocks =
            responses.iter().filter_map(|(node, tables)| Some((*node, tables.as_ref().ok()?.wall_ms?)));
        let offsets = clock_offsets(&Vec::from_iter(clocks), asked_at.elapsed());
        // Federated nodes do not replicate settings, so their alert must not advise using a replicated
        // setting.
        let is_federated = server.cluster.is_federated();
        let mut node = server.cluster.node().borrow_mut();
        node.alert_inputs().clock_offsets = offsets;
        let settings = node.settings();
        let mut found = Vec::new();
        let mut compare = |kind, command, prefix, digests: fn(&ConfigFileTables) -> &ConfigDigests| {
            let members: Vec<_> = responses
                .iter()
                .filter_map(|(node, tables)| Some((*node, digests(tables.as_ref().ok()?))))
                .collect();
            for (name, problem) in differences(&members) {
                let remedy = match is_federated {
                    true => String::new(),
                    false => format!(
                        "move it into the cluster with `quorate {command} set {name} --config FILE` on a node that has \
                         the right one, or "
                    ),
                };
                let text = format!(
                    "the {kind} {name} {problem}; {remedy}make the files equal and run `quorate config reload`"
                );
                if !is_replicated(&settings, prefix, name) {
                    found.push(ConfigDifference { about: format!("{kind} {name}"), text });
                }
            }
        };
        compare("bridge", "bridges", BRIDGE_PREFIX, |tables| &tables.bridges);
        compare("alert destination", "alerts destinations", DESTINATION_PREFIX, |tables| {
            &tables.destinations
        });
        node.alert_inputs().differences = found;
    }
}

/// Finds the bridges or alert destinations that differ between members, or that some members lack. Returns
/// the name of each, with a description of the difference.
fn differences<'m>(members: &[(NodeId, &'m ConfigDigests)]) -> Vec<(&'m str, String)> {
    let names: BTreeSet<&str> =
        members.iter().flat_map(|(_, digests)| digests.keys().map(String::as_str)).collect_btree();
    let describe = |name: &'m str| {
        let mut groups: BTreeMap<Option<&String>, Vec<NodeId>> = BTreeMap::new();
        members.iter().for_each(|(node, digests)| groups.entry(digests.get(name)).or_default().push(*node));
        let lacking = groups.remove(&None);
        let mut problems =
            Vec::from_iter(lacking.map(|nodes| format!("is missing on {}", node_list(&nodes))));
        let mut groups: Vec<String> = groups.values().map(|nodes| node_list(nodes)).collect();
        groups.sort();
        problems.extend((groups.len() > 1).then(|| format!("differs ({})", groups.join(" versus "))));
        (!problems.is_empty()).then(|| (name, problems.join(" and ")))
    };
    names.into_iter().filter_map(describe).collect()
}

#[cfg(test)]
mod tests {
    use super::{ConfigDigests, NodeId, differences};

    #[test]
    fn missing_and_different_tables_are_reported() {
        let tables: [&[(&str, &str)]; 3] =
            [&[("a", "x"), ("b", "x"), ("c", "x")], &[("a", "x"), ("b", "y")], &[("a", "x")]];
        let digests: [ConfigDigests; 3] = tables
            .map(|tables| tables.iter().map(|(name, digest)| ((*name).into(), (*digest).into())).collect());
        let members: Vec<_> = (1..).map(NodeId).zip(&digests).collect();
        let expected = [
            ("b", "is missing on node 3 and differs (node 1 versus node 2)".to_owned()),
            ("c", "is missing on nodes 2, 3".to_owned()),
        ];
        assert_eq!(differences(&members), expected);
    }
}
