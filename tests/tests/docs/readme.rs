//! The claims of the README's first screen, each checked with default settings.
//!
//! | claim | test |
//! |---|---|
//! | MQTT 3.1, 3.1.1 and 5.0, on one machine | [`one_node_speaks_every_version_of_mqtt`] |
//! | on at least two of three disks | [`any_two_of_three_disks_hold_every_acknowledged_message`] |
//! | the size of a queue | [`a_queue_keeps_as_many_messages_as_the_readme_says`], [`the_limits_are_the_defaults`] |
//! | thousands of simulated seeds | `chaos-scenarios/campaign` |
//! | the version of Rust, `cargo run` | [`cargo_run_needs_the_named_rust_and_starts_quorate`] |
//! | "Run a cluster", word for word | [`the_cluster_example_works_without_any_option`]; on other ports in `dev.rs` |
//! | "Replay a failure", word for word | `guide/mod.rs` |
//! | nothing is lost when a node is killed | `cluster_kill9.rs`, which also prints the times |

use broker_core::codec::{QoS, Version};
use broker_core::limits::Limits;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use tests::external_clients::have_mosquitto;
use tests::installed::{are_installed, report_skipped, runs};
use tests::numbered::{NumberedPublisher, NumberedSubscriber};
use tests::{Client, Cluster, Process, TestBroker, eventually, qos1, quorate_binary, succeed, v5};

const README: &str = include_str!("../../../README.md");

/// Fails unless the README contains `words`, wherever its lines break.
fn assert_claims(words: &str) {
    let text = README.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(text.contains(words), "the README does not say {words:?}");
}

/// `number` with a comma before the last three digits.
fn with_comma(number: u32) -> String {
    format!("{},{:03}", number / 1_000, number % 1_000)
}

#[test]
fn the_limits_are_the_defaults() {
    let limits = quorate_common::config::Config::default().limits;
    let [connections, sessions] = [limits.connections_max, limits.sessions_max].map(with_comma);
    assert_claims(&format!(
        "{connections} connections, {sessions} sessions and {} MiB per packet",
        limits.packet_bytes_max >> 20
    ));
}

#[test]
fn cargo_run_needs_the_named_rust_and_starts_quorate() {
    assert_claims(&format!("You need Rust {}.", env!("CARGO_PKG_RUST_VERSION")));
    assert!(include_str!("../../../real-runtime/Cargo.toml").contains("\ndefault-run = \"quorate\"\n"));
}

#[test]
fn one_node_speaks_every_version_of_mqtt() {
    assert_claims("It speaks MQTT 3.1, 3.1.1 and 5.0");
    if !have_mosquitto() {
        return;
    }
    let broker = TestBroker::start();
    let port = broker.address().port().to_string();
    for version in ["mqttv31", "mqttv311", "mqttv5"] {
        let run = |program: &str, arguments: &[&str]| {
            let mut command = Command::new(program);
            command.args(["-h", "127.0.0.1", "-p", &port, "-V", version, "-q", "2", "-t", version]);
            succeed(command.args(arguments)).lines
        };
        run("mosquitto_sub", &["-c", "-i", version, "-E"]);
        run("mosquitto_pub", &["-m", "21.5"]);
        assert_eq!(run("mosquitto_sub", &["-c", "-i", version, "-C", "1"]), ["21.5"]);
    }
}

/// Publishes the numbers below `count` and an end marker, and waits for all acknowledgements.
fn publish(address: SocketAddr, topic: &'static str, qos: QoS, count: u64) {
    let (mut publisher, mut numbers) = (NumberedPublisher::new(Version::V5, topic, qos), 0..count);
    publisher.run(address, || numbers.next().is_some()).expect("every message is acknowledged");
    assert_eq!(publisher.acknowledged().len() as u64, count);
}

#[test]
fn any_two_of_three_disks_hold_every_acknowledged_message() {
    const COUNT: u64 = 50;
    assert_claims("with three machines, on at least two of them");
    let mut cluster = Cluster::builder(3).start();
    for (absent, topics) in [(1, ["1/a", "1/b"]), (2, ["2/a", "2/b"]), (3, ["3/a", "3/b"])] {
        let mut subscriber =
            NumberedSubscriber::subscribe(cluster.address(absent), Version::V5, &topics[0][..1], &topics);
        publish(cluster.address(absent), topics[0], QoS::AtLeastOnce, COUNT);
        publish(cluster.address(absent), topics[1], QoS::ExactlyOnce, COUNT);
        cluster.kill_all();

        let others: Vec<u8> = cluster.nodes().filter(|node| *node != absent).collect();
        cluster.start_nodes(&others);
        subscriber.run(cluster.address(others[0]), topics.len()).expect("all messages arrive");
        for topic in topics {
            assert_eq!(subscriber.received(topic), Vec::from_iter(0..COUNT), "without node {absent}");
        }
        cluster.start_all();
    }
}

