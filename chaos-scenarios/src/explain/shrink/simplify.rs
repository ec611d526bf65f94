//! Edits that reset a scenario's parameters to simple values, in case the failure does not depend on them.

use broker_core::time::Instant;
use sim::history::{QoS, Subscription, Version};
use sim::scenario::{
    Action, ArchiveCommand, CleanStart, ClientBehaviour, ClientSpec, FailoverPolicy, FaultKind, NodeSpec,
    PublishSpec, RandomRange, Scenario, StoreFault,
};

/// Simplifies a scenario in one respect.
pub(super) type Simplification = Box<dyn Fn(&mut Scenario) + Sync>;

/// All edits to try: first the global ones, then those for single clients, faults and steps.
pub(super) fn edits(scenario: &Scenario) -> Vec<Simplification> {
    let mut edits: Vec<Simplification> = vec![
        Box::new(|scenario| scenario.acl.clear()),
        Box::new(|scenario| scenario.topology.latency_us = RandomRange::exactly(500)),
        Box::new(|scenario| scenario.topology.peers.latency_us = RandomRange::exactly(500)),
    ];
    edits.extend(node_edits().into_iter().map(|edit| -> Simplification {
        Box::new(move |scenario| scenario.topology.nodes.iter_mut().for_each(edit))
    }));
    for edit in client_edits() {
        edits.push(Box::new(move |scenario| scenario.clients.iter_mut().for_each(edit)));
    }
    for index in 0..scenario.clients.len() {
        for edit in client_edits() {
            edits.push(Box::new(move |scenario| edit(&mut scenario.clients[index])));
        }
    }
    for index in 0..scenario.faults.len() {
        for part in [8, 4, 2] {
            edits.push(Box::new(move |scenario| {
                let fault = &mut scenario.faults[index];
                let length = fault.until.as_nanos().saturating_sub(fault.from.as_nanos());
                fault.until = Instant::from_nanos(fault.from.as_nanos() + length / part);
            }));
        }
    }
    for (index, fault) in scenario.faults.iter().enumerate() {
        for kind in simpler_archive_faults(&fault.kind) {
            edits.push(Box::new(move |scenario| scenario.faults[index].kind = kind.clone()));
        }
    }
    for index in 0..scenario.steps.len() {
        for edit in action_edits() {
            edits.push(Box::new(move |scenario| edit(&mut scenario.steps[index].action)));
        }
    }
    edits
}

/// Simpler variants of a command for the archive, or of a fault of its store.
fn simpler_archive_faults(kind: &FaultKind) -> Vec<FaultKind> {
    match kind {
        FaultKind::Archive { node, command } => {
            let commands = simpler_commands(command.clone()).into_iter();
            commands.map(|command| FaultKind::Archive { node: *node, command }).collect()
        }
        FaultKind::ArchiveStore { node, fault: StoreFault::DamageRows(2..) } => {
            vec![FaultKind::ArchiveStore { node: *node, fault: StoreFault::DamageRows(1) }]
        }
        FaultKind::ArchiveStore { node, fault: StoreFault::HideRows(2..) } => {
            vec![FaultKind::ArchiveStore { node: *node, fault: StoreFault::HideRows(1) }]
        }
        _ => Vec::new(),
    }
}

fn simpler_commands(command: ArchiveCommand) -> Vec<ArchiveCommand> {
    match command {
        ArchiveCommand::AddFilter { filter, keep_s: Some(_) } => {
            vec![ArchiveCommand::AddFilter { filter, keep_s: None }]
        }
        ArchiveCommand::Delete { filter, age_max_ms: Some(_) } => {
            vec![ArchiveCommand::Delete { filter, age_max_ms: None }]
        }
        ArchiveCommand::Export { partial, age_max_ms } if partial || age_max_ms.is_some() => {
            vec![ArchiveCommand::Export { partial: false, age_max_ms: None }]
        }
        // The smaller import comes last, so that the larger one cannot replace it.
        ArchiveCommand::Import { topic, readings, age_s } if readings > 1 => {
            let import = |readings| ArchiveCommand::Import { topic: topic.clone(), readings, age_s };
            vec![import(readings / 2), import(1)]
        }
        _ => Vec::new(),
    }
}

fn node_edits() -> Vec<fn(&mut NodeSpec)> {
    vec![
        |node| node.limits = NodeSpec::default().limits,
        |node| node.groups = NodeSpec::default().groups,
        |node| (node.sync_us, node.auth_us) = (RandomRange::exactly(1_000), RandomRange::exactly(0)),
        |node| {
            let defaults = NodeSpec::default();
            (node.segment_bytes, node.snapshot_log_bytes) =
                (defaults.segment_bytes, defaults.snapshot_log_bytes);
        },
        |node| node.wall_ms = NodeSpec::default().wall_ms,
        |node| node.report_every_ms = None,
    ]
}

fn client_edits() -> Vec<fn(&mut ClientSpec)> {
    vec![
        |client| {
            let patience_ms = client.conduct.patience_ms;
            client.conduct = ClientBehaviour { patience_ms, ..ClientBehaviour::default() };
        },
        |client| client.workload = None,
        |client| client.will = None,
        |client| client.keep_alive_s = 0,
        |client| (client.receive_max, client.packet_bytes_max) = (None, None),
        |client| (client.topic_alias_max, client.uses_aliases) = (0, false),
        |client| client.clean_start = CleanStart::Never,
        |client| client.session_expiry_s = 3_600,
        |client| client.version = Version::V5,
        |client| client.failover = FailoverPolicy::Stay,
        |client| client.nodes.truncate(1),
    ]
}

fn action_edits() -> Vec<fn(&mut Action)> {
    vec![
        |action| {
            if let Action::Publish(publish) = action {
                *publish =
                    PublishSpec { retain: publish.retain, ..PublishSpec::new(&publish.topic, publish.qos) };
            }
        },
        |action| {
            if let Action::Publish(publish) = action {
                publish.retain = false;
            }
        },
        |action| {
            if let Action::Publish(publish) = action
                && publish.qos == QoS::ExactlyOnce
            {
                publish.qos = QoS::AtLeastOnce;
            }
        },
        |action| {
            if let Action::Subscribe { filters, subscription_id } = action {
                *subscription_id = None;
                for asked in filters {
                    *asked = Subscription::plain(&*asked.filter, asked.qos);
                }
            }
        },
    ]
}
