//! Real MQTT clients: mosquitto's, MQTT.js, and Python's paho-mqtt.
//!
//! Where they are not installed their tests are [skipped](crate::installed).

use crate::binaries::build_folder;
use crate::installed::{are_installed, runs, skip};
use crate::{Process, TestBroker, succeed};
use std::collections::VecDeque;
use std::path::PathBuf;
use std::process::Command;

/// The protocol versions, as arguments of mosquitto's `-V`.
pub const VERSIONS: [&str; 2] = ["mqttv311", "mqttv5"];

/// Whether mosquitto's clients are installed.
pub fn have_mosquitto() -> bool {
    are_installed(&["mosquitto_pub", "mosquitto_sub", "stdbuf"])
}

/// A Python interpreter with paho-mqtt: the virtual environment of `ci/install`, or the system's.
pub fn python_with_paho() -> Option<PathBuf> {
    let installed = build_folder().parent().expect("a profile is in a folder").join("clients/bin/python");
    let candidates = [installed, PathBuf::from("python3")];
    let found = candidates.into_iter().find(|python| runs(python, &["-c", "import paho.mqtt.enums"]));
    if found.is_none() {
        skip("no Python with paho-mqtt 2 is installed");
    }
    found
}

/// A Node.js command that finds Debian's modules.
pub fn node_js() -> Command {
    let mut command = Command::new("node");
    command.env("NODE_PATH", "/usr/share/nodejs");
    command
}

/// Whether MQTT.js is installed.
pub fn have_mqtt_js() -> bool {
    let loaded = node_js().args(["-e", "require('mqtt')"]).output();
    loaded.is_ok_and(|output| output.status.success()) || skip("MQTT.js is not installed")
}

/// Publishes with `mosquitto_pub`.
pub fn publish(broker: &TestBroker, version: &str, arguments: &[&str]) {
    succeed(to_broker(&mut Command::new("mosquitto_pub"), broker, version).args(arguments));
}

/// A running `mosquitto_sub`, with its received messages.
pub struct Subscriber {
    process: Process,
    /// Messages that arrived before SUBACK, as they can in a resumed session.
    early: VecDeque<String>,
}

impl Subscriber {
    /// Starts `mosquitto_sub` and waits until its subscriptions are acknowledged.
    pub fn start(broker: &TestBroker, version: &str, arguments: &[&str]) -> Self {
        Subscriber::start_with_format(broker, version, "%t %q %r %p", arguments)
    }

    /// As [`Subscriber::start`]; messages are printed in mosquitto's `format`.
    pub fn start_with_format(broker: &TestBroker, version: &str, format: &str, arguments: &[&str]) -> Self {
        let mut command = Command::new("stdbuf");
        // Without line buffering, output to a pipe appears only when the buffer is full.
        command.args(["-oL", "mosquitto_sub"]);
        to_broker(&mut command, broker, version).args(["-d", "-F", &format!("MSG {format}")]).args(arguments);
        let mut process = Process::start(&mut command);
        process.expect("Subscribed", |line| line.starts_with("Subscribed").then_some(()));
        let early =
            process.lines().take_while(|line| !line.starts_with("Subscribed")).filter_map(message).collect();
        Subscriber { process, early }
    }

    /// The next message, as `TOPIC QOS RETAIN PAYLOAD` unless another format was asked for.
    pub fn next_message(&mut self) -> String {
        self.early.pop_front().unwrap_or_else(|| self.process.expect("a message", message))
    }

    /// Kills the client with SIGKILL, so that the broker sees its socket close without a DISCONNECT.
    pub fn kill(self) {
        self.process.kill();
    }
}

/// Creates or resumes a persistent session with the subscriptions in `arguments`, and disconnects.
pub fn leave_session(broker: &TestBroker, version: &str, arguments: &[&str]) {
    succeed(
        to_broker(&mut Command::new("mosquitto_sub"), broker, version).args(["-c", "-E"]).args(arguments),
    );
}

fn to_broker<'c>(command: &'c mut Command, broker: &TestBroker, version: &str) -> &'c mut Command {
    let address = broker.address();
    command.args(["-h", &address.ip().to_string(), "-p", &address.port().to_string(), "-V", version])
}

fn message(line: &str) -> Option<String> {
    line.strip_prefix("MSG ").map(str::to_owned)
}
