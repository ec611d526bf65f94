//! Tests that a backup carries users, rules, bans, revocations and limits to another node.

use super::{
    ACCEPTED, BAD_LOGIN, NOT_AUTHORIZED, UNAVAILABLE, configure, login, resume, start_cluster, start_node,
};
use tests::{ConnectExt as _, Workdir, connack, v3};

#[test]
fn online_and_offline_backups_restore_the_access_settings() {
    let rule = "[[acl]]\naccess = 'allow'\naction = 'all'\nfilter = '%u/#'\n";
    let (dir, source, address) = start_node(&[("alice", "one"), ("gone", "x")], rule);
    dir.succeed("certs certs lamp");
    dir.succeed_with_input("users add bob --stdin --config 1.toml", "two");
    for change in [
        "users remove gone --yes",
        "acl add allow subscribe lab/#",
        "bans add intruder --yes",
        "revocations add certs/lamp.crt --yes",
        "limits set publishes_per_second_max 500",
    ] {
        dir.succeed(&format!("{change} --config 1.toml"));
    }
    assert_eq!(resume(address, "logger", ("bob", "two")).connack(), [0, ACCEPTED]);
    let online = dir.json("backup --config 1.toml online");
    assert_eq!(
        ["users", "rules", "bans", "revocations", "limits"].map(|kind| &online[kind]),
        [2, 2, 1, 1, 1]
    );
    source.kill();
    dir.succeed("backup --config 1.toml --data data-1 offline");
    assert!(dir.succeed("backup --data data-1 partial").contains("Without --config"));
    dir.succeed("backup --verify online --extract files");
    assert_eq!(dir.read("files/passwords").lines().count(), 2);
    assert_eq!(dir.read("files/acl.toml").matches("[[acl]]").count(), 2);

    for (node, backup) in [(2, "online"), (3, "offline")] {
        configure(&dir, node, "");
        let (_target, address) = dir.serve_node(node);
        dir.succeed_with_input(&format!("users add bob --stdin --config {node}.toml"), "other");
        dir.succeed_with_input(&format!("users add carol --stdin --config {node}.toml"), "three");
        let output = dir.succeed(&format!("restore --config {node}.toml {backup}"));
        assert!(output.contains("replaced or removed these users of the target: bob\n"), "{output}");
        assert!(output.contains("which the backup does not have: carol\n"), "{output}");

        let logins = [("alice", "one"), ("carol", "three"), ("bob", "other"), ("gone", "x")];
        let codes = logins.map(|(user, password)| login(address, "c", user, password));
        assert_eq!(codes, [ACCEPTED, ACCEPTED, BAD_LOGIN, BAD_LOGIN]);
        assert_eq!(login(address, "intruder", "alice", "one"), NOT_AUTHORIZED);
        let mut bob = resume(address, "logger", ("bob", "two"));
        assert_eq!(bob.connack(), [1, ACCEPTED]);
        assert_eq!(["bob/a", "lab/a", "alice/a"].map(|filter| bob.try_subscribe(filter)), [1, 1, 0x80]);
        assert_eq!(dir.json(&format!("revocations list --config {node}.toml"))["total"], 1);
        assert_eq!(dir.json(&format!("limits list --config {node}.toml"))["items"][3]["value"], 500);
    }
}

#[test]
fn user_removed_at_the_target_stays_removed() {
    let dir = Workdir::new();
    dir.succeed_with_input("passwd --stdin passwords-1 alice", "one");
    dir.write("passwords-2", dir.read("passwords-1"));
    let [_source, (_target, address)] = [1, 2].map(|node| {
        configure(&dir, node, "");
        dir.serve_node(node)
    });
    dir.succeed("backup --config 1.toml backup");
    dir.succeed("users remove alice --yes --config 2.toml");
    assert!(dir.succeed("restore --config 2.toml backup").contains("stay removed"));
    assert_eq!(login(address, "c", "alice", "one"), BAD_LOGIN);
}

#[test]
fn cluster_that_awaits_a_restore_refuses_devices_until_it_has_their_users_and_sessions() {
    let (dir, bob) = (Workdir::new(), ("bob", "two"));
    configure(&dir, 9, "");
    let (_source, address) = dir.serve_node(9);
    dir.succeed_with_input("users add bob --stdin --config 9.toml", "two");
    resume(address, "logger", bob).subscribe("lab/#");
    dir.succeed("publish lab/a 21.5 --qos 1 --config 9.toml");
    dir.succeed("backup --config 9.toml backup");

    let [(_first, one), (_second, two), (third, three)] =
        start_cluster(&dir, "[admin]\nawait_restore = true");
    for (address, user) in [(one, bob), (two, ("alice", "one")), (three, bob)] {
        assert_eq!(connack(address, v3("logger").durable().login(user)), [0, UNAVAILABLE]);
    }
    dir.succeed("restore --config 1.toml backup");
    assert_eq!([one, two, three].map(|address| login(address, "c", "bob", "two")), [ACCEPTED; 3]);

    third.kill();
    let (_third, three) = dir.serve_node(3);
    let mut logger = resume(three, "logger", bob);
    assert_eq!((logger.connack(), logger.next_payload("lab/a").as_str()), ([1, ACCEPTED], "21.5"));
}

#[test]
fn users_beyond_the_limit_of_one_change_are_restored_and_listed() {
    let dir = Workdir::new();
    dir.succeed_with_input("passwd --stdin passwords-2 gone", "one");
    let line = dir.read("passwords-2");
    let hash = line.strip_prefix("gone:").expect("the only user");
    // Long user names make the password file 4.6 MB in total.
    let name = |number: usize| format!("{number:04}{}", "n".repeat(4_000));
    dir.write(
        "passwords-1",
        (0..1_100).flat_map(|number| [name(number), format!(":{hash}")]).collect::<String>(),
    );
    let [_source, (_target, address)] = [1, 2].map(|node| {
        configure(&dir, node, "");
        dir.serve_node(node)
    });
    dir.succeed("users remove gone --yes --config 2.toml");
    dir.succeed("backup --config 1.toml backup");
    dir.succeed("restore --config 2.toml backup");
    assert_eq!(login(address, "c", &name(1_099), "one"), ACCEPTED);
    let list = dir.json("users list --config 2.toml");
    let names =
        list["items"].as_array().expect("a list").iter().map(|user| user["name"].as_str().map(str::to_owned));
    assert!(names.eq((0..1_100).map(name).chain(["gone".to_owned()]).map(Some)));
    assert_eq!(list["total"], 1_101);
}
