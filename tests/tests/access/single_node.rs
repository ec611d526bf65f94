//! Tests the effect of each command on the clients of one node.

use super::{ACCEPTED, BAD_LOGIN, NOT_AUTHORIZED, login, resume, start_node};
use broker_core::codec::Packet;
use serde_json::json;
use tests::{Client, ConnectExt as _, PACKET_ID, Workdir, ack, eventually, is_admitted, qos1, v3};

#[test]
fn new_password_and_removal_end_connections_and_survive_a_restart() {
    let (dir, node, address) = start_node(&[("alice", "one")], "audit_file = 'audit.log'");
    dir.succeed_with_input("users add bob --stdin --scram --config 1.toml", "bob's secret");
    let duplicate = dir.run_with_input("users add alice --stdin --config 1.toml", "x");
    duplicate.assert_error(1, "already exists");
    dir.run_with_input("users add a:b --stdin --config 1.toml", "x").assert_error(2, "name");
    let alice = resume(address, "a", ("alice", "one"));
    let mut bob = resume(address, "b", ("bob", "bob's secret"));

    dir.succeed_with_input("users passwd alice --stdin --config 1.toml", "new");
    alice.await_close();
    bob.ping();
    assert_eq!(login(address, "c", "alice", "one"), BAD_LOGIN);
    assert_eq!(resume(address, "a", ("alice", "new")).connack(), [1, ACCEPTED], "the session remains");
    let expected = json!([
        { "name": "alice", "source": "cluster", "scram": false, "overrides_file": true, "is_removed": false },
        { "name": "bob", "source": "cluster", "scram": true, "overrides_file": false, "is_removed": false },
    ]);
    assert_eq!(dir.json("users list --config 1.toml")["items"], expected);

    dir.run("users remove bob --config 1.toml").assert_error(2, "--yes");
    assert_eq!(dir.json("users remove bob --yes --config 1.toml")["deleted_sessions"], 1);
    bob.await_close();
    let repeated = dir.run("users remove bob --yes --config 1.toml");
    assert!(!repeated.stderr.contains("deleting"), "{repeated:?}");
    repeated.assert_error(1, "no user");
    assert_eq!(
        login(address, "b", "alice", "new"),
        ACCEPTED,
        "removing a user must free that user's client identifier"
    );

    let log = node.stop().stderr + &dir.read("audit.log");
    assert!(log.contains("DELETE /api/v1/user") && !log.contains("bob's secret"), "{log}");
    let (_node, address) = dir.serve_node(1);
    assert_eq!(login(address, "c", "bob", "bob's secret"), BAD_LOGIN);
    assert_eq!(login(address, "c", "alice", "new"), ACCEPTED);
    dir.succeed("users unset alice --yes --config 1.toml");
    assert_eq!(login(address, "c", "alice", "one"), ACCEPTED);
}

#[test]
fn first_user_turns_password_checks_on_after_a_confirmation() {
    let dir = Workdir::new();
    dir.write("1.toml", "listen = ['127.0.0.1:0']\ndata = 'data'\n");
    let (_node, address) = dir.serve_node(1);
    let anonymous = Client::connect(address, v3("c"));
    dir.run_with_input("users add a --stdin --config 1.toml", "x").assert_error(2, "--yes");
    dir.succeed_with_input("users add a --stdin --yes --config 1.toml", "x");
    anonymous.await_close();
    assert_eq!([login(address, "c", "a", "x"), login(address, "c", "b", "x")], [ACCEPTED, BAD_LOGIN]);
    dir.succeed("users remove a --yes --config 1.toml");
    assert_eq!(login(address, "c", "a", "x"), BAD_LOGIN);
    assert!(!is_admitted(address, "c"));
}

