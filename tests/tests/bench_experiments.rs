//! Smoke tests for the `bench` binary. They check its output tables, but not performance.

#![cfg(target_os = "linux")]

use std::process::Command;
use tests::bench_binary;
use tests::installed::{are_installed, has_loopback_network};

/// Runs one round, and returns the rows of the table without its header.
fn rows(arguments: &[&str]) -> Vec<Vec<String>> {
    let mut command = Command::new(bench_binary());
    let output = command.args(["--rounds", "1"]).args(arguments).output().expect("the bench binary starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let cells = |row: &str| row.split_terminator('|').map(|cell| cell.trim().to_owned()).collect();
    let text = String::from_utf8(output.stdout).expect("the output is UTF-8");
    text.lines().filter_map(|line| line.strip_prefix('|')).skip(2).map(cells).collect()
}

/// `bench --cores` fails unless each of its 1,000 subscribers gets every message in order.
#[test]
fn a_busy_node_delivers_everything_with_one_thread_and_with_two() {
    let rows = rows(&["--cores"]);
    assert_eq!(rows.iter().map(|row| &row[0]).collect::<Vec<_>>(), ["one thread", "two threads"]);
    for row in rows {
        let deliveries = row[1].split(' ').next().and_then(|median| median.parse::<f64>().ok());
        assert!(deliveries.is_some_and(|deliveries| deliveries > 0.0), "{row:?}");
    }
}

/// `bench --sensors` fails unless the logger gets every reading.
#[test]
fn sensors_are_measured_with_a_latency_budget() {
    let rows = rows(&["--sensors", "--latency-budget-ms", "20", "--only", "budget", "--settle", "0"]);
    assert_eq!(rows.iter().map(|row| &row[0]).collect::<Vec<_>>(), ["Quorate, latency budget of 20 ms"]);
}

/// `bench --sd-card` fails if a backup does. The last one may still be running at the end.
#[test]
#[ignore = "ci/power-cuts runs it: it needs root"]
fn sensors_are_measured_on_sd_cards() {
    let rows = rows(&["--sensors", "--sd-card", "--seconds", "60", "--only", "default", "--settle", "0"]);
    let [_, times, _, read, backups, written, flushes] = &rows[rows.len() - 1][..] else {
        panic!("{rows:?}")
    };
    assert!(backups.starts_with("1, 1, "), "{rows:?}");
    // The first scrub begins after 30 s, and reads from the card.
    for (cell, min) in [(times, 3.0), (read, 0.1), (written, 1.0), (flushes, 10.0)] {
        assert!(cell.split(", ").all(|value| value.parse::<f64>().unwrap() >= min), "{rows:?}");
    }
}

/// `bench --archive` fails unless each query has the expected number of readings.
#[test]
fn queries_of_the_archive_are_measured() {
    let rows = rows(&["--archive", "100000", "--only", "queries", "--settle", "0"]);
    assert!(format!("{rows:?}").contains("100000"), "{rows:?}");
}

/// `bench --export` fails unless each export has the expected number of rows.
#[test]
fn exports_are_measured() {
    let rows = rows(&["--export", "10000"]);
    assert_eq!(
        rows.iter().map(|row| &row[3]).collect::<Vec<_>>(),
        ["10000", "100", "100", "100", "10000", "10000"]
    );
}

/// `bench --backlog` fails unless every reading arrives, in order for its topic, within the memory limit.
#[test]
fn a_backlog_is_delivered_after_a_restart() {
    let rows = rows(&[
        "--backlog",
        "3001",
        "--only",
        "one node",
        "--payload-bytes",
        "20",
        "--memory-max-mib",
        "128",
    ]);
    assert_eq!(rows.iter().map(|row| &row[0]).collect::<Vec<_>>(), ["3001, one node"]);
}

/// `bench --lab` fails on a missing message, a wrong device state, or a disconnect at a healthy node. Its
/// faults last for two minutes, so only the full campaign runs it.
#[test]
fn a_lab_with_all_features_survives_each_fault() {
    if !has_loopback_network() {
        return;
    }
    // The long `--deadline` allows for a busy host. Devices must still be served while each fault lasts.
    let rows = rows(&["--lab", "60", "--settle", "2", "--deadline", "60"]);
    let phases: Vec<_> = rows.iter().map(|row| (&*row[0], row[3] != "0")).collect();
    let [login, kill, (hung_disk, _), freeze, restart, power_cut, audit] = phases[..] else {
        panic!("{rows:?}")
    };
    assert_eq!([login, audit], [("first logins", false), ("retained state", false)]);
    assert_eq!(
        [kill, freeze, restart, power_cut],
        [("`kill -9`", true), ("frozen node", true), ("rolling restart", true), ("power cut", true)],
        "these faults must make devices reconnect"
    );
    assert_eq!(hung_disk, "hung disk");
}

/// `bench --year` fails on a missing message, a missing or false alert, or steady growth. It waits for alerts
/// for over two minutes, so only the full campaign runs it.
#[test]
fn a_cluster_survives_a_compressed_year() {
    if !has_loopback_network() || !are_installed(&["faketime"]) {
        return;
    }
    let rows = rows(&["--year", "short"]);
    let with_drops: Vec<_> = rows.iter().filter(|row| row[4] != "0").map(|row| &row[0]).collect();
    assert_eq!(with_drops, ["forgotten session"]);
    assert_eq!(rows.last().map(|row| &*row[1]), Some("365"));
}

/// `bench --handshakes` fails unless every TLS connect succeeds.
#[test]
fn tls_connects_are_measured_with_one_thread_and_with_two() {
    assert_eq!(rows(&["--handshakes"]).len(), 4);
}

#[test]
fn devices_with_generated_passwords_resume_after_a_power_cut() {
    if !has_loopback_network() {
        return;
    }
    assert_eq!(rows(&["--power-cut", "30"])[1][..3], ["power cut", "30", "30"]);
}

/// `bench --storm` fails unless every device resumes its session and receives a message.
#[test]
fn devices_resume_their_sessions_in_a_reconnect_storm() {
    let rows = rows(&["--storm", "50", "--only", "wildcard", "--settle", "0"]);
    assert_eq!(rows.iter().map(|row| &row[0]).collect::<Vec<_>>(), ["wildcard, `dev/N/#`"]);
}
