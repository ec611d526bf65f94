//! Tests the effect of each command on the clients of one node.

use super::{ACCEPTED, BAD_LOGIN, Lab, NOT_AUTHORIZED, connect, eventually, login};
use crate::support::Client;
use serde_json::json;

#[test]
fn new_password_and_removal_end_connections_and_survive_a_restart() {
    let lab = Lab::new();
    lab.with_password("passwd --stdin passwords-1 alice", "one");
    lab.configure(1, "audit_file = 'audit.log'");
    let (node, address) = lab.serve(1);
    lab.with_password("users add bob --stdin --scram --config 1.toml", "bob's secret");
    let duplicate = lab.try_with_password("users add alice --stdin --config 1.toml", "x");
    assert!(duplicate.sentence(1).contains("already exists"));
    assert!(lab.try_with_password("users add a:b --stdin --config 1.toml", "x").sentence(2).contains("name"));
    let (alice, _) = connect(address, "a", false, ("alice", "one"));
    let (mut bob, _) = connect(address, "b", false, ("bob", "bob's secret"));

    lab.with_password("users passwd alice --stdin --config 1.toml", "new");
    alice.rest();
    bob.ping();
    assert_eq!(login(address, "c", "alice", "one"), BAD_LOGIN);
    assert_eq!(connect(address, "a", false, ("alice", "new")).1, [1, ACCEPTED], "the session remains");
    let expected = json!([
        { "name": "alice", "source": "cluster", "scram": false, "overrides_file": true, "is_removed": false },
        { "name": "bob", "source": "cluster", "scram": true, "overrides_file": false, "is_removed": false },
    ]);
    assert_eq!(lab.json("users list --config 1.toml")["items"], expected);

    assert!(lab.run("users remove bob --config 1.toml").sentence(2).contains("--yes"));
    assert_eq!(lab.json("users remove bob --yes --config 1.toml")["deleted_sessions"], 1);
    bob.rest();
    assert!(lab.run("users remove bob --yes --config 1.toml").sentence(1).contains("no user"));
    assert_eq!(login(address, "b", "alice", "new"), ACCEPTED, "the client identifier is free");

    node.terminate();
    let log = node.end().stderr + &lab.read("audit.log");
    assert!(log.contains("DELETE /api/v1/user") && !log.contains("bob's secret"), "{log}");
    let (_node, address) = lab.serve(1);
    assert_eq!(login(address, "c", "bob", "bob's secret"), BAD_LOGIN);
    assert_eq!(login(address, "c", "alice", "new"), ACCEPTED);
    lab.succeed("users unset alice --yes --config 1.toml");
    assert_eq!(login(address, "c", "alice", "one"), ACCEPTED);
}

#[test]
fn first_user_turns_password_checks_on_after_a_confirmation() {
    let lab = Lab::new();
    lab.write("1.toml", "listen = ['127.0.0.1:0']\ndata = 'data'\n");
    let (_node, address) = lab.serve(1);
    let (anonymous, _) = Client::connect(address, "c", true, None);
    assert!(lab.try_with_password("users add a --stdin --config 1.toml", "x").sentence(2).contains("--yes"));
    lab.with_password("users add a --stdin --yes --config 1.toml", "x");
    anonymous.rest();
    assert_eq!([login(address, "c", "a", "x"), login(address, "c", "b", "x")], [ACCEPTED, BAD_LOGIN]);
    lab.succeed("users remove a --yes --config 1.toml");
    assert_eq!(login(address, "c", "a", "x"), BAD_LOGIN);
    assert!(!Client::is_let_in(address, "c"));
}