#[test]
fn rules_apply_to_connected_clients_and_precede_those_of_the_file() {
    let (dir, _node, address) =
        start_node(&[("alice", "one")], "[[acl]]\naccess = 'allow'\naction = 'all'\nfilter = '%u/#'\n");
    let mut alice = Client::connect(address, v3("a").login(("alice", "one")));
    let test = |topic| dir.succeed(&format!("acl test alice {topic} --config 1.toml"));
    assert_eq!(alice.try_subscribe("lab/door"), 0x80);
    assert!(test("lab/door").contains("subscribe  denied, because no rule matches"));
    assert!(test("alice/#").starts_with("subscribe  allowed by the file's rule at position 1"));

    dir.succeed("acl add allow subscribe lab/# --user al* --config 1.toml");
    assert!(dir.succeed("acl add deny subscribe lab/door --user alice --config 1.toml").contains("shadowed"));
    dir.succeed("acl add deny all alice/secret --position 1 --config 1.toml");
    assert_eq!([alice.try_subscribe("lab/door"), alice.try_subscribe("alice/secret")], [1, 0x80]);
    assert!(test("lab/door").contains("allowed by rule 1: allow subscribe lab/# --user al*"));
    assert!(test("alice/secret").contains("publish    denied by rule 3"));

    dir.succeed("acl remove 1 --yes --config 1.toml");
    assert_eq!(alice.try_subscribe("lab/window"), 0x80);
    dir.run("acl remove 1 --yes --config 1.toml").assert_error(1, "no replicated rule");
    dir.run("acl add allow all a/#/b --config 1.toml").assert_error(2, "`filter` is invalid");
    dir.run("acl add allow all a --position 9 --config 1.toml").assert_error(2, "1 to 3");
    assert_eq!(dir.json("acl list --config 1.toml")["total"], 3);
    let wide = dir.succeed("acl add allow publish alice/# --position 1 --config 1.toml");
    assert!(wide.contains("overrides the rule at position 2 (deny \"alice/secret\")"), "{wide}");
}

#[test]
fn bans_end_connections_until_they_are_lifted_or_expire() {
    let (dir, _node, address) = start_node(&[("alice", "one")], "");
    for (target, other_client) in
        [("a", ACCEPTED), ("--user alice", NOT_AUTHORIZED), ("--address 127.0.0.0/8", NOT_AUTHORIZED)]
    {
        let client = Client::connect(address, v3("a").login(("alice", "one")));
        dir.succeed(&format!("bans add {target} --duration 1h --reason flood --yes --config 1.toml"));
        client.await_close();
        assert_eq!(["a", "b"].map(|id| login(address, id, "alice", "one")), [NOT_AUTHORIZED, other_client]);
        assert_eq!(dir.json("bans list --config 1.toml")["items"][0]["reason"], "flood");
        dir.succeed(&format!("bans remove {target} --config 1.toml"));
    }
    dir.succeed("clients ban a --yes --config 1.toml");
    assert_eq!(login(address, "a", "alice", "one"), NOT_AUTHORIZED);
    dir.succeed("bans add a --duration 1s --yes --config 1.toml");
    eventually(|| login(address, "a", "alice", "one") == ACCEPTED);
    assert_eq!(dir.json("bans list --config 1.toml")["total"], 0);
    dir.run("bans add --address lab --yes --config 1.toml").assert_error(2, "IP address");
}

#[test]
fn connection_limit_changes_at_run_time() {
    let (dir, _node, address) = start_node(&[], "allow_anonymous = true");
    dir.succeed("limits set connections_per_address_max 1 --config 1.toml");
    let mut first = Client::connect(address, v3("a"));
    assert!(!is_admitted(address, "b"));
    first.ping();
    dir.succeed("limits unset connections_per_address_max --config 1.toml");
    assert!(is_admitted(address, "b"));
    dir.run("limits set receive_max 1 --config 1.toml").assert_error(2, "bytes_per_second_max");
}

