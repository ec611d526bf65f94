//! Tests the balancing of clients, and the announcement of listeners, on real nodes.

mod device;
mod goodbye;

use crate::administration::nodes::eventually;
use crate::support::{Ended, LONG, Running, free_address, quorate, run};
use broker_core::TopicName;
use broker_core::codec::packet::{Connect, Publish, Will, WillProperties};
use broker_core::codec::{Packet, QoS, Version};
use device::{Device, Link, durable};
use mdns_sd::{IfKind, ServiceDaemon, ServiceEvent};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::{fs, iter};
use tempfile::TempDir;

struct Cluster {
    nodes: Vec<Running>,
    mqtt: Vec<SocketAddr>,
    folder: TempDir,
}

impl Cluster {
    /// Starts three nodes, with `options` in their `[balancing]` sections.
    fn start(options: &str) -> Self {
        let [mqtt, peers] = [(); 2].map(|()| [(); 3].map(|()| free_address()));
        let folder = tempfile::tempdir().expect("a temporary directory");
        let member = |(node, address)| format!("{{ node = {node}, address = '{address}' }}");
        let members = (1..).zip(peers).map(member).collect::<Vec<_>>().join(", ");
        let mut cluster = Cluster { nodes: Vec::new(), mqtt: mqtt.to_vec(), folder };
        for (node, (mqtt, peers)) in (1..).zip(iter::zip(mqtt, peers)) {
            let text = format!(
                "listen = ['{mqtt}']\ndata = 'data-{node}'\n\
                 [balancing]\nserver_reference = '{mqtt}'\n{options}\n\
                 [cluster]\nname = 'lab'\nnode = {node}\nshards = 3\n\
                 listen = '{peers}'\nmembers = [{members}]\n"
            );
            fs::write(cluster.folder.path().join(format!("{node}.toml")), text).expect("writable");
            cluster.start_next_node();
        }
        cluster.nodes.iter_mut().for_each(|node| node.line("cluster ready"));
        eventually(|| cluster.clients(), |clients| *clients == [0; 3]);
        cluster
    }

    fn start_next_node(&mut self) {
        let config = format!("{}.toml", self.nodes.len() + 1);
        self.nodes
            .push(Running::start(quorate().args(["serve", "--config", &config]).current_dir(&self.folder)));
    }

    fn balance(&self, flags: &str) -> Ended {
        let line = format!("clients balance --config 2.toml {flags}");
        run(quorate().args(line.split(' ')).current_dir(self.folder.path()))
    }

    fn report(&self, flags: &str) -> Value {
        let ended = self.balance(&format!("--json {flags}"));
        serde_json::from_str(&ended.stdout).unwrap_or_else(|_| panic!("{ended:?}"))
    }

    /// The number of clients of each ready node.
    fn clients(&self) -> Vec<u64> {
        let report = self.report("--dry-run");
        let ready =
            report["nodes"].as_array().expect("nodes").iter().filter(|node| node["unready"].is_null());
        ready.map(|node| node["clients"].as_u64().expect("a count")).collect()
    }
}

#[test]
fn restarted_node_gets_its_share_and_nothing_is_lost() {
    let mut cluster = Cluster::start("automatic = true\nprefixes = ['dev-']");
    let start_device = |index: usize| {
        let mut addresses = cluster.mqtt.clone();
        addresses.rotate_left(index % 3);
        Device::start(durable([Version::V3, Version::V5][index % 2], &format!("dev-{index}")), addresses)
    };
    let devices: Vec<_> = (0..30).map(start_device).collect();
    cluster.nodes.pop().expect("node 3").kill();
    eventually(|| cluster.clients(), |clients| clients.len() == 2 && clients.iter().sum::<u64>() == 30);
    cluster.start_next_node();

    let mut published = 0;
    let mut publish = || {
        let attempt = || {
            let mut link = Link::open(cluster.mqtt[0], Connect::new(Version::V5, "publisher"))?;
            link.publish("readings", published.to_string())
        };
        eventually(attempt, Option::is_some);
        published += 1;
    };
    let publish_and_count = || {
        publish();
        cluster.clients()
    };
    eventually(publish_and_count, |clients| {
        clients.len() == 3 && clients.iter().all(|count| (8..=12).contains(count))
    });
    publish();
    for device in &devices {
        eventually(|| device.history(), |history| history.payloads.len() == published);
    }
    assert!(devices.iter().any(|device| device.history().references.contains(&cluster.mqtt[2])));
}

