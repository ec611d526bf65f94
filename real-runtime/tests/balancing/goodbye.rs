//! A node withdraws its multicast DNS records when it is drained or stopped.

use crate::support::{LONG, Running, quorate, run};
use mdns_sd::{ServiceDaemon, ServiceEvent};
use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::process::Command;
use std::time::Instant;
use std::{env, fs};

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
        let reason = "this test needs `unshare`, `ip` and Linux network namespaces";
        assert!(env::var_os("CI").is_none(), "{reason}");
        return writeln!(io::stderr(), "SKIPPED: {reason}").expect("standard error is open");
    }
    let mut copy = in_namespace();
    copy.arg(env::current_exe().expect("a path")).arg("drained_or_stopped_node_says_goodbye");
    let output = copy.env(IS_INSIDE, "1").output().expect("it runs");
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && report.contains("1 passed"), "{report}");
}

fn drain_and_stop() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let command = |line: &str| {
        let mut command = quorate();
        command.args(line.split(' ')).current_dir(&folder);
        command
    };
    let nodes = [1, 2].map(|node| {
        let text = format!(
            "listen = ['127.0.0.1:188{node}']\ndata = 'data-{node}'\nbalancing.announce = true\n\
             [cluster]\nname = 'lab'\nnode = {node}\nshards = 1\nreplicas = 1\nannounce = true\n\
             listen = '127.0.0.1:700{node}'\n\
             members = [{{ node = 1, address = '127.0.0.1:7001' }}, \
                        {{ node = 2, address = '127.0.0.1:7002' }}]"
        );
        fs::write(folder.path().join(format!("{node}.toml")), text).expect("writable");
        Running::start(&mut command(&format!("serve --config {node}.toml")))
    });
    let daemon = ServiceDaemon::new().expect("a daemon");
    let [listeners, members] = ["_mqtt._tcp.local.", "_quorate._tcp.local."]
        .map(|service| daemon.browse(service).expect("the daemon runs"));
    // Without a goodbye, a record would outlive this deadline: its TTL is at least two minutes.
    let deadline = Instant::now() + LONG;
    for events in [&listeners, &members] {
        let mut ports = BTreeSet::new();
        while ports.len() < nodes.len() {
            if let ServiceEvent::ServiceResolved(service) = events.recv_deadline(deadline).expect("announced")
            {
                ports.insert(service.get_port());
            }
        }
    }
    let next_removed = |events: &mdns_sd::Receiver<ServiceEvent>| loop {
        if let ServiceEvent::ServiceRemoved(_, name) = events.recv_deadline(deadline).expect("a goodbye") {
            return name;
        }
    };

    let drained = run(&mut command("members --config 1.toml drain 2"));
    assert!(drained.status.success(), "{drained:?}");
    assert!(next_removed(&listeners).starts_with("quorate-2-"));

    nodes.iter().for_each(Running::terminate);
    assert!(next_removed(&listeners).starts_with("quorate-1-"));
    assert_ne!(next_removed(&members), next_removed(&members));
    assert!(nodes.map(Running::end).iter().all(|ended| ended.status.success()));
}
