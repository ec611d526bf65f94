//! Tests the CPU and memory cost of password checks.

use super::{ACCEPTED, BAD_LOGIN, login, start_cluster, start_node};
use quorate_admin::admin_api::client::HttpClient;
use tests::{TIMEOUT, Workdir, block_on, eventually, http};

/// Reads the metric `quorate_password_cache_NAME` through the admin socket of `node`.
fn cache_metric(dir: &Workdir, node: u8, name: &str) -> usize {
    let client = HttpClient::for_socket(&dir.path(&node.to_string()));
    let metrics = block_on(client.get("/metrics", TIMEOUT)).expect("the node responds").body;
    http::metric(&String::from_utf8_lossy(&metrics), &format!("quorate_password_cache_{name}"))
        .expect("the metric exists")
}

#[test]
fn one_password_check_serves_all_members_through_a_rolling_restart() {
    let dir = Workdir::new();
    let nodes = start_cluster(&dir, "");
    assert_eq!(login(nodes[0].1, "c", "alice", "one"), ACCEPTED);
    assert_eq!(cache_metric(&dir, 1, "misses_total"), 1);
    eventually(|| cache_metric(&dir, 2, "users") == 1);
    let mut restarted = Vec::new();
    for (node, (process, _)) in (1..).zip(nodes) {
        process.kill();
        let (mut process, address) = dir.serve_node(node);
        process.expect_line("cluster ready");
        eventually(|| cache_metric(&dir, node, "users") == 1);
        assert_eq!(login(address, "c", "alice", "one"), ACCEPTED);
        assert_eq!(cache_metric(&dir, node, "misses_total"), 0);
        restarted.push(process);
    }
}

#[test]
fn member_that_reloads_later_refuses_the_old_password_and_gets_the_new_tag() {
    let dir = Workdir::new();
    let [(mut first, one), (mut second, two), _third] = start_cluster(&dir, "");
    dir.succeed_with_input("users add bob --stdin --config 1.toml", "two");
    assert_eq!(login(one, "c", "alice", "one"), ACCEPTED);
    eventually(|| cache_metric(&dir, 2, "users") == 1);
    dir.succeed_with_input("passwd --stdin passwords-1 alice", "new");
    first.reload("reloaded the password file");
    assert_eq!(login(one, "c", "alice", "new"), ACCEPTED);
    // Members share cached password checks as HMAC tags. Once node 2 has cached bob's tag, it has also
    // received and ignored the earlier tag for alice's new password.
    assert_eq!(login(one, "d", "bob", "two"), ACCEPTED);
    eventually(|| cache_metric(&dir, 2, "users") == 2);

    dir.write("passwords-2", dir.read("passwords-1"));
    second.reload("reloaded the password file");
    assert_eq!(login(two, "c", "alice", "one"), BAD_LOGIN);
    eventually(|| cache_metric(&dir, 2, "users") == 2);
    let misses = cache_metric(&dir, 2, "misses_total");
    assert_eq!(login(two, "c", "alice", "new"), ACCEPTED);
    assert_eq!(cache_metric(&dir, 2, "misses_total"), misses);
}

#[test]
#[cfg(target_os = "linux")]
fn password_checks_return_their_memory() {
    let (dir, node, address) = start_node(&[("alice", "one")], "");
    let resident_kib = || -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", node.pid())).expect("the node runs");
        let value = status.split_whitespace().skip_while(|word| *word != "RssAnon:").nth(1);
        value.and_then(|value| value.parse().ok()).expect("a size")
    };
    let before = resident_kib();
    std::thread::scope(|scope| {
        for _ in 0..6 {
            scope.spawn(|| assert_eq!(login(address, "c", "alice", "wrong"), BAD_LOGIN));
        }
    });
    for user in 0..4 {
        dir.succeed_with_input(&format!("users add u{user} --stdin --config 1.toml"), "one");
    }
    let after = resident_kib();
    assert!(
        after < before + (18 << 10),
        "a 19 MiB hashing buffer was not freed: resident memory grew from {before} to {after} KiB"
    );
}

#[test]
fn only_correct_generated_passwords_skip_the_queue() {
    let dir = Workdir::new();
    let [(_first, address), _second, _third] = start_cluster(&dir, "");
    let chosen = "a".repeat(31);
    dir.write("lab.csv", format!("user,password\nprobe,\nperson,{chosen}\n"));
    dir.run("users import lab.csv --config 1.toml").assert_success();
    let list = dir.read("lab-passwords.csv");
    let imported = list.split(['\n', ',']).nth(4).expect("the first user's password");
    assert_eq!(login(address, "a", "probe", imported), ACCEPTED);
    assert_eq!(cache_metric(&dir, 1, "misses_total"), 0);
    assert_eq!(login(address, "a", "probe", &chosen), BAD_LOGIN);
    assert_eq!(login(address, "b", "person", &chosen), ACCEPTED);
    assert_eq!(cache_metric(&dir, 1, "misses_total"), 2);

    let printed = dir.run("users generate-password").assert_success();
    let generated = printed.stdout.trim();
    dir.run_with_input("users passwd person --stdin --config 1.toml", generated).assert_success();
    assert_eq!(login(address, "b", "person", generated), ACCEPTED);
    assert_eq!(cache_metric(&dir, 1, "misses_total"), 2);
    dir.run_with_input("passwd --stdin hashes a", generated).assert_success();
    assert!(dir.read("hashes").starts_with("a:$6$"));
}
