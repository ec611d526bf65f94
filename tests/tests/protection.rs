//! Tests resource limits and the audit log, on real sockets.

use broker_core::codec::packet::Publish;
use tests::{
    Client, ConnectExt as _, Process, SERVE, Workdir, eventually, is_admitted, qos1, quorate_binary, v3,
};

#[test]
fn connections_per_address_are_limited() {
    let dir = Workdir::new();
    let (mut node, address) = dir.serve("[protection]\nconnections_per_address_max = 2");
    let first = Client::connect(address, v3("1"));
    let second = Client::connect(address, v3("2"));
    assert!(!is_admitted(address, "3"));
    node.expect_log("connections_per_address_max");
    drop(first);
    // The connection slot is freed once the node notices the disconnect.
    eventually(|| is_admitted(address, "3"));
    drop(second);
    node.stop();
}

#[test]
fn memory_limit_rejects_publishes_and_new_clients_until_memory_is_freed() {
    let dir = Workdir::new();
    let (mut node, address) = dir.serve(
        "[limits]\nretained_bytes_max = 4000000000\n[protection]\nmemory_max_mib = 100\n\
         [storage]\nsnapshot_log_bytes = 4000000000",
    );
    let mut bystander = Client::connect(address, v3("bystander"));
    let mut greedy = Client::connect(address, v3("greedy"));
    let payload = "x".repeat(1 << 19);
    let kept = (0..1_000).take_while(|number| {
        // MQTT 3.1.1 has no negative PUBACK, so the broker closes the connection instead.
        greedy.try_publish(Publish { retain: true, ..qos1(&format!("large/{number}"), &payload) }).is_ok()
    });
    let kept = kept.count();
    assert!((40..400).contains(&kept), "{kept} messages of half a MiB were kept");
    node.expect_log("memory usage has reached the limit");
    assert!(!is_admitted(address, "new"));
    // The newest message stays, so the heap cannot shrink from its top.
    for number in 0..kept - 1 {
        let deletion = Publish { retain: true, ..qos1(&format!("large/{number}"), "") };
        bystander.try_publish(deletion).expect("a deletion is accepted");
    }
    eventually(|| is_admitted(address, "new"));
    drop((bystander, greedy));
    node.stop();
}

#[test]
#[cfg(target_os = "linux")]
fn a_node_sheds_load_before_its_address_space_is_exhausted() {
    let dir = Workdir::with_config(
        "[limits]\nretained_bytes_max = 4000000000\n[protection]\nmemory_max_mib = 4000",
    );
    let mut shell = dir.program("sh", "-c");
    shell.arg(format!("ulimit -v 1000000 && exec \"$0\" {SERVE}")).arg(quorate_binary());
    let mut node = Process::start(&mut shell);
    let address = node.address();
    let mut bystander = Client::connect(address, v3("bystander"));
    let mut greedy = Client::connect(address, v3("greedy"));
    let payload = "x".repeat(1 << 20);
    let is_refused = (0..1_000).any(|number| {
        greedy.try_publish(Publish { retain: true, ..qos1(&format!("large/{number}"), &payload) }).is_err()
    });
    assert!(is_refused);
    node.expect_log("memory usage has reached the limit");
    bystander.ping();
}

#[test]
fn audit_log_records_connects_denials_and_disconnects() {
    let dir = Workdir::new();
    let (node, address) =
        dir.serve("audit_file = 'audit.log'\n[[acl]]\naccess = 'allow'\naction = 'all'\nfilter = 'open'");
    let mut lamp = Client::connect(address, v3("lamp \"7\"\n").login(("alice", "secret")));
    lamp.publish("closed", "payload");
    drop(lamp);
    eventually(|| dir.read("audit.log").contains("\"disconnected\""));
    node.stop();
    let audit = dir.read("audit.log");
    let events = ["started", "connected", "denied", "disconnected", "stopped"];
    assert_eq!(audit.lines().count(), events.len(), "{audit}");
    for (line, event) in audit.lines().zip(events) {
        assert!(line.contains(&format!("\"event\":\"{event}\"")), "{line}");
    }
    assert!(audit.contains("\"user\":\"alice\"") && audit.contains("lamp \\\"7\\\"\\n"), "{audit}");
    assert!(!audit.contains("secret") && !audit.contains("payload"), "{audit}");
}
