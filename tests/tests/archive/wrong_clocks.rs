//! A wrong clock at one node costs no reading, whatever the retention and the deletions are.

use quorate_process::{Cluster, FakeClock};
use std::net::SocketAddr;
use std::time::UNIX_EPOCH;
use tests::installed::report_skipped;
use tests::{Client, binary_under_test, eventually, run, succeed, v5};

const DAY_MS: i64 = 86_400_000;

/// Sets the offset, and waits for the host's next second, in which the node notices it.
fn shift(clock: &FakeClock, offset_ms: i64) {
    clock.set_offset_ms(offset_ms).unwrap();
    let second = || UNIX_EPOCH.elapsed().unwrap().as_secs();
    let shifted_at = second();
    eventually(|| second() > shifted_at);
}

#[test]
fn retention_and_deletions_spare_the_readings_of_a_node_with_a_wrong_clock() {
    if !FakeClock::is_available() {
        return report_skipped("libfaketime is not installed");
    }
    let mut nodes = Cluster::temporary(&binary_under_test()).unwrap();
    let addresses = nodes.add_nodes(3, "").unwrap();
    let clock = nodes[0].add_clock().unwrap();
    nodes.start_all().unwrap();
    nodes.wait_until_ready().unwrap();
    let admin = |node: usize, line: &str| {
        succeed(&mut nodes[node].subcommand(&format!("{line} --config quorate.toml")))
    };
    let mut published = 0;
    let mut publish_and_check = |address: SocketAddr| {
        Client::when_available(address, &v5("sensor")).publish("lab/a", "1");
        published += 1;
        let export = admin(2, "export");
        assert_eq!((export.stdout.lines().count() - 1, &*export.stderr), (published, ""));
    };
    admin(1, "archive add lab/#");

    // The deletion reaches ten days into the future, and the first retention is set by the same clock.
    Client::when_available(addresses[1], &v5("sensor")).publish("lab/a", "0");
    shift(&clock, 10 * DAY_MS);
    admin(0, "archive delete lab/# --yes");
    publish_and_check(addresses[1]);
    let mut with_right_clock = nodes.subcommand("archive add lab/# --keep 7d --config quorate.toml");
    run(with_right_clock.current_dir(nodes[0].dir())).assert_error(2, "--yes");
    admin(0, "archive add lab/# --keep 7d --yes");
    publish_and_check(addresses[1]);

    shift(&clock, -10 * DAY_MS);
    let policy = || {
        serde_json::from_str::<serde_json::Value>(&admin(1, "archive --json").stdout).unwrap()["policy"]
            .take()
    };
    let started_ms = policy()["started_ms"].as_i64().unwrap();
    eventually(|| policy()["retention_ms"].as_i64().unwrap() < started_ms - 9 * DAY_MS);
    publish_and_check(addresses[0]);
    shift(&clock, 0);
    publish_and_check(addresses[0]);
}
