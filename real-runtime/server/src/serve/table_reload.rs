//! Reloads the bridges and alert destinations of a node's file.

use quorate_admin::alerts::check_destinations;
use quorate_common::admin_types::v1::access::NodeReload;
use quorate_common::config::definitions::DestinationOptions;
use quorate_common::config::{BridgeOptions, Config, bridge_configs};
use quorate_node::access::definitions::{BRIDGE_PREFIX, DESTINATION_PREFIX, is_replicated};
use quorate_node::node::{Node, SharedNode};
use quorate_node::observability::alert_source::AlertMetricsSource as _;
use quorate_node::transport::Stream;
use quorate_node::transport::bridge_dialer::BridgeCredentials;
use quorate_node::util::tasks::spawn_blocking;
use serde_json::json;
use std::sync::Arc;

/// Whether a reload has applied the configuration file's bridges, and its alert destinations.
#[derive(Clone, Copy)]
pub(super) struct AppliedConfigTables {
    bridges: bool,
    destinations: bool,
}

impl AppliedConfigTables {
    /// Whether `option` was applied. `None` if it configures neither a bridge nor an alert destination.
    pub(super) fn includes(self, option: &str) -> Option<bool> {
        match option.split('.').next() {
            Some("bridge") => Some(self.bridges),
            Some("webhooks" | "email") => Some(self.destinations),
            _ => (option == "alerts.webhook").then_some(self.destinations),
        }
    }
}

/// Applies the bridges and alert destinations of the `new` configuration. `started` is the configuration at
/// startup. If one bridge is unusable, all bridges stay unchanged, and likewise for destinations.
pub(super) async fn apply<S: Stream>(
    node: &SharedNode<S>,
    started: &Arc<Config>,
    new: &Config,
    report: &mut NodeReload,
) -> AppliedConfigTables {
    let (bridges, destinations) = (&new.bridge, DestinationOptions::in_file(new));
    let checked = (started.clone(), bridges.clone(), destinations.clone());
    // The checks read files, and the disk may be slow.
    let checks = spawn_blocking(move || {
        let (config, bridges, destinations) = checked;
        [
            check_bridges(&config, &bridges),
            check_destinations(&config, &destinations).map_err(|error| error.to_string()),
        ]
    });
    let failed = |error| [(); 2].map(|()| Err(format!("the task that reads the files failed: {error}")));
    let checks = checks.await.unwrap_or_else(failed);
    let applied = AppliedConfigTables { bridges: checks[0].is_ok(), destinations: checks[1].is_ok() };
    for (kind, check) in ["bridges", "alert destinations"].into_iter().zip(checks) {
        if let Err(why) = check {
            tracing::error!(
                name: "tables_not_reloaded", target: "node",
                "cannot reload the {kind}; the previous ones stay in effect: {why}"
            );
            report.errors.push(why);
        }
    }
    let mut warnings = Vec::new();
    if applied.bridges && node.borrow().file_bridges() != bridges {
        replace_bridges(&mut node.borrow_mut(), started, bridges, &mut warnings);
        Node::await_bridge_subscriptions(node).await;
    }
    if applied.destinations && node.borrow_mut().alert_inputs().file != destinations {
        replace_destinations(&mut node.borrow_mut(), destinations, &mut warnings);
    }
    for warning in &warnings {
        tracing::warn!(name: "table_without_effect", target: "node", "{warning}");
    }
    report.warnings.extend(warnings);
    applied
}

fn check_bridges(config: &Config, bridges: &[BridgeOptions]) -> Result<(), String> {
    // Check against the limits from startup, because changed `[limits]` take effect only after a restart.
    bridge_configs(bridges, &config.limits).map_err(|error| error.sentence)?;
    bridges.iter().try_for_each(|bridge| {
        BridgeCredentials::read(bridge).map(drop).map_err(|why| format!("bridge {}: {why}", bridge.name))
    })
}

fn replace_bridges<S: Stream>(
    node: &mut Node<S>,
    config: &Config,
    new: &[BridgeOptions],
    warnings: &mut Vec<String>,
) {
    let (settings, old) = (node.settings(), node.file_bridges());
    let is_overridden = |table: &BridgeOptions| is_replicated(&settings, BRIDGE_PREFIX, &table.name);
    for BridgeOptions { name, .. } in new.iter().filter(|table| !old.contains(table) && is_overridden(table))
    {
        warnings.push(format!(
            "the cluster's bridge {name} overrides the file; change it with `quorate bridges set`"
        ));
    }
    let is_gone =
        |table: &&BridgeOptions| !is_overridden(table) && new.iter().all(|kept| kept.name != table.name);
    for BridgeOptions { name, .. } in old.iter().filter(is_gone) {
        warnings
            .push(format!("the bridge {name} queues messages until you run `quorate bridges remove {name}`"));
    }
    node.set_bridges(new, &config.limits);
    record(node, "bridges", new.len());
}

fn replace_destinations<S: Stream>(
    node: &mut Node<S>,
    new: Vec<DestinationOptions>,
    warnings: &mut Vec<String>,
) {
    let settings = node.settings();
    record(node, "alert destinations", new.len());
    let file = &mut node.alert_inputs().file;
    let changed = new.iter().filter(|options| !file.contains(options)).map(|options| options.kind().option());
    for name in changed.filter(|name| is_replicated(&settings, DESTINATION_PREFIX, name)) {
        warnings.push(format!(
            "the cluster's destination {name} overrides the file; change it with `quorate alerts destinations set`"
        ));
    }
    *file = new;
}

fn record<S: Stream>(node: &mut Node<S>, kind: &str, count: usize) {
    node.record_audit("changed", json!({ "what": kind }));
    tracing::info!(name: "tables_reloaded", target: "node", count, "reloaded the {kind}");
}
