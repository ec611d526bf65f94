//! Tests the CPU and memory cost of password checks.

use super::{ACCEPTED, BAD_LOGIN, Lab, eventually, login};
use crate::support::LONG;
use std::io::{Write as _, read_to_string};
use std::os::unix::net::UnixStream;

/// Reads the metric `quorate_password_cache_NAME` through the admin socket of `node`.
fn cache_metric(lab: &Lab, node: usize, name: &str) -> u64 {
    let path = lab.0.path().join(format!("data-{node}/admin.sock"));
    let mut socket = UnixStream::connect(path).expect("the node listens");
    socket.set_read_timeout(Some(LONG)).expect("a socket");
    socket.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").expect("the node reads");
    let (text, prefix) =
        (read_to_string(socket).expect("a response"), format!("quorate_password_cache_{name} "));
    text.lines().find_map(|line| line.strip_prefix(&prefix)?.parse().ok()).expect("the metric exists")
}

#[test]
fn one_password_check_serves_all_members_through_a_rolling_restart() {
    let lab = Lab::new();
    let nodes = lab.start_cluster();
    assert_eq!(login(nodes[0].1, "c", "alice", "one"), ACCEPTED);
    assert_eq!(cache_metric(&lab, 1, "misses_total"), 1);
    eventually(|| cache_metric(&lab, 2, "users") == 1);
    let mut restarted = Vec::new();
    for (node, (process, _)) in (1..).zip(nodes) {
        process.kill();
        let (mut process, address) = lab.serve(node);
        process.line("cluster ready");
        eventually(|| cache_metric(&lab, node, "users") == 1);
        assert_eq!(login(address, "c", "alice", "one"), ACCEPTED);
        assert_eq!(cache_metric(&lab, node, "misses_total"), 0);
        restarted.push(process);
    }
}

#[test]
fn member_that_reloads_later_refuses_the_old_password_and_gets_the_new_tag() {
    let lab = Lab::new();
    let [(mut first, one), (mut second, two), _third] = lab.start_cluster();
    lab.with_password("users add bob --stdin --config 1.toml", "two");
    assert_eq!(login(one, "c", "alice", "one"), ACCEPTED);
    eventually(|| cache_metric(&lab, 2, "users") == 1);
    lab.with_password("passwd --stdin passwords-1 alice", "new");
    first.hang_up();
    first.log_line("reloaded the password file");
    assert_eq!(login(one, "c", "alice", "new"), ACCEPTED);
    // Once bob's tag has arrived, node 2 has skipped the new tag of alice.
    assert_eq!(login(one, "d", "bob", "two"), ACCEPTED);
    eventually(|| cache_metric(&lab, 2, "users") == 2);

    lab.write("passwords-2", &lab.read("passwords-1"));
    second.hang_up();
    second.log_line("reloaded the password file");
    assert_eq!(login(two, "c", "alice", "one"), BAD_LOGIN);
    eventually(|| cache_metric(&lab, 2, "users") == 2);
    let misses = cache_metric(&lab, 2, "misses_total");
    assert_eq!(login(two, "c", "alice", "new"), ACCEPTED);
    assert_eq!(cache_metric(&lab, 2, "misses_total"), misses);
}

#[test]
#[cfg(target_os = "linux")]
fn password_checks_return_their_memory() {
    let lab = Lab::new();
    lab.configure(1, "");
    lab.with_password("passwd --stdin passwords-1 alice", "one");
    let (node, address) = lab.serve(1);
    let resident_kib = || -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", node.id())).expect("the node runs");
        let value = status.split_whitespace().skip_while(|word| *word != "RssAnon:").nth(1);
        value.and_then(|value| value.parse().ok()).expect("a size")
    };
    let before = resident_kib();
    std::thread::scope(|scope| {
        for _ in 0..6 {
            scope.spawn(|| assert_eq!(login(address, "c", "alice", "wrong"), BAD_LOGIN));
        }
    });
    let after = resident_kib();
    assert!(after < before + (18 << 10), "a buffer of 19 MiB remains: {before} KiB, then {after} KiB");
}
