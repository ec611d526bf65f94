//! Tests the replicated users, rules, bans and limits through their commands, on real nodes.

mod backup;
mod cluster;
mod definitions;
mod listeners;
mod password_cost;
mod reload;
mod single_node;

use crate::support::{Client, Ended, LONG, Running, free_address, quorate, run};
use serde_json::Value;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};
use tempfile::{TempDir, tempdir};

/// The CONNACK return codes of MQTT 3.1.1.
const ACCEPTED: u8 = 0;
const UNAVAILABLE: u8 = 3;
const BAD_LOGIN: u8 = 4;
const NOT_AUTHORIZED: u8 = 5;

/// A directory with the files `N.toml`, `passwords-N` and `data-N` of each node.
struct Lab(TempDir);

impl Lab {
    fn new() -> Self {
        Lab(tempdir().expect("a temporary folder"))
    }

    /// Writes a configuration with the password file of `node`, followed by `more`.
    fn configure(&self, node: usize, more: &str) {
        let file = format!("passwords-{node}");
        if !self.0.path().join(&file).exists() {
            self.write(&file, "");
        }
        let text =
            format!("listen = ['127.0.0.1:0']\ndata = 'data-{node}'\npassword_file = '{file}'\n{more}");
        self.write(&format!("{node}.toml"), &text);
    }

    /// Starts three members whose password files have the user `alice` with the password `one`.
    fn start_cluster(&self) -> [(Running, SocketAddr); 3] {
        self.start_cluster_with("")
    }

    /// Like [`Lab::start_cluster`], with `more` sections in each configuration.
    fn start_cluster_with(&self, more: &str) -> [(Running, SocketAddr); 3] {
        self.with_password("passwd --stdin passwords-1 alice", "one");
        let peers = [(); 3].map(|()| free_address());
        let members = [1, 2, 3].map(|node| format!("{{ node = {node}, address = '{}' }}", peers[node - 1]));
        let mut nodes = [1, 2, 3].map(|node| {
            self.write(&format!("passwords-{node}"), &self.read("passwords-1"));
            let (peer, members) = (peers[node - 1], members.join(", "));
            let cluster =
                format!("name = 'lab'\nnode = {node}\nshards = 2\nlisten = '{peer}'\nmembers = [{members}]");
            self.configure(node, &format!("[cluster]\n{cluster}\n{more}"));
            self.serve(node)
        });
        for (node, _) in &mut nodes {
            node.line("cluster ready");
        }
        // A new cluster accepts settings once it has raised its feature level.
        eventually(|| self.run("limits unset bytes_per_second_max --config 1.toml").status.success());
        nodes
    }

    fn serve(&self, node: usize) -> (Running, SocketAddr) {
        let mut running = Running::start(&mut self.command(&format!("serve --config {node}.toml")));
        let address = running.address();
        (running, address)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.path().join(name)).expect("readable")
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.0.path().join(name), text).expect("writable");
    }

    fn command(&self, line: &str) -> Command {
        let mut command = quorate();
        command.args(line.split(' ')).current_dir(self.0.path());
        command
    }

    fn run(&self, line: &str) -> Ended {
        run(&mut self.command(line))
    }

    fn succeed(&self, line: &str) -> String {
        let ended = self.run(line);
        assert!(ended.status.success(), "{line}: {ended:?}");
        ended.stdout
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.succeed(&format!("{line} --json"))).expect("JSON")
    }

    fn try_with_password(&self, line: &str, password: &str) -> Ended {
        self.write("input", password);
        run(self.command(line).stdin(File::open(self.0.path().join("input")).expect("readable")))
    }

    fn with_password(&self, line: &str, password: &str) {
        let ended = self.try_with_password(line, password);
        assert!(ended.status.success(), "{line}: {ended:?}");
    }
}

/// The first CONNACK code other than "server unavailable" for a clean session.
fn login(address: SocketAddr, client: &str, user: &str, password: &str) -> u8 {
    connect(address, client, true, (user, password)).1[1]
}

/// Connects, and retries while the server is unavailable.
fn connect(address: SocketAddr, client: &str, clean: bool, login: (&str, &str)) -> (Client, [u8; 2]) {
    let mut result = None;
    eventually(|| result.insert(Client::connect(address, client, clean, Some(login))).1[1] != UNAVAILABLE);
    result.expect("at least one attempt")
}

#[track_caller]
fn eventually(mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < LONG, "the condition does not hold in time");
        thread::sleep(Duration::from_millis(20));
    }
}