#[test]
fn lifting_a_rate_limit_resumes_a_throttled_client() {
    let (dir, mut node, address) = start_node(&[], "allow_anonymous = true");
    let mut sensor = Client::connect(address, v3("a"));
    dir.succeed("limits set bytes_per_second_max 1 --config 1.toml");
    node.expect_log("an admin request succeeded");
    // At the limit of 1 byte per second, this publish would pause the client for an hour.
    sensor.send(Packet::Publish(qos1("t", "x".repeat(3_600))));
    node.expect_log("bytes_per_second_max");
    dir.succeed("limits unset bytes_per_second_max --config 1.toml");
    assert_eq!(sensor.receive(), Packet::PubAck(ack(PACKET_ID)));
    sensor.ping();
}

#[test]
fn last_rule_locks_a_backlog_and_removal_of_its_user_counts_it() {
    let (dir, mut node, address) = start_node(&[("alice", "one")], "");
    dir.succeed("acl add allow all lab/# --yes --config 1.toml");
    for client in ["logger", "display"] {
        resume(address, client, ("alice", "one")).subscribe_and_leave("lab/#");
    }
    let mut sensor = Client::connect(address, v3("sensor").login(("alice", "one")));
    ["1", "2"].into_iter().for_each(|reading| sensor.publish("lab/freezer", reading));

    dir.run("acl remove 1 --config 1.toml").assert_error(2, "denies all access and locks 4 queued messages");
    let removed = dir.run("acl remove 1 --yes --config 1.toml");
    assert!(removed.stderr.contains("locks 4 queued messages"), "{removed:?}");
    assert!((removed.stdout + &removed.stderr).contains("the queued messages (4) are locked"));
    let mut logger = resume(address, "logger", ("alice", "one"));
    assert_eq!(logger.try_subscribe("lab/#"), 0x80);
    node.expect_log("no rule matches");
    let denied = dir.run("acl add deny all test/# --config 1.toml");
    assert!((denied.stdout + &denied.stderr).contains("the queued messages (4) are locked"));
    dir.succeed("acl add allow all lab/# --config 1.toml");
    for reading in ["1", "2"] {
        assert_eq!(logger.take_message().payload, reading);
    }
    logger.disconnect();

    let queued = || dir.json("sessions list --config 1.toml")["items"][1]["messages"].clone();
    eventually(|| queued() == 0);
    dir.run("users remove alice --config 1.toml").assert_error(2, "3 sessions with 2 queued messages");
    let removed = dir.succeed("users remove alice --yes --config 1.toml");
    assert!(removed.contains("with 2 queued messages"), "{removed}");
}

#[test]
fn deleting_the_sessions_of_a_user_counts_the_groups_that_end_with_them() {
    let (dir, _node, address) = start_node(&[("alice", "one"), ("bob", "one")], "");
    let join = |client: &str, user, groups: &[&str]| {
        let mut member = resume(address, client, (user, "one"));
        for group in groups {
            member.subscribe(&format!("$share/{group}/lab/#"));
        }
        member.disconnect();
    };
    for (command, mixed) in [("sessions delete --user alice", "mixed-1"), ("users remove alice", "mixed-2")] {
        // The list names only 20 members of a group, so it omits this one, which keeps the group alive.
        join(&format!("z-{mixed}"), "bob", &[mixed]);
        join("single", "alice", &["small"]);
        (0..21).for_each(|number| join(&format!("worker-{number}"), "alice", &["large", mixed]));
        eventually(|| dir.json("sessions delete --user alice --dry-run --config 1.toml")["total"] == 22);
        let mut sensor = Client::connect(address, v3("sensor").login(("bob", "one")));
        ["1", "2", "3"].into_iter().for_each(|reading| sensor.publish("lab/freezer", reading));

        let deleted = dir.run(&format!("{command} --yes --config 1.toml")).assert_success();
        assert!(deleted.stderr.contains("sessions with 6 queued messages"), "{deleted:?}");
        assert!(deleted.stdout.contains("22 sessions with 6 queued messages"), "{deleted:?}");
    }
}
