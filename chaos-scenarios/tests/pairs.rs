//! Checks that no option, kind of client or fault bypasses the dense swarm, and how pairs are counted.

use chaos_scenarios::check::pairs::{self, FEATURES};
use chaos_scenarios::check::trial;
use chaos_scenarios::generate::families::{self, ScenarioFamily};
use chaos_scenarios::run::campaign;
use serde_json::{Value, json};
use sim::history::{EventKind, Packet};
use sim::scenario::FaultKind;
use std::collections::{BTreeMap, BTreeSet};

/// The sections and options that `real-runtime` implements. The deterministic simulator does not run it.
const OF_THE_RUNTIME: &str = "listen data allow_anonymous password_file audit_file archive environment tls websocket \
    listener monitoring admin.token_file alerts backup webhooks email log auth net proxy balancing recovery \
    storage.sync_delay_max_ms storage.queue_bytes_max protection.connections_per_address_max \
    protection.connects_per_second_max cluster.name cluster.node cluster.listen cluster.members \
    cluster.discover cluster.announce cluster.secret_file cluster.ca cluster.in_the_clear \
    cluster.queue_bytes_max admin.await_restore latency_budget_ms";

/// The options of the other architectures, which have their own campaigns. A replicated cluster refuses
/// `durability = "async"`.
const OF_OTHER_ARCHITECTURES: [&str; 5] =
    ["durability", "cluster.architecture", "cluster.forward", "cluster.during_partition", "routing"];

fn dense_swarm() -> &'static ScenarioFamily {
    families::find("dense-swarm").expect("the family exists")
}

#[test]
fn every_option_belongs_to_a_feature_or_to_the_runtime() {
    let of_features = FEATURES.iter().flat_map(|feature| feature.options).copied();
    let known: BTreeSet<&str> =
        of_features.chain(OF_THE_RUNTIME.split(' ')).chain(OF_OTHER_ARCHITECTURES).collect();
    let (mut section, mut used) = ("", BTreeSet::new());
    for line in include_str!("../../docs/reference/configuration.md").lines() {
        let quoted = line.split('`').nth(1).unwrap_or_default();
        if line.starts_with("## ") {
            section = quoted.trim_matches(['[', ']']);
        } else if line.starts_with("| `") {
            let option = format!("{section}.{quoted}");
            let row = known.get(option.trim_start_matches('.')).or_else(|| known.get(section));
            used.insert(*row.unwrap_or_else(|| panic!("add {option} to src/check/pairs/features.rs")));
        }
    }
    assert_eq!(used, known, "a listed option does not exist");
}

#[test]
fn the_dense_swarm_draws_every_fault_and_varies_every_setting_of_nodes_and_clients() {
    let mut unused: BTreeSet<&str> = FaultKind::names().into_iter().collect();
    let mut values = BTreeMap::new();
    for scenario in (0..400).map(|seed| dense_swarm().scenario(seed)) {
        assert_eq!(scenario.check(), Ok(()), "seed {}", scenario.seed);
        unused.retain(|name| scenario.faults.iter().all(|fault| fault.kind.name() != *name));
        collect_values("node", &json!(scenario.topology.nodes), &mut values);
        collect_values("client", &json!(scenario.clients), &mut values);
    }
    assert!(unused.is_empty(), "add traits for {unused:?}");
    values.retain(|_, values| values.len() == 1);
    assert_eq!(Vec::from_iter(values.keys()), ["node.durability"], "add traits that vary these settings");
}

/// Collects the distinct values of each field. A range and the parameter of a variant are no fields.
fn collect_values(path: &str, value: &Value, values: &mut BTreeMap<String, BTreeSet<String>>) {
    match value {
        Value::Array(items) => items.iter().for_each(|item| collect_values(path, item, values)),
        Value::Object(fields) if fields.len() > 2 => {
            values.entry(path.to_owned()).or_default().extend(fields.keys().cloned());
            fields.iter().for_each(|(name, field)| collect_values(&format!("{path}.{name}"), field, values));
        }
        _ => drop(values.entry(path.to_owned()).or_default().insert(value.to_string())),
    }
}

#[test]
fn pairs_count_effects_and_add_up_across_parts() {
    let tasks = campaign::unknown(campaign::tasks(0, 4, Some(dense_swarm())));
    let parts: Vec<_> = tasks.chunks(1).map(|task| campaign::run(task, 1, |_| {})).collect();
    let mut total = campaign::Summary::default();
    for part in &parts {
        total.join(part.clone());
    }
    assert_eq!(pairs::runs(&total.coverage, "QoS 1", "MQTT 5.0"), 4);
    for (one, other) in FEATURES.iter().flat_map(|one| FEATURES.iter().map(|other| (one.name, other.name))) {
        let both =
            parts.iter().filter(|part| [one, other].iter().all(|it| pairs::runs(&part.coverage, it, it) > 0));
        assert_eq!(pairs::runs(&total.coverage, one, other), both.count() as u64, "{one} + {other}");
    }
    assert!(pairs::missing(&total.coverage).contains(&["MQTT 5.0", "QoS 1"]));
}

#[test]
fn the_checkers_of_a_single_cluster_judge_a_bridged_swarm() {
    let mut scenarios = (0..100).map(|seed| dense_swarm().scenario(seed));
    let scenario = scenarios.find(|it| it.bridge_count() > 0).expect("some seed has a bridge");
    let mut outcome = trial::perform(&scenario);
    assert_eq!(trial::judge(dense_swarm(), &scenario, &outcome).broken, []);
    for record in &mut outcome.history.records {
        if let EventKind::Received { packet: Packet::Publish(publish), .. } = &mut record.kind {
            publish.subscription_ids = vec![12_345];
        }
    }
    let broken = trial::judge(dense_swarm(), &scenario, &outcome).broken;
    assert!(broken.iter().any(|it| it.name == "OverlappingSubscriptions"), "{broken:?}");
}
