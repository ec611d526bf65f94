//! Tests the balancing of clients, and the announcement of listeners, on real nodes.

mod device;
mod graceful_disconnect;

use broker_core::codec::packet::{Connect, Publish, Will, WillProperties};
use broker_core::codec::{Packet, QoS, ReasonCode, Version};
use device::{TestDevice, durable};
use mdns_sd::{IfKind, ServiceDaemon, ServiceEvent};
use serde_json::{Value, json};
use std::iter;
use tests::{Client, Cluster, FinishedProcess, TIMEOUT, poll_until, qos1, v5, will};

/// Starts three nodes, with `options` in their `[balancing]` sections.
fn start(options: &str) -> Cluster {
    let config = format!("[balancing]\nserver_reference = '{{mqtt}}'\n{options}");
    let cluster = Cluster::builder(3).shards(3).config(&config).start();
    poll_until(|| client_counts(&cluster), |counts| *counts == [0; 3]);
    cluster
}

fn balance(cluster: &Cluster, flags: &str) -> FinishedProcess {
    cluster.run(&format!("clients balance --config 2.toml {flags}"))
}

fn balance_report(cluster: &Cluster, flags: &str) -> Value {
    let finished = balance(cluster, &format!("--json {flags}"));
    serde_json::from_str(&finished.stdout).unwrap_or_else(|_| panic!("{finished:?}"))
}

/// The number of clients of each ready node.
fn client_counts(cluster: &Cluster) -> Vec<u64> {
    let report = balance_report(cluster, "--dry-run");
    let ready = report["nodes"].as_array().expect("nodes").iter().filter(|node| node["unready"].is_null());
    ready.map(|node| node["clients"].as_u64().expect("a count")).collect()
}

#[test]
fn restarted_node_gets_its_share_and_nothing_is_lost() {
    let mut cluster = start("automatic = true\nprefixes = ['dev-']");
    let start_device = |index: usize| {
        let mut addresses = cluster.nodes().map(|node| cluster.address(node)).collect::<Vec<_>>();
        addresses.rotate_left(index % 3);
        TestDevice::start(durable([Version::V3, Version::V5][index % 2], &format!("dev-{index}")), addresses)
    };
    let devices: Vec<_> = (0..30).map(start_device).collect();
    cluster.kill(3);
    poll_until(|| client_counts(&cluster), |clients| clients.len() == 2 && clients.iter().sum::<u64>() == 30);
    cluster.start_node(3);

    let mut published = 0;
    let mut publish = || {
        let message = qos1("readings", published.to_string());
        let attempt =
            || Client::try_connect(cluster.address(1), v5("publisher"))?.try_publish(message.clone());
        _ = poll_until(attempt, |result| matches!(result, Ok(ReasonCode::Success)));
        published += 1;
    };
    let publish_and_count = || {
        publish();
        client_counts(&cluster)
    };
    poll_until(publish_and_count, |clients| {
        clients.len() == 3 && clients.iter().all(|count| (8..=12).contains(count))
    });
    publish();
    for device in &devices {
        poll_until(|| device.history(), |history| history.payloads.len() == published);
    }
    assert!(devices.iter().any(|device| device.history().references.contains(&cluster.address(3))));
}

#[test]
fn command_moves_only_clients_that_lose_nothing_and_only_to_ready_nodes() {
    let mut cluster = start("");
    cluster.kill(3);
    poll_until(|| client_counts(&cluster), |clients| clients.len() == 2);
    let durable_v5 = |id| durable(Version::V5, id);
    let with_will = |id, delay_s| {
        let properties = WillProperties { delay_s, ..WillProperties::default() };
        Connect { will: Some(Will { properties, ..will("will", "gone") }), ..durable_v5(id) }
    };
    let mut pinned = [
        durable_v5("dev-subscribes-qos0"),
        durable_v5("dev-receives-qos0"),
        durable_v5("dev-publishes-qos0"),
        durable_v5("undeclared"),
        Connect { clean_start: true, ..durable_v5("dev-clean-start") },
        Connect { properties: Default::default(), ..durable_v5("dev-no-expiry") },
        Connect::new(Version::V3, "dev-clean"),
        with_will("dev-will", None),
    ]
    .map(|connect| Client::connect(cluster.address(1), connect));
    pinned[0].subscribe_at(QoS::AtMostOnce, &["quiet"]);
    pinned[1].subscribe("live");
    pinned[2].send(Packet::Publish(Publish::new("live", "1")));
    pinned[1].next_message();
    pinned[3].subscribe("will");
    let devices = [
        TestDevice::start(durable_v5("dev-one-address"), vec![cluster.address(1)]),
        TestDevice::start(
            with_will("dev-delayed-will", Some(60)),
            cluster.nodes().map(|node| cluster.address(node)).collect::<Vec<_>>(),
        ),
    ];

    let undeclared = balance(&cluster, "--yes");
    assert!(undeclared.status.code() == Some(1) && undeclared.stdout.contains("10 not declared"));
    balance(&cluster, "--all").assert_error(2, "--yes");
    balance(&cluster, "--address nonsense").assert_error(2, "address");
    assert!(balance(&cluster, "--address 127.0.0.1 --dry-run").stdout.contains("would move 4 clients"));
    assert_eq!(client_counts(&cluster), [10, 0]);

    let report = balance_report(&cluster, "--prefix dev- --yes");
    let reasons = json!({ "undeclared": 1, "session": 3, "will": 1, "qos0": 3, "returned": 1 });
    assert_eq!((&report["moved"], &report["nodes"][0]["pinned"]), (&json!(2), &reasons));
    assert_eq!(balance_report(&cluster, "--prefix dev- --yes")["moved"], 0);
    poll_until(|| client_counts(&cluster), |clients| *clients == [9, 1]);
    for device in devices {
        assert_eq!(device.history().references, [cluster.address(2)]);
    }
    pinned.iter_mut().for_each(Client::ping);
}

#[test]
fn listener_is_announced_while_its_node_is_ready() {
    let mut cluster = start("announce = true");
    let daemon = ServiceDaemon::new().expect("a daemon");
    daemon.disable_interface(IfKind::All).expect("the daemon runs");
    daemon.enable_interface(IfKind::LoopbackV4).expect("the daemon runs");
    let receiver = daemon.browse("_mqtt._tcp.local.").expect("the daemon runs");
    let deadline = std::time::Instant::now() + TIMEOUT;
    let mut events = iter::from_fn(|| receiver.recv_deadline(deadline).ok());
    let service = events.find_map(|event| match event {
        ServiceEvent::ServiceResolved(service) if service.get_port() == cluster.address(1).port() => {
            Some(service)
        }
        _ => None,
    });
    let service = service.expect("node 1 is announced");
    assert_eq!(service.get_property_val_str("cluster"), Some("lab"));
    cluster.kill(2);
    cluster.kill(3);
    let name = service.get_fullname();
    assert!(events.any(|event| matches!(event, ServiceEvent::ServiceRemoved(_, removed) if removed == name)));
    daemon.shutdown().expect("the daemon runs");
}
