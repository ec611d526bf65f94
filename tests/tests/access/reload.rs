//! Tests `quorate config reload`, and the sessions of users who leave the password file.

use super::{ACCEPTED, NOT_AUTHORIZED, configure, login, resume, start_node};
use tests::{Client, ConnectExt as _, connack, eventually, is_admitted, v3};

#[test]
fn reload_reports_the_effect_of_each_changed_option() {
    let (dir, _node, address) = start_node(&[], "allow_anonymous = true");
    assert!(dir.succeed("config reload --config 1.toml").ends_with("node 1: no option has changed\n"));
    dir.succeed("limits set bytes_per_second_max 0 --config 1.toml");
    let options = "allow_anonymous = true\n[limits]\nreceive_max = 7\n[log]\nlevel = 'debug'\n[protection]\n\
                   connections_per_address_max = 1\nbytes_per_second_max = 9\n";
    configure(&dir, 1, &format!("{options}[[acl]]\naccess = 'allow'\naction = 'all'\nfilter = 'a'\n"));
    let expected = "node 1: reloaded the passwords\nnode 1: acl took effect\n\
                    node 1: limits.receive_max needs a restart\nnode 1: log.level took effect\n\
                    node 1: protection.bytes_per_second_max is overridden; see `quorate limits list`\n\
                    node 1: protection.connections_per_address_max took effect\n";
    assert_eq!(dir.succeed("config reload --config 1.toml"), expected);
    let mut client = Client::connect(address, v3("a"));
    assert!(!is_admitted(address, "b"));

    configure(&dir, 1, options);
    let failed = dir.run("config reload --config 1.toml");
    assert_eq!(failed.status.code(), Some(1));
    let remaining =
        "node 1: acl was not applied\nnode 1: limits.receive_max needs a restart\nnode 1: error: ";
    assert!(failed.stdout.contains(remaining), "{failed:?}");
    assert_eq!([client.try_subscribe("a"), client.try_subscribe("b")], [1, 0x80]);
}

#[test]
fn user_who_is_commented_out_keeps_the_backlog_and_raises_an_alert() {
    let (dir, mut node, address) = start_node(&[("old", "one"), ("new", "two")], "");
    resume(address, "logger", ("old", "one")).subscribe("lab/#");
    let mut sensor = Client::connect(address, v3("sensor").login(("new", "two")));
    sensor.publish("lab/freezer", "before");

    let passwords = dir.read("passwords-1");
    dir.write("passwords-1", passwords.replace("old:", "#old:"));
    dir.succeed("config reload --config 1.toml");
    node.expect_log("has lost access to messages in its queue");
    sensor.publish("lab/freezer", "meanwhile");
    assert_eq!(connack(address, v3("logger").durable().login(("new", "two")))[1], NOT_AUTHORIZED);

    dir.write("passwords-1", passwords);
    dir.succeed("config reload --config 1.toml");
    let mut logger = resume(address, "logger", ("old", "one"));
    assert_eq!([(); 2].map(|()| logger.next_payload("lab/freezer")), ["before", "meanwhile"]);
}

#[test]
fn clean_start_of_another_user_ends_only_that_session_of_a_removed_user() {
    let (dir, node, address) = start_node(&[("old", "one"), ("new", "two")], "");
    for client in ["logger", "display"] {
        assert_eq!(resume(address, client, ("old", "one")).connack(), [0, ACCEPTED]);
    }
    assert_eq!(login(address, "logger", "new", "two"), NOT_AUTHORIZED);
    node.kill();
    dir.succeed("passwd --delete passwords-1 old");
    let (_node, address) = dir.serve_node(1);
    eventually(|| login(address, "logger", "new", "two") == ACCEPTED);
    assert_eq!(dir.json("sessions list --user old --config 1.toml")["items"][0]["client"], "display");
}

#[test]
fn users_and_rules_can_move_from_the_files_to_the_replicated_settings() {
    let (dir, _node, address) =
        start_node(&[("alice", "one")], "[[acl]]\naccess = 'allow'\naction = 'all'\nfilter = 'old'\n");
    dir.succeed_with_input("users passwd alice --stdin --config 1.toml", "two");
    dir.succeed("acl add allow all new --config 1.toml");
    assert!(!dir.succeed("config reload --config 1.toml").contains("warning"));

    dir.write("passwords-1", "");
    configure(&dir, 1, "");
    let report = dir.succeed("config reload --config 1.toml");
    assert!(
        report.contains("acl took effect") && report.contains("`quorate users list`): alice"),
        "{report}"
    );
    let mut alice = Client::connect(address, v3("a").login(("alice", "two")));
    assert_eq!(["old", "new"].map(|filter| alice.try_subscribe(filter)), [0x80, 1]);
}
