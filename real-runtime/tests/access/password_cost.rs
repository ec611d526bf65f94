//! Tests the CPU and memory cost of password checks.

use super::{BAD_LOGIN, Lab, login};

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
