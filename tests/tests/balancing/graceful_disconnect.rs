//! A node withdraws its multicast DNS records when it is drained or stopped.

use mdns_sd::{ServiceDaemon, ServiceEvent};
use std::collections::BTreeSet;
use std::env;
use std::process::Command;
use std::time::Instant;
use tests::installed::skip_on_this_system;
use tests::{Cluster, TIMEOUT, binary_under_test};

/// Set in the copy of this test that runs in a network namespace.
const IS_INSIDE: &str = "QUORATE_IN_NAMESPACE";

#[test]
fn drained_or_stopped_node_says_goodbye() {
    if env::var_os(IS_INSIDE).is_some() {
        return drain_and_stop();
    }
    let in_namespace = || {
        let mut unshare = Command::new("unshare");
        unshare.args(["-rn", "sh", "-c", "ip link set lo up multicast on && exec \"$@\"", "sh"]);
        unshare
    };
    if !in_namespace().arg("true").output().is_ok_and(|output| output.status.success()) {
        return skip_on_this_system("this test needs `unshare`, `ip` and Linux network namespaces");
    }
    let mut copy = in_namespace();
    copy.arg(env::current_exe().expect("a path")).arg("drained_or_stopped_node_says_goodbye");
    let output = copy
        .env(IS_INSIDE, "1")
        .env("BROKER_UNDER_TEST", binary_under_test())
        .output()
        .expect("the test starts");
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && report.contains("1 passed"), "{report}");
}

fn drain_and_stop() {
    let builder = Cluster::builder(2).shards(1).cluster_options("replicas = 1\nannounce = true");
    let mut cluster = builder.config("balancing.announce = true").start();
    let daemon = ServiceDaemon::new().expect("a daemon");
    let [listeners, members] = ["_mqtt._tcp.local.", "_quorate._tcp.local."]
        .map(|service| daemon.browse(service).expect("the daemon runs"));
    // Unless the node withdraws it (an mDNS goodbye), a record outlives this deadline: its TTL is at least
    // two minutes.
    let deadline = Instant::now() + TIMEOUT;
    for events in [&listeners, &members] {
        let mut ports = BTreeSet::new();
        while ports.len() < 2 {
            if let ServiceEvent::ServiceResolved(service) =
                events.recv_deadline(deadline).expect("the service is announced")
            {
                ports.insert(service.get_port());
            }
        }
    }
    let next_removed = |events: &mdns_sd::Receiver<ServiceEvent>| loop {
        if let ServiceEvent::ServiceRemoved(_, name) =
            events.recv_deadline(deadline).expect("the record is withdrawn")
        {
            return name;
        }
    };

    cluster.members(1, "drain 2").assert_success();
    assert!(next_removed(&listeners).starts_with("quorate-2-"));

    cluster.stop_all();
    assert!(next_removed(&listeners).starts_with("quorate-1-"));
    assert_ne!(next_removed(&members), next_removed(&members));
}