#[test]
fn a_queue_keeps_as_many_messages_as_the_readme_says() {
    let broker = TestBroker::start();
    let mut subscriber = NumberedSubscriber::subscribe(broker.address(), Version::V5, "absent", &["lab/#"]);
    assert_claims("(by default, [until the disk is nearly full]");
    let count = u64::from(Limits::default().queue_messages_max) + 1_000;
    // Large batches need few syncs.
    let messages = (0..count).map(|number| qos1("lab/kept", number.to_string()));
    Client::connect(broker.address(), v5("sensor"))
        .publish_batches(1_000, messages)
        .expect("the connection is open");
    publish(broker.address(), "lab/kept", QoS::AtLeastOnce, 0);

    let broker = broker.crash_and_restart();
    subscriber.run(broker.address(), 1).expect("the queue is delivered");
    assert!(subscriber.received("lab/kept").iter().copied().eq(0..count), "a queued message is missing");
}

/// Runs in a network namespace of its own, where the default ports are free.
#[test]
fn the_cluster_example_works_without_any_option() {
    if !have_mosquitto() || !are_installed(&["curl"]) {
        return;
    }
    if !runs("unshare", &["-rn", "ip", "link", "set", "lo", "up"]) {
        // No package can lift this restriction, so the test is skipped even in CI.
        return report_skipped(
            "this system allows no network namespace; dev.rs runs the same on other ports",
        );
    }
    let (_, section) = README.split_once("\n## Run a cluster\n").expect("the README has the section");
    let mut blocks = section.split("```console\n").skip(1).filter_map(|rest| rest.split("```").next());
    let output = blocks.next().and_then(|block| block.strip_prefix("$ cargo run\n"));
    let mut commands = blocks.next().expect("the second block has the clients").to_owned();

    let folder = tempfile::tempdir().expect("a temporary directory can be created");
    let mut unshare = Command::new("unshare");
    unshare.args(["-rn", "sh", "-c", "ip link set lo up && exec \"$0\""]).arg(quorate_binary());
    let mut quorate = Process::start(unshare.current_dir(folder.path()));
    let namespace = quorate.pid().to_string();
    let mut dashboard = None;
    for shown in output.expect("the first block starts the cluster").lines() {
        let (start, shown_pid) = shown.split_once(" pid ").unwrap_or((shown, ""));
        // Nodes come up in any order.
        let line = quorate.await_output(start);
        assert!(line.starts_with(start), "{line}");
        match line.split_once(" pid ") {
            Some((_, pid)) => {
                commands = commands.replace(&format!("-9 {shown_pid}\n"), &format!("-9 {pid}\n"));
            }
            None => assert_eq!(line, shown),
        }
        dashboard = dashboard.or(shown.strip_prefix("dashboard "));
    }
    assert_claims("Its data is in `./quorate-dev`");
    assert!(folder.path().join("quorate-dev").is_dir());

    let run = |command: &str| {
        let mut nsenter = Command::new("nsenter");
        nsenter.args(["--preserve-credentials", "--user", "--net", "--target", &namespace]);
        succeed(nsenter.args(["sh", "-c", command])).lines
    };
    let page =
        run(&format!("curl -sSf --noproxy '*' {}", dashboard.expect("the README has the dashboard's URL")));
    assert!(page.concat().contains("<html"), "{page:?}");
    for step in commands.split("$ ").skip(1) {
        let (command, expected) = step.split_once('\n').expect("a command has a line");
        if let Some(pid) = command.strip_prefix("kill -9 ") {
            assert!(quorate.count_lines(&format!(" pid {pid}")) > 0, "{pid} is not a node of this cluster");
        }
        assert_eq!(run(command), Vec::from_iter(expected.lines()), "{command}");
    }

    assert_claims("Node 2 restarts automatically. Ctrl-C in the first terminal stops the cluster.");
    eventually(|| quorate.count_lines("node 2 mqtt ") >= 2);
    let pids: Vec<String> = (quorate.lines())
        .filter(|line| line.starts_with("node ") && line.contains(" mqtt "))
        .filter_map(|line| Some(line.split_once(" pid ")?.1.to_owned()))
        .collect();
    run(&format!("kill -INT {namespace}"));
    quorate.finish().assert_success();
    for pid in pids {
        assert!(!Path::new("/proc").join(&pid).exists(), "the node with pid {pid} still runs");
    }
}
