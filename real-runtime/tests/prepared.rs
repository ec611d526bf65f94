//! Starts the nodes that `quorate prepare --architecture` sets up.

use crate::encrypted::encrypt;
use crate::support::{Client, Ended, Running, free_address, has_loopback_network, quorate, run};
use real_runtime::config::{ArchitectureOption, Source};
use std::fs;
use std::io::{Read, Write};
use std::net::SocketAddr;
use std::path::Path;
use tempfile::{TempDir, tempdir};

fn quorate_in(folder: &Path, arguments: &str) -> Ended {
    run(quorate().args(arguments.split(' ')).current_dir(folder))
}

struct Lab {
    nodes: Vec<(Running, SocketAddr)>,
    folder: TempDir,
    printed: String,
}

impl Lab {
    /// Prepares and starts the nodes. Only their ports are changed.
    fn start(architecture: &str, count: usize) -> Self {
        let folder = tempdir().expect("a temporary folder");
        fs::write(folder.path().join("passwords"), "").expect("writable");
        let hosts = ["127.0.0.1", "127.0.0.2", "127.0.0.3"][..count].join(" ");
        let prepared = quorate_in(folder.path(), &format!("prepare . --architecture {architecture} {hosts}"));
        let certified = quorate_in(folder.path(), "certs certs alice");
        assert!(prepared.status.success() && certified.status.success(), "{prepared:?} {certified:?}");
        let ports = [8883, 7001, 9883].map(|port| [port, free_address().port()].map(|it| format!(":{it}\"")));
        let start = |node| {
            let directory = folder.path().join(format!("node-{node}"));
            let path = directory.join("quorate.toml");
            let text = fs::read_to_string(&path).expect("it was prepared");
            let text = ports.iter().fold(text, |text, [usual, free]| text.replace(usual, free));
            fs::write(&path, text).expect("writable");
            let config = Source::read(&path).and_then(|source| source.checked()).expect("valid");
            assert_eq!(config.cluster.map_or("centralized", |it| it.architecture.name()), architecture);
            let mut node =
                Running::start(quorate().args(["serve", "--config", "quorate.toml"]).current_dir(directory));
            let address = node.address_of("mqtts");
            (node, address)
        };
        let mut nodes: Vec<_> = (1..=count).map(start).collect();
        if count > 1 {
            nodes.iter_mut().for_each(|(node, _)| node.line("cluster ready"));
        }
        Lab { nodes, folder, printed: prepared.stdout }
    }

    fn connect(&self, index: usize, client_id: &str) -> Client<impl Read + Write + use<>> {
        let stream = encrypt(self.folder.path(), self.nodes[index].1, Some("alice"));
        let (client, connack) = Client::over(stream, client_id, true, None);
        assert_eq!(connack, [0, 0]);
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
        let lab = Lab::start(name, count);
        let tolerance = format!("tolerates {} node failure", u8::from(refusal.is_none()));
        assert!(lab.printed.contains(&tolerance), "{}", lab.printed);
        assert_eq!(lab.printed.contains("its session stays there"), ["flooding", "tree"].contains(&name));

        let (mut reader, mut writer) = (lab.connect(count - 1, "reader"), lab.connect(0, "writer"));
        reader.subscribe("alice/a");
        // Routes and the tree take effect after SUBACK, so publish until the reader finishes.
        std::thread::scope(|scope| {
            let reading = scope.spawn(|| assert_eq!(reader.message("alice/a"), name));
            while !reading.is_finished() {
                writer.publish("alice/a", name, false);
            }
        });

        let invited = quorate_in(lab.folder.path(), "invite . 127.0.0.4");
        if let Some(refusal) = refusal {
            assert!(invited.sentence(2).contains(refusal), "{invited:?}");
        } else {
            let arguments = ["join", invited.stdout.trim()];
            Running::start(quorate().args(arguments).current_dir(&lab.folder)).line("cluster ready");
        }
    }
}

#[test]
fn routes_gives_each_message_to_one_member_of_a_group() {
    if !has_loopback_network() {
        return;
    }
    let lab = Lab::start("routes", 3);
    let mut writer = lab.connect(0, "writer");
    let members = [0, 1, 2].map(|index| {
        let (mut member, ready) = (lab.connect(index, &format!("m{index}")), format!("alice/ready/{index}"));
        member.subscribe("alice/end");
        member.subscribe("$share/g/alice/jobs");
        // A retained message goes to every node, behind the advertisements of the subscriptions.
        writer.subscribe(&ready);
        member.publish(&ready, "ready", true);
        assert_eq!(writer.message(&ready), "ready");
        member
    });
    (0..30).for_each(|number| writer.publish("alice/jobs", &number.to_string(), false));
    let mut numbers: Vec<u32> = Vec::new();
    let members = members.map(|mut member| {
        numbers.extend((0..10).map(|_| member.message("alice/jobs").parse::<u32>().expect("a number")));
        member
    });
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(0..30));
    writer.publish("alice/end", "end", false);
    assert_eq!(members.map(|mut member| member.message("alice/end")), ["end"; 3]);
}

#[test]
fn unsuitable_arguments_are_refused_before_anything_is_written() {
    let folder = tempdir().expect("a temporary folder");
    for (arguments, expected) in [
        ("centralized 127.0.0.1 127.0.0.2", "exactly one node"),
        ("centralized 127.0.0.1 --replicas 1", "omit --replicas"),
        ("routes 127.0.0.1 127.0.0.2 --replicas 2", "omit --replicas"),
        ("tree 127.0.0.1", "at least 2 hosts"),
        ("flooding 127.0.0.1 127.0.0.1", "the same address"),
        ("single-log 127.0.0.1 127.0.0.2", "at least 3 hosts"),
        ("mesh 127.0.0.1", "single-log"),
    ] {
        let refused = quorate_in(folder.path(), &format!("prepare lab --architecture {arguments}"));
        assert!(refused.status.code() == Some(2) && refused.stderr.contains(expected), "{refused:?}");
        assert!(!folder.path().join("lab").exists());
    }
}
