//! `quorate dev`: a local cluster whose nodes can be killed.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;
use std::process::Command;
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};
use tests::broker::quorate_binary;
use tests::clients::have_mosquitto;
use tests::installed::{has_loopback_network, runs, skip};
use tests::process::Process;
use tests::sources::root;

/// The timeout for each step.
const LIMIT: Duration = Duration::from_secs(30);

#[test]
fn a_killed_node_restarts_and_all_nodes_exit_with_their_supervisor() {
    let folder = tempfile::tempdir().expect("a temporary directory can be created");
    let mut dev = start(folder.path());
    let nodes = await_nodes(&mut dev);
    signal("KILL", nodes[1].pid);
    let ended = format!("node 2 pid {} ended by signal 9; restarting in 2 s", nodes[1].pid);
    dev.expect(&ended, LIMIT, |line| (line == ended).then_some(()));
    let again = dev.expect("node 2 again", LIMIT, node_line);
    assert_eq!((again.number, again.address), (2, nodes[1].address));
    assert_ne!(again.pid, nodes[1].pid);
    dev.expect("cluster ready", LIMIT, |line| (line == "cluster ready").then_some(()));
    dev.kill_9();

    // The nodes are still shutting down. The next run waits for them, and reuses their data.
    let mut dev = start(folder.path());
    let nodes = await_nodes(&mut dev);
    signal("TERM", dev.pid());
    let finished = dev.finish(LIMIT);
    assert!(finished.status.success(), "{finished:?}");
    await_free(&nodes);
}

#[test]
fn the_readme_cluster_example_works_on_other_ports() {
    if !have_mosquitto() {
        return;
    }
    let (_, section) = include_str!("../../../README.md")
        .split_once("\n## Run a cluster\n")
        .expect("the page has the section");
    let mut blocks = section.split("```console\n").skip(1).filter_map(|rest| rest.split("```").next());
    let shown: Vec<Node> =
        blocks.next().expect("the block that starts the cluster").lines().filter_map(node_line).collect();
    let mut text = blocks.next().expect("the block with the clients").to_owned();

    let folder = tempfile::tempdir().expect("a temporary directory can be created");
    let mut dev = start(folder.path());
    let nodes = await_nodes(&mut dev);
    assert_eq!(shown.len(), nodes.len());
    for (shown, node) in shown.iter().zip(&nodes) {
        let port = |node: &Node| format!("-p {} ", node.address.port());
        text = text.replace(&port(shown), &port(node)).replace(&shown.pid.to_string(), &node.pid.to_string());
    }
    for step in text.split("$ ").skip(1) {
        let (command, expected) = step.split_once('\n').expect("a command has a line");
        let mut shell = Command::new("timeout");
        let output = shell.args(["60", "sh", "-c", command]).output().expect("there is a shell");
        assert!(output.status.success(), "{command}: {output:?}\n{}", dev.transcript());
        assert_eq!(String::from_utf8_lossy(&output.stdout), expected, "{command}");
    }
    signal("TERM", dev.pid());
    assert!(dev.finish(LIMIT).status.success());
}

#[test]
fn the_encrypted_cluster_of_the_guide_serves_and_stops_cleanly() {
    if !has_loopback_network() {
        return;
    }
    if !have_mosquitto() {
        return;
    }
    let (_, section) = include_str!("../../../docs/guide/deployment.md")
        .split_once("\n## Three servers\n")
        .expect("the page has the section");
    let section = section.split_once("\n## ").expect("another section follows").0;
    // Loopback addresses that no other test uses.
    let net = format!("127.{}.{}.", 64 + std::process::id() / 250 % 64, 1 + std::process::id() % 250);
    let folder = tempfile::tempdir().expect("a temporary directory can be created");
    let binaries = quorate_binary().parent().expect("the path has a parent").to_owned();
    let path = format!("{}:{}", binaries.display(), std::env::var("PATH").expect("the value is present"));
    let shell = |command: &str| {
        let mut shell = Command::new("timeout");
        // Without this flag, `timeout` forwards SIGTERM twice, and the second signal ends a node at once.
        shell.args(["--foreground", "60", "sh", "-c", command]).current_dir(folder.path()).env("PATH", &path);
        shell
    };
    let mut nodes = Vec::new();
    for block in section.split("```console\n").skip(1).filter_map(|rest| rest.split("```").next()) {
        for step in block.replace("127.0.0.", &net).replace("\\\n", "").split("$ ").skip(1) {
            let (command, expected) = step.split_once('\n').expect("a command has a line");
            if command.contains("quorate serve") {
                let command = command.replace("quorate serve", "exec quorate serve");
                nodes.push(Process::start(command.clone(), &mut shell(&command)));
                continue;
            }
            for node in &mut nodes {
                if node.said("cluster ready") == 0 {
                    node.expect("cluster ready", LIMIT, |line| (line == "cluster ready").then_some(()));
                }
            }
            let output = shell(command).output().expect("there is a shell");
            assert!(output.status.success(), "{command}: {output:?}");
            let said = String::from_utf8_lossy(&output.stdout);
            assert!(expected.is_empty() || said == expected, "{command}: {said}");
        }
    }
    assert_eq!(nodes.len(), 3);
    for node in nodes {
        let finished = node.stop(LIMIT);
        assert!(finished.status.success(), "{finished:?}");
    }
}

