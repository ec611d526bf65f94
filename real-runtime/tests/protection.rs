//! Tests resource limits and the audit log, on real sockets.

use crate::support::{Client, Running, quorate};
use std::path::Path;
use std::process::Command;
use tempfile::{TempDir, tempdir};

/// Creates a directory with a configuration that includes `section`.
fn protected(section: &str) -> TempDir {
    let folder = tempdir().expect("a temporary folder");
    let text = format!("listen = [\"127.0.0.1:0\"]\n{section}\n");
    std::fs::write(folder.path().join("q.toml"), text).expect("writable");
    folder
}

fn serve(folder: &Path) -> Command {
    let mut command = quorate();
    command.arg("serve").arg("--config").arg(folder.join("q.toml")).arg("--data").arg(folder.join("data"));
    command
}

#[test]
fn connections_per_address_are_limited() {
    let folder = protected("[protection]\nconnections_per_address_max = 2");
    let mut node = Running::start(&mut serve(folder.path()));
    let address = node.address();
    let first = Client::connect(address, "1", true, None).0;
    let _second = Client::connect(address, "2", true, None);
    assert!(!Client::is_let_in(address, "3"));
    node.log_line("connections_per_address_max");
    drop(first);
    // The connection slot is freed once the node notices the disconnect.
    while !Client::is_let_in(address, "3") {}
    node.terminate();
    node.end();
}

#[test]
fn memory_limit_rejects_publishes_and_new_clients() {
    let folder = protected(
        "[limits]\nretained_bytes_max = 4000000000\n[protection]\nmemory_max_mib = 100\n[storage]\nsnapshot_log_bytes = 4000000000",
    );
    let mut node = Running::start(&mut serve(folder.path()));
    let address = node.address();
    let mut bystander = Client::connect(address, "bystander", true, None).0;
    let mut greedy = Client::connect(address, "greedy", true, None).0;
    let payload = "x".repeat(1 << 19);
    let kept = (0..1_000).take_while(|number| {
        greedy.publish_only(&format!("large/{number}"), &payload, true);
        // MQTT 3.1.1 has no negative PUBACK, so the broker closes the connection instead.
        greedy.is_acknowledged()
    });
    let kept = kept.count();
    assert!((40..400).contains(&kept), "{kept} messages of half a MiB were kept");
    node.log_line("memory usage has reached the limit");
    assert!(!Client::is_let_in(address, "new"));
    bystander.ping();
    node.terminate();
    node.end();
}

#[test]
fn audit_log_records_connects_denials_and_disconnects() {
    let folder = protected("");
    let audit = folder.path().join("audit.log");
    let text = format!(
        "listen = [\"127.0.0.1:0\"]\naudit_file = \"{}\"\n[[acl]]\naccess = \"allow\"\naction = \"all\"\nfilter = \"open\"\n",
        audit.display()
    );
    std::fs::write(folder.path().join("q.toml"), text).expect("writable");
    let mut node = Running::start(&mut serve(folder.path()));
    let address = node.address();
    let mut lamp = Client::connect(address, "lamp \"7\"\n", true, Some(("alice", "secret"))).0;
    lamp.publish("closed", "payload", false);
    drop(lamp);
    let said = || std::fs::read_to_string(&audit).expect("it is there");
    while !said().contains("\"disconnected\"") {
        std::thread::yield_now();
    }
    node.terminate();
    node.end();
    let said = said();
    let events = ["started", "connected", "denied", "disconnected", "stopped"];
    assert_eq!(said.lines().count(), events.len(), "{said}");
    for (line, event) in said.lines().zip(events) {
        assert!(line.contains(&format!("\"event\":\"{event}\"")), "{line}");
    }
    assert!(said.contains("\"user\":\"alice\"") && said.contains("lamp \\\"7\\\"\\n"), "{said}");
    assert!(!said.contains("secret") && !said.contains("payload"), "{said}");
}