#[test]
fn rules_apply_to_connected_clients_and_precede_those_of_the_file() {
    let lab = Lab::new();
    lab.with_password("passwd --stdin passwords-1 alice", "one");
    lab.configure(1, "[[acl]]\naccess = 'allow'\naction = 'all'\nfilter = '%u/#'\n");
    let (_node, address) = lab.serve(1);
    let (mut alice, _) = connect(address, "a", true, ("alice", "one"));
    let test = |topic| lab.succeed(&format!("acl test alice {topic} --config 1.toml"));
    assert_eq!(alice.try_subscribe("lab/door"), 0x80);
    assert!(test("lab/door").contains("subscribe  denied, because no rule matches"));
    assert!(test("alice/#").starts_with("subscribe  allowed by the file's rule at position 1"));

    lab.succeed("acl add allow subscribe lab/# --user al* --config 1.toml");
    assert!(lab.succeed("acl add deny subscribe lab/door --user alice --config 1.toml").contains("shadowed"));
    lab.succeed("acl add deny all alice/secret --position 1 --config 1.toml");
    assert_eq!([alice.try_subscribe("lab/door"), alice.try_subscribe("alice/secret")], [1, 0x80]);
    assert!(test("lab/door").contains("allowed by rule 1: allow subscribe lab/# --user al*"));
    assert!(test("alice/secret").contains("publish    denied by rule 3"));

    lab.succeed("acl remove 1 --yes --config 1.toml");
    assert_eq!(alice.try_subscribe("lab/window"), 0x80);
    assert!(lab.run("acl remove 1 --yes --config 1.toml").sentence(1).contains("no replicated rule"));
    assert!(lab.run("acl add allow all a/#/b --config 1.toml").sentence(2).contains("`filter` is invalid"));
    assert!(lab.run("acl add allow all a --position 9 --config 1.toml").sentence(2).contains("1 to 3"));
    assert_eq!(lab.json("acl list --config 1.toml")["total"], 3);
    let wide = lab.succeed("acl add allow publish alice/# --position 1 --config 1.toml");
    assert!(wide.contains("overrides the rule at position 2 (deny \"alice/secret\")"), "{wide}");
}

#[test]
fn bans_end_connections_until_they_are_lifted_or_expire() {
    let lab = Lab::new();
    lab.with_password("passwd --stdin passwords-1 alice", "one");
    lab.configure(1, "");
    let (_node, address) = lab.serve(1);
    for (target, other_client) in
        [("a", ACCEPTED), ("--user alice", NOT_AUTHORIZED), ("--address 127.0.0.0/8", NOT_AUTHORIZED)]
    {
        let (client, connack) = connect(address, "a", true, ("alice", "one"));
        assert_eq!(connack, [0, ACCEPTED]);
        lab.succeed(&format!("bans add {target} --duration 1h --reason flood --yes --config 1.toml"));
        client.rest();
        assert_eq!(["a", "b"].map(|id| login(address, id, "alice", "one")), [NOT_AUTHORIZED, other_client]);
        assert_eq!(lab.json("bans list --config 1.toml")["items"][0]["reason"], "flood");
        lab.succeed(&format!("bans remove {target} --config 1.toml"));
    }
    lab.succeed("clients ban a --yes --config 1.toml");
    assert_eq!(login(address, "a", "alice", "one"), NOT_AUTHORIZED);
    lab.succeed("bans add a --duration 1s --yes --config 1.toml");
    eventually(|| login(address, "a", "alice", "one") == ACCEPTED);
    assert_eq!(lab.json("bans list --config 1.toml")["total"], 0);
    assert!(lab.run("bans add --address lab --yes --config 1.toml").sentence(2).contains("IP address"));
}

#[test]
fn connection_limit_changes_at_run_time() {
    let lab = Lab::new();
    lab.configure(1, "allow_anonymous = true");
    let (_node, address) = lab.serve(1);
    lab.succeed("limits set connections_per_address_max 1 --config 1.toml");
    let (mut first, _) = Client::connect(address, "a", true, None);
    assert!(!Client::is_let_in(address, "b"));
    first.ping();
    lab.succeed("limits unset connections_per_address_max --config 1.toml");
    assert!(Client::is_let_in(address, "b"));
    assert!(lab.run("limits set receive_max 1 --config 1.toml").sentence(2).contains("bytes_per_second_max"));
}

#[test]
fn lifting_a_rate_limit_resumes_a_throttled_client() {
    let lab = Lab::new();
    lab.configure(1, "allow_anonymous = true");
    let (mut node, address) = lab.serve(1);
    let (mut sensor, _) = Client::connect(address, "a", true, None);
    lab.succeed("limits set bytes_per_second_max 1 --config 1.toml");
    node.log_line("an admin request succeeded");
    // At this rate, the client would be paused for an hour.
    sensor.publish_only("t", &"x".repeat(3_600), false);
    node.log_line("bytes_per_second_max");
    lab.succeed("limits unset bytes_per_second_max --config 1.toml");
    assert!(sensor.is_acknowledged());
    sensor.ping();
}
