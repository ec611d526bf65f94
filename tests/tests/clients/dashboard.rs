//! The dashboard and the page of `chaos demo` in a real browser. The tests are the Node scripts in
//! `tests/dashboard`.

use std::process::Command;
use tests::external_clients::{have_mqtt_js, node_js};
use tests::installed::{are_installed, has_loopback_network};
use tests::sources::root;
use tests::{chaos_binary, quorate_binary};

#[test]
fn every_action_takes_effect_on_real_nodes_and_shows_html_as_text() {
    if are_installed(&["chromium", "node"]) && has_loopback_network() && have_mqtt_js() {
        assert_succeeds(node_js().arg("actions.mjs").arg(quorate_binary()));
    }
}

#[test]
fn every_mock_cluster_state_is_displayed() {
    if are_installed(&["chromium", "node"]) {
        assert_succeeds(node_js().arg("scenes.test.mjs"));
    }
}

#[test]
fn the_history_of_a_mock_archive_is_plotted() {
    if are_installed(&["chromium", "node"]) {
        assert_succeeds(node_js().arg("history.test.mjs"));
    }
}

#[test]
fn the_demonstration_shows_losses_for_routes_and_none_for_ownership() {
    if are_installed(&["chromium", "node"]) {
        // `chaos` starts the `quorate` next to it.
        quorate_binary();
        assert_succeeds(node_js().arg("demo.mjs").arg(chaos_binary()));
    }
}

/// Runs a script until it exits. Each of its steps has a timeout.
fn assert_succeeds(command: &mut Command) {
    let output = command.current_dir(root().join("tests/dashboard")).output().expect("Node is installed");
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{stdout}\n{stderr}");
}