#[test]
fn command_moves_only_clients_that_lose_nothing_and_only_to_ready_nodes() {
    let mut cluster = Cluster::start("");
    cluster.nodes.pop().expect("node 3").kill();
    eventually(|| cluster.clients(), |clients| clients.len() == 2);
    let v5 = |id| durable(Version::V5, id);
    let with_will = |id, delay_s| {
        let topic = TopicName::parse("will".into()).expect("a topic");
        let properties = WillProperties { delay_s, ..WillProperties::default() };
        let will = Will { qos: QoS::AtLeastOnce, retain: false, topic, payload: "gone".into(), properties };
        Connect { will: Some(will), ..v5(id) }
    };
    let mut pinned = [
        v5("dev-subscribes-qos0"),
        v5("dev-receives-qos0"),
        v5("dev-publishes-qos0"),
        v5("undeclared"),
        Connect { clean_start: true, ..v5("dev-clean-start") },
        Connect { properties: Default::default(), ..v5("dev-no-expiry") },
        Connect::new(Version::V3, "dev-clean"),
        with_will("dev-will", None),
    ]
    .map(|connect| Link::open(cluster.mqtt[0], connect).expect("connected"));
    pinned[0].subscribe("quiet", QoS::AtMostOnce).expect("subscribed");
    pinned[1].subscribe("live", QoS::AtLeastOnce).expect("subscribed");
    pinned[2].send(&Packet::Publish(Publish::new("live", "1"))).expect("sent");
    pinned[1].receive().expect("the message");
    pinned[3].subscribe("will", QoS::AtLeastOnce).expect("subscribed");
    let devices = [
        Device::start(v5("dev-one-address"), vec![cluster.mqtt[0]]),
        Device::start(with_will("dev-delayed-will", Some(60)), cluster.mqtt.clone()),
    ];

    let undeclared = cluster.balance("--yes");
    assert!(undeclared.status.code() == Some(1) && undeclared.stdout.contains("10 not declared"));
    assert!(cluster.balance("--all").sentence(2).contains("--yes"));
    assert!(cluster.balance("--address nonsense").sentence(2).contains("address"));
    assert!(cluster.balance("--address 127.0.0.1 --dry-run").stdout.contains("would move 4 clients"));
    assert_eq!(cluster.clients(), [10, 0]);

    let report = cluster.report("--prefix dev- --yes");
    let reasons = json!({ "undeclared": 1, "session": 3, "will": 1, "qos0": 3, "returned": 1 });
    assert_eq!((&report["moved"], &report["nodes"][0]["pinned"]), (&json!(2), &reasons));
    assert_eq!(cluster.report("--prefix dev- --yes")["moved"], 0);
    eventually(|| cluster.clients(), |clients| *clients == [9, 1]);
    for device in devices {
        assert_eq!(device.history().references, [cluster.mqtt[1]]);
    }
    for link in &mut pinned {
        link.send(&Packet::PingReq).expect("still connected");
        assert_eq!(link.receive(), Some(Packet::PingResp));
    }
}

#[test]
fn listener_is_announced_while_its_node_is_ready() {
    let mut cluster = Cluster::start("announce = true");
    let daemon = ServiceDaemon::new().expect("a daemon");
    daemon.disable_interface(IfKind::All).expect("the daemon runs");
    daemon.enable_interface(IfKind::LoopbackV4).expect("the daemon runs");
    let receiver = daemon.browse("_mqtt._tcp.local.").expect("the daemon runs");
    let deadline = std::time::Instant::now() + LONG;
    let mut events = iter::from_fn(|| receiver.recv_deadline(deadline).ok());
    let service = events.find_map(|event| match event {
        ServiceEvent::ServiceResolved(service) if service.get_port() == cluster.mqtt[0].port() => {
            Some(service)
        }
        _ => None,
    });
    let service = service.expect("node 1 is announced");
    assert_eq!(service.get_property_val_str("cluster"), Some("lab"));
    cluster.nodes.truncate(1);
    let name = service.get_fullname();
    assert!(events.any(|event| matches!(event, ServiceEvent::ServiceRemoved(_, removed) if removed == name)));
    daemon.shutdown().expect("the daemon runs");
}