#[test]
fn the_dashboard_names_the_node_that_is_down() {
    if !runs("chromium", &["--version"]) || !runs("node", &["--version"]) {
        skip("Chromium or Node is not installed");
        return;
    }
    let folder = tempfile::tempdir().expect("a temporary directory can be created");
    let mut command = Command::new(quorate_binary());
    command
        .args(["dev", "--no-restart", "--port", &free_port().to_string(), "--data"])
        .arg(folder.path().join("dev"));
    let mut dev = Process::start("quorate dev", &mut command);
    let nodes = await_nodes(&mut dev);
    let page = dev.expect("the dashboard", LIMIT, |line| line.strip_prefix("dashboard ").map(str::to_owned));
    // The dashboard must show this within a few seconds.
    let shows = |expected: &[&str]| {
        let script = root().join("tests/dashboard/check.mjs");
        let output = Command::new("node")
            .arg(script)
            .arg(&page)
            .args(expected)
            .output()
            .expect("the process is running");
        assert!(output.status.success(), "{output:?}");
    };
    shows(&[]);
    signal("KILL", nodes[1].pid);
    shows(&["--down", "2"]);
    signal("TERM", dev.pid());
    assert!(dev.finish(LIMIT).status.success());
}

#[test]
fn a_fourth_node_joins_a_cluster_of_three() {
    let folder = tempfile::tempdir().expect("a temporary directory can be created");
    let port = free_port();
    let mut dev = start_with(folder.path(), port, 3);
    await_nodes(&mut dev);
    signal("TERM", dev.pid());
    assert!(dev.finish(LIMIT).status.success());

    let mut dev = start_with(folder.path(), port, 4);
    for expected in ["node 4 joins", "cluster ready", "node 4 holds 12 of 51 replicas"] {
        dev.expect(expected, LIMIT, |line| (line == expected).then_some(()));
    }
    signal("TERM", dev.pid());
    assert!(dev.finish(LIMIT).status.success());

    // The fourth node stays a member after a restart.
    let mut dev = start_with(folder.path(), port, 4);
    dev.expect("cluster ready", LIMIT, |line| (line == "cluster ready").then_some(()));
    assert!(!dev.heard().iter().any(|line| line.ends_with(" joins")), "{}", dev.transcript());
    signal("TERM", dev.pid());
    assert!(dev.finish(LIMIT).status.success());
    let refused = start_with(folder.path(), port, 3).finish(LIMIT);
    let last = refused.lines.last().expect("the command prints an error");
    assert!(
        last.contains("holds the data of 4 nodes, which does not match the requested 3; pass --nodes 4"),
        "{last}"
    );
    assert!(last.contains("`quorate members leave`"), "{last}");
}

/// `node ID mqtt ADDR:PORT pid PID`
#[derive(Debug)]
struct Node {
    number: u16,
    address: SocketAddr,
    pid: u32,
}

fn node_line(line: &str) -> Option<Node> {
    let words: Vec<&str> = line.split(' ').collect();
    let ["node", number, "mqtt", address, "pid", pid] = words[..] else { return None };
    Some(Node { number: number.parse().ok()?, address: address.parse().ok()?, pid: pid.parse().ok()? })
}

fn start(folder: &Path) -> Process {
    start_with(folder, free_port(), 3)
}

fn start_with(folder: &Path, port: u16, nodes: u16) -> Process {
    let mut command = Command::new(quorate_binary());
    let (port, nodes) = (port.to_string(), nodes.to_string());
    command.args(["dev", "--port", &port, "--nodes", &nodes, "--data"]).arg(folder.join("dev"));
    Process::start("quorate dev", &mut command)
}

fn await_nodes(dev: &mut Process) -> Vec<Node> {
    let mut nodes: Vec<Node> = (0..3).map(|_| dev.expect("three nodes", LIMIT, node_line)).collect();
    nodes.sort_by_key(|node| node.number);
    dev.expect("cluster ready", LIMIT, |line| (line == "cluster ready").then_some(()));
    nodes
}

fn signal(name: &str, pid: u32) {
    let status = Command::new("sh").args(["-c", &format!("kill -{name} {pid}")]).status();
    assert!(status.expect("there is a shell").success());
}

/// Waits until no process listens on the nodes' ports.
fn await_free(nodes: &[Node]) {
    let end = Instant::now() + LIMIT;
    for node in nodes {
        while TcpListener::bind(node.address).is_err() {
            assert!(Instant::now() < end, "node {} still listens on {}", node.number, node.address);
            thread::sleep(Duration::from_millis(10));
        }
    }
}

/// The first of four consecutive free ports that no other test uses, with free peer ports 100 above them.
/// They lie below the range of ephemeral ports.
fn free_port() -> u16 {
    static TAKEN: Mutex<Option<u16>> = Mutex::new(None);
    let mut taken = TAKEN.lock().expect("the mutex is not poisoned");
    let first = 20_000 + u16::try_from(std::process::id() % 1_000).expect("below 1,000") * 10;
    let is_free = |port: u16| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
    let port = (taken.map_or(first, |port| port + 4)..32_000)
        .step_by(4)
        .find(|port| (0..4).all(|node| is_free(port + node) && is_free(port + 100 + node)))
        .expect("some ports are free");
    *taken = Some(port);
    port
}
