//! `quorate dev`: a local cluster whose nodes can be killed.

use rustix::process::Signal;
use std::net::{SocketAddr, TcpListener};
use std::process::Command;
use tests::external_clients::have_mosquitto;
use tests::installed::{are_installed, has_loopback_network};
use tests::sources::root;
use tests::{
    Process, Workdir, eventually, free_hosts, free_port_range, quorate_binary, send_signal, succeed,
};

#[test]
fn a_killed_node_restarts_and_all_nodes_exit_with_their_supervisor() {
    let dir = Workdir::new();
    let mut dev = start(&dir);
    let nodes = await_nodes(&mut dev);
    send_signal(nodes[1].pid, Signal::KILL);
    let ended = format!("node 2 pid {} ended by signal 9; restarting in 2 s", nodes[1].pid);
    dev.expect_line(&ended);
    let again = dev.expect("node 2 again", node_line);
    assert_eq!((again.number, again.address), (2, nodes[1].address));
    assert_ne!(again.pid, nodes[1].pid);
    dev.expect_line("cluster ready");
    dev.kill();

    // The nodes are still shutting down. The next run waits for them, and reuses their data.
    let mut dev = start(&dir);
    let nodes = await_nodes(&mut dev);
    dev.stop();
    eventually(|| nodes.iter().all(|node| TcpListener::bind(node.address).is_ok()));
}

#[test]
fn every_dashboard_is_printed_and_members_needs_no_option() {
    let (dir, port) = (Workdir::new(), free_port_range().start);
    let mut dev = dir.start(&format!("dev --port {port}"));
    for index in 0..3 {
        dev.expect_line(&format!("dashboard http://127.0.0.1:{}/", port + 200 + index));
    }
    eventually(|| dir.succeed("members").matches(" serves ").count() == 3);
    dev.stop();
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
    let shown: Vec<DevNodeLine> =
        blocks.next().expect("the block that starts the cluster").lines().filter_map(node_line).collect();
    let mut text = blocks.next().expect("the block with the clients").to_owned();

    let dir = Workdir::new();
    let mut dev = start(&dir);
    let nodes = await_nodes(&mut dev);
    assert_eq!(shown.len(), nodes.len());
    for (shown, node) in shown.iter().zip(&nodes) {
        let port = |node: &DevNodeLine| format!("-p {} ", node.address.port());
        text = text.replace(&port(shown), &port(node)).replace(&shown.pid.to_string(), &node.pid.to_string());
    }
    for step in text.split("$ ").skip(1) {
        let (command, expected) = step.split_once('\n').expect("a command has a line");
        // `timeout` also ends the shell's children.
        assert_eq!(
            succeed(Command::new("timeout").args(["50", "sh", "-c", command])).stdout,
            expected,
            "{command}"
        );
    }
    dev.stop();
}

#[test]
fn the_encrypted_cluster_of_the_guide_serves_and_stops_cleanly() {
    if !has_loopback_network() || !have_mosquitto() {
        return;
    }
    let (_, section) = include_str!("../../../docs/reference/by-hand.md")
        .split_once("\n## A cluster on one computer\n")
        .expect("the page has the section");
    let section = section.split_once("\n## ").expect("another section follows").0;
    let [host, ..] = free_hosts::<3>().map(|host| host.to_string());
    let net = host.strip_suffix('1').expect("the first host has the number 1");
    let dir = Workdir::new();
    let binaries = quorate_binary().parent().expect("the path has a parent").to_owned();
    let path = format!("{}:{}", binaries.display(), std::env::var("PATH").expect("PATH is set"));
    let shell = |command: &str| {
        let mut shell = dir.program("sh", "-c");
        shell.arg(command).env("PATH", &path);
        shell
    };
    let mut nodes: Vec<Process> = Vec::new();
    for block in section.split("```console\n").skip(1).filter_map(|rest| rest.split("```").next()) {
        for step in block.replace("127.0.0.", net).replace("\\\n", "").split("$ ").skip(1) {
            let (command, expected) = step.split_once('\n').expect("a command has a line");
            if command.contains("quorate serve") {
                let command = command.replace("quorate serve", "exec quorate serve");
                nodes.push(Process::start(&mut shell(&command)));
                continue;
            }
            nodes.iter_mut().for_each(|node| _ = node.await_output("cluster ready"));
            let output = succeed(&mut shell(command)).stdout;
            assert!(expected.is_empty() || output == expected, "{command}: {output}");
        }
    }
    assert_eq!(nodes.len(), 3);
    nodes.into_iter().for_each(|node| _ = node.stop());
}

#[test]
fn the_dashboard_names_the_node_that_is_down() {
    if !are_installed(&["chromium", "node"]) {
        return;
    }
    let dir = Workdir::new();
    let mut dev = dir.start(&format!("dev --no-restart --port {} --data dev", free_port_range().start));
    let nodes = await_nodes(&mut dev);
    let [page, others @ ..] = [(); 3]
        .map(|()| dev.expect("a dashboard", |line| line.strip_prefix("dashboard ").map(str::to_owned)));
    // Asserts that the dashboard shows the `expected` texts within a few seconds.
    let shows = |expected: &[&str]| {
        let script = root().join("tests/dashboard/check.mjs");
        let output =
            Command::new("node").arg(script).arg(&page).args(expected).output().expect("Node is installed");
        assert!(output.status.success(), "{output:?}");
    };
    shows(&["--links", &others.join(" ")]);
    send_signal(nodes[1].pid, Signal::KILL);
    shows(&["--down", "2"]);
    dev.stop();
}

#[test]
fn a_fourth_node_joins_a_cluster_of_three() {
    let dir = Workdir::new();
    let port = free_port_range().start;
    let mut dev = start_with(&dir, port, 3);
    await_nodes(&mut dev);
    dev.stop();

    let mut dev = start_with(&dir, port, 4);
    for expected in ["node 4 joins", "cluster ready", "node 4 holds 12 of 51 replicas"] {
        dev.expect_line(expected);
    }
    dev.stop();

    // The fourth node stays a member after a restart.
    let mut dev = start_with(&dir, port, 4);
    dev.expect_line("cluster ready");
    assert!(!dev.lines().any(|line| line.ends_with(" joins")));
    dev.stop();
    let refused = start_with(&dir, port, 3).finish();
    let last = refused.lines.last().expect("the command prints an error");
    assert!(
        last.contains("holds the data of 4 nodes, which does not match the requested 3; pass --nodes 4"),
        "{last}"
    );
    assert!(last.contains("`quorate members leave`"), "{last}");
}

/// `node ID mqtt ADDR:PORT pid PID`
#[derive(Debug)]
struct DevNodeLine {
    number: u16,
    address: SocketAddr,
    pid: u32,
}

fn node_line(line: &str) -> Option<DevNodeLine> {
    let words: Vec<&str> = line.split(' ').collect();
    let ["node", number, "mqtt", address, "pid", pid] = words[..] else { return None };
    Some(DevNodeLine { number: number.parse().ok()?, address: address.parse().ok()?, pid: pid.parse().ok()? })
}

fn start(dir: &Workdir) -> Process {
    start_with(dir, free_port_range().start, 3)
}

fn start_with(dir: &Workdir, port: u16, nodes: u16) -> Process {
    dir.start(&format!("dev --port {port} --nodes {nodes} --data dev"))
}

fn await_nodes(dev: &mut Process) -> Vec<DevNodeLine> {
    let mut nodes: Vec<DevNodeLine> = (0..3).map(|_| dev.expect("three nodes", node_line)).collect();
    nodes.sort_by_key(|node| node.number);
    dev.expect_line("cluster ready");
    nodes
}
