//! Tests that a backup carries users, rules, bans, revocations and limits to another node.

use super::{ACCEPTED, BAD_LOGIN, Lab, NOT_AUTHORIZED, UNAVAILABLE, connect, login};
use crate::support::Client;

#[test]
fn online_and_offline_backups_restore_the_access_settings() {
    let lab = Lab::new();
    lab.with_password("passwd --stdin passwords-1 alice", "one");
    lab.with_password("passwd --stdin passwords-1 gone", "x");
    lab.configure(1, "[[acl]]\naccess = 'allow'\naction = 'all'\nfilter = '%u/#'\n");
    lab.succeed("certs certs lamp");
    let (source, address) = lab.serve(1);
    lab.with_password("users add bob --stdin --config 1.toml", "two");
    for change in [
        "users remove gone --yes",
        "acl add allow subscribe lab/#",
        "bans add intruder --yes",
        "revocations add certs/lamp.crt --yes",
        "limits set publishes_per_second_max 500",
    ] {
        lab.succeed(&format!("{change} --config 1.toml"));
    }
    assert_eq!(connect(address, "logger", false, ("bob", "two")).1, [0, ACCEPTED]);
    let online = lab.json("backup --config 1.toml online");
    assert_eq!(
        ["users", "rules", "bans", "revocations", "limits"].map(|kind| &online[kind]),
        [2, 2, 1, 1, 1]
    );
    source.kill();
    lab.succeed("backup --config 1.toml --data data-1 offline");
    assert!(lab.succeed("backup --data data-1 partial").contains("Without --config"));
    lab.succeed("backup --verify online --extract files");
    assert_eq!(lab.read("files/passwords").lines().count(), 2);
    assert_eq!(lab.read("files/acl.toml").matches("[[acl]]").count(), 2);

    for (node, backup) in [(2, "online"), (3, "offline")] {
        lab.configure(node, "");
        let (_target, address) = lab.serve(node);
        lab.with_password(&format!("users add bob --stdin --config {node}.toml"), "other");
        lab.with_password(&format!("users add carol --stdin --config {node}.toml"), "three");
        let output = lab.succeed(&format!("restore --config {node}.toml {backup}"));
        assert!(output.contains("replaced or removed these users of the target: bob\n"), "{output}");
        assert!(output.contains("which the backup does not have: carol\n"), "{output}");

        let logins = [("alice", "one"), ("carol", "three"), ("bob", "other"), ("gone", "x")];
        let codes = logins.map(|(user, password)| login(address, "c", user, password));
        assert_eq!(codes, [ACCEPTED, ACCEPTED, BAD_LOGIN, BAD_LOGIN]);
        assert_eq!(login(address, "intruder", "alice", "one"), NOT_AUTHORIZED);
        let (mut bob, connack) = connect(address, "logger", false, ("bob", "two"));
        assert_eq!(connack, [1, ACCEPTED]);
        assert_eq!(["bob/a", "lab/a", "alice/a"].map(|filter| bob.try_subscribe(filter)), [1, 1, 0x80]);
        assert_eq!(lab.json(&format!("revocations list --config {node}.toml"))["total"], 1);
        assert_eq!(lab.json(&format!("limits list --config {node}.toml"))["items"][3]["value"], 500);
    }
}

#[test]
fn user_removed_at_the_target_stays_removed() {
    let lab = Lab::new();
    lab.with_password("passwd --stdin passwords-1 alice", "one");
    lab.write("passwords-2", &lab.read("passwords-1"));
    let [_source, (_target, address)] = [1, 2].map(|node| {
        lab.configure(node, "");
        lab.serve(node)
    });
    lab.succeed("backup --config 1.toml backup");
    lab.succeed("users remove alice --yes --config 2.toml");
    assert!(lab.succeed("restore --config 2.toml backup").contains("stay removed"));
    assert_eq!(login(address, "c", "alice", "one"), BAD_LOGIN);
}

#[test]
fn cluster_that_awaits_a_restore_refuses_devices_until_it_has_their_users_and_sessions() {
    let (lab, bob) = (Lab::new(), ("bob", "two"));
    lab.configure(9, "");
    let (_source, address) = lab.serve(9);
    lab.with_password("users add bob --stdin --config 9.toml", "two");
    connect(address, "logger", false, bob).0.subscribe("lab/#");
    lab.succeed("publish lab/a 21.5 --qos 1 --config 9.toml");
    lab.succeed("backup --config 9.toml backup");

    let [(_first, one), (_second, two), (third, three)] =
        lab.start_cluster_with("[admin]\nawait_restore = true");
    for (address, user) in [(one, bob), (two, ("alice", "one")), (three, bob)] {
        assert_eq!(Client::connect(address, "logger", false, Some(user)).1, [0, UNAVAILABLE]);
    }
    lab.succeed("restore --config 1.toml backup");
    assert_eq!([one, two, three].map(|address| login(address, "c", "bob", "two")), [ACCEPTED; 3]);

    third.kill();
    let (_third, three) = lab.serve(3);
    let (mut logger, connack) = connect(three, "logger", false, bob);
    assert_eq!((connack, logger.message("lab/a").as_str()), ([1, ACCEPTED], "21.5"));
}

#[test]
fn users_beyond_the_limit_of_one_change_are_restored_and_listed() {
    let lab = Lab::new();
    lab.with_password("passwd --stdin passwords-2 gone", "one");
    let line = lab.read("passwords-2");
    let hash = line.strip_prefix("gone:").expect("the only user");
    // 4.6 MB in total.
    let name = |number: usize| format!("{number:04}{}", "n".repeat(4_000));
    lab.write(
        "passwords-1",
        &(0..1_100).flat_map(|number| [name(number), format!(":{hash}")]).collect::<String>(),
    );
    let [_source, (_target, address)] = [1, 2].map(|node| {
        lab.configure(node, "");
        lab.serve(node)
    });
    lab.succeed("users remove gone --yes --config 2.toml");
    lab.succeed("backup --config 1.toml backup");
    lab.succeed("restore --config 2.toml backup");
    assert_eq!(login(address, "c", &name(1_099), "one"), ACCEPTED);
    let list = lab.json("users list --config 2.toml");
    let names =
        list["items"].as_array().expect("a list").iter().map(|user| user["name"].as_str().map(str::to_owned));
    assert!(names.eq((0..1_100).map(name).chain(["gone".to_owned()]).map(Some)));
    assert_eq!(list["total"], 1_101);
}
