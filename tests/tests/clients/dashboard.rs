//! The dashboard and the page of `chaos demo` in a real browser. The tests are the Node scripts in
//! `tests/dashboard`.

use std::process::Command;
use tests::installed::{are_installed, has_loopback_network, skip};
use tests::sources::root;
use tests::{chaos_binary, quorate_binary};

/// The directory of Debian's Node modules.
const MODULES: &str = "/usr/share/nodejs";

#[test]
fn every_action_takes_effect_on_real_nodes_and_shows_html_as_text() {
    if !are_installed(&["chromium", "node"]) || !has_loopback_network() {
        return;
    }
    if !node().args(["-e", "require('mqtt')"]).output().is_ok_and(|output| output.status.success()) {
        skip("MQTT.js is not installed");
        return;
    }
    assert_succeeds(node().arg("actions.mjs").arg(quorate_binary()));
}

#[test]
fn every_mock_cluster_state_is_displayed() {
    if are_installed(&["chromium", "node"]) {
        assert_succeeds(node().arg("scenes.test.mjs"));
    }
}

#[test]
fn the_history_of_a_mock_archive_is_plotted() {
    if are_installed(&["chromium", "node"]) {
        assert_succeeds(node().arg("history.test.mjs"));
    }
}

#[test]
fn the_demonstration_shows_losses_for_routes_and_none_for_ownership() {
    if are_installed(&["chromium", "node"]) {
        // `chaos` starts the `quorate` next to it.
        quorate_binary();
        assert_succeeds(node().arg("demo.mjs").arg(chaos_binary()));
    }
}

fn node() -> Command {
    let mut command = Command::new("node");
    command.current_dir(root().join("tests/dashboard")).env("NODE_PATH", MODULES);
    command
}

/// Runs a script until it exits. Each of its steps has a timeout.
fn assert_succeeds(command: &mut Command) {
    let output = command.output().expect("Node is installed");
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{stdout}\n{stderr}");
}
