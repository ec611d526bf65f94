//! Starts the nodes that `quorate prepare --architecture` sets up.

use quorate_common::config::{ArchitectureOption, ConfigSource};
use std::net::{Ipv4Addr, SocketAddr};
use tests::installed::has_loopback_network;
use tests::tls::encrypt;
use tests::{Client, Process, Workdir, await_ready, v3};

struct PreparedDeployment {
    nodes: Vec<(Process, SocketAddr)>,
    dir: Workdir,
    printed: String,
}

impl PreparedDeployment {
    /// Prepares and starts the nodes. Only their ports are changed.
    fn start(architecture: &str, count: usize) -> Self {
        let dir = Workdir::new();
        dir.write("passwords", "");
        let hosts = [1, 2, 3].map(|host| Ipv4Addr::new(127, 0, 0, host));
        let (printed, _) = dir.prepare(&format!("--architecture {architecture}"), &hosts[..count]);
        dir.succeed("certs lab/certs alice");
        let start = |node| {
            let path = dir.path(&format!("lab/node-{node}/quorate.toml"));
            let config = ConfigSource::read(&path).and_then(|source| source.checked()).expect("valid");
            assert_eq!(config.cluster.map_or("centralized", |it| it.architecture.name()), architecture);
            let mut node = dir.start_in(&format!("lab/node-{node}"), "serve --config quorate.toml");
            let address = node.address_of("mqtts");
            (node, address)
        };
        let mut nodes: Vec<_> = (1..=count).map(start).collect();
        if count > 1 {
            await_ready(nodes.iter_mut().map(|(node, _)| node));
        }
        PreparedDeployment { nodes, dir, printed }
    }

    fn connect(&self, index: usize, client_id: &str) -> Client {
        let stream = encrypt(&self.dir.path("lab"), self.nodes[index].1, Some("alice"));
        let client = Client::connect(stream, v3(client_id));
        assert_eq!(client.connack(), [0, 0]);
        client
    }
}

#[test]
fn a_message_crosses_the_nodes_of_each_architecture() {
    if !has_loopback_network() {
        return;
    }
    for (name, _) in ArchitectureOption::ALL {
        let (count, refusal) = match name {
            "centralized" => (1, Some("a standalone node")),
            "ownership" | "single-log" => (3, None),
            "flooding" => (2, Some("a static membership")),
            _ => (3, Some("a static membership")),
        };
        let deployment = PreparedDeployment::start(name, count);
        let tolerance = format!("tolerates {} node failure", u8::from(refusal.is_none()));
        assert!(deployment.printed.contains(&tolerance), "{}", deployment.printed);
        assert_eq!(
            deployment.printed.contains("its session stays there"),
            ["flooding", "tree"].contains(&name)
        );

        let (mut reader, mut writer) =
            (deployment.connect(count - 1, "reader"), deployment.connect(0, "writer"));
        reader.subscribe("alice/a");
        // With `routes` and `tree`, a subscription reaches other nodes only after SUBACK, so keep publishing
        // until the reader has a message.
        std::thread::scope(|scope| {
            let reading = scope.spawn(|| assert_eq!(reader.next_payload("alice/a"), name));
            while !reading.is_finished() {
                writer.publish("alice/a", name);
            }
        });

        let invited = deployment.dir.run("invite lab  127.0.0.4");
        if let Some(refusal) = refusal {
            invited.assert_error(2, refusal);
        } else {
            deployment.dir.start(&format!("join {}", invited.stdout)).expect_line("cluster ready");
        }
    }
}

#[test]
fn routes_gives_each_message_to_one_member_of_a_group() {
    if !has_loopback_network() {
        return;
    }
    let deployment = PreparedDeployment::start("routes", 3);
    let mut writer = deployment.connect(0, "writer");
    let members = [0, 1, 2].map(|index| {
        let (mut member, ready) =
            (deployment.connect(index, &format!("m{index}")), format!("alice/ready/{index}"));
        member.subscribe("alice/end");
        member.subscribe("$share/g/alice/jobs");
        // A retained message reaches every node after the subscriptions that were advertised before it. Its
        // arrival shows that the writer's node knows them.
        writer.subscribe(&ready);
        member.publish_retained(&ready, "ready");
        assert_eq!(writer.next_payload(&ready), "ready");
        member
    });
    (0..30).for_each(|number| writer.publish("alice/jobs", &number.to_string()));
    let mut numbers: Vec<u32> = Vec::new();
    let members = members.map(|mut member| {
        numbers.extend((0..10).map(|_| member.next_payload("alice/jobs").parse::<u32>().expect("a number")));
        member
    });
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(0..30));
    writer.publish("alice/end", "end");
    assert_eq!(members.map(|mut member| member.next_payload("alice/end")), ["end"; 3]);
}

#[test]
fn unsuitable_arguments_are_refused_before_anything_is_written() {
    let dir = Workdir::new();
    for (arguments, expected) in [
        ("centralized 127.0.0.1 127.0.0.2", "exactly one node"),
        ("centralized 127.0.0.1 --replicas 1", "omit --replicas"),
        ("routes 127.0.0.1 127.0.0.2 --replicas 2", "omit --replicas"),
        ("tree 127.0.0.1", "at least 2 hosts"),
        ("flooding 127.0.0.1 127.0.0.1", "the same address"),
        ("single-log 127.0.0.1 127.0.0.2", "at least 3 hosts"),
        ("mesh 127.0.0.1", "single-log"),
    ] {
        let refused = dir.run(&format!("prepare lab --architecture {arguments}"));
        refused.assert_failure(2, expected);
        assert!(!dir.path("lab").exists());
    }
}

#[test]
fn users_can_be_imported_after_preparing_without_a_password_file() {
    let dir = Workdir::new();
    dir.run("prepare lab --architecture centralized 127.0.0.1 --passwords typo")
        .assert_error(1, "cannot read typo");
    let (printed, _) = dir.prepare("--architecture centralized", &[Ipv4Addr::LOCALHOST]);
    assert!(printed.contains("quorate users import"), "{printed}");
    let mut node = dir.start_in("lab/node-1", "serve --config quorate.toml");
    let stream = encrypt(&dir.path("lab"), node.address_of("mqtts"), None);
    assert_ne!(Client::handshake(stream, v3("anonymous")).connack(), [0, 0]);
    dir.write("users.csv", "user,password\nsensor-1,correct horse\n");
    dir.succeed("users import users.csv --connection lab/connection.toml");
    assert!(dir.succeed("users list --connection lab/connection.toml").contains("sensor-1"));
}
