//! Unusual client identifiers and user names, and the state topic of a mosquitto bridge.

use super::{dir_with_users, login, retain, subscribe};
use broker_core::codec::ReasonCode;
use broker_core::codec::packet::{Connect, Will};
use tests::installed::are_installed;
use tests::{Client, connack, free_address, v5, will};

/// Options with a password file, and rules of the form `USER ACCESS FILTER`.
fn with_rules(rules: &[[&str; 3]]) -> String {
    let table = |[user, access, filter]: &[&str; 3]| {
        format!("[[acl]]\nuser = '{user}'\naccess = '{access}'\naction = 'all'\nfilter = '{filter}'")
    };
    format!("password_file = 'passwords'\n{}", rules.iter().map(table).collect::<Vec<_>>().join("\n"))
}

fn state_topic(client_id: &str) -> String {
    format!("$SYS/broker/connection/{client_id}/state")
}

fn with_will(connect: Connect, topic: &str) -> Connect {
    Connect { will: Some(Will { retain: true, ..will(topic, "0") }), ..connect }
}

#[test]
fn identifier_with_a_slash_connects_without_the_topics_of_others() {
    let dir = dir_with_users(&["alice"]);
    let (mut node, address) = dir.serve(&with_rules(&[
        ["*", "allow", "dev/%c/#"],
        ["*", "deny", "lab/%c"],
        ["*", "allow", "lab/#"],
    ]));
    let mut device = Client::connect(address, login("a/b", "alice"));
    assert_eq!(
        ["lab/x", "dev/a/b/x", "lab/a/b"].map(|topic| retain(&mut device, topic, "1")),
        [true, false, false]
    );
    node.expect_log("the [[acl]] rule for `dev/%c/#` is skipped for this client");
}

#[test]
fn refused_login_is_logged_with_its_cause() {
    let dir = dir_with_users(&["alice"]);
    let (mut node, address) = dir.serve(&with_rules(&[["*", "allow", "dev/%c/#"]]));
    for (connect, reason, cause) in [
        (login("+", "alice"), ReasonCode::NotAuthorized, "rule for `dev/%c/#` refuses this client"),
        (login("c", ""), ReasonCode::NotAuthorized, "it sent no user name"),
        (login("c", "bob"), ReasonCode::BadUserNameOrPassword, "there is no such user"),
        (with_will(login("c", "alice"), "other/will"), ReasonCode::NotAuthorized, "other/will"),
    ] {
        assert_eq!(connack(address, connect), [0, reason.code()]);
        node.expect_log(cause);
    }
}

#[test]
fn empty_user_name_is_anonymous_also_after_a_reload() {
    let dir = dir_with_users(&["alice"]);
    let options = |public: &str| {
        format!(
            "allow_anonymous = true\n{}\n[[acl]]\nanonymous = true\naccess = 'allow'\naction = 'all'\n\
             filter = '{public}'",
            with_rules(&[["*", "allow", "#"]])
        )
    };
    let (mut node, address) = dir.serve(&options("a"));
    let mut device = Client::connect(address, login("c", ""));
    assert_eq!(["a", "b"].map(|topic| retain(&mut device, topic, "1")), [true, false]);
    dir.write("q.toml", options("b"));
    node.reload("reloaded");
    assert_eq!(["a", "b"].map(|topic| retain(&mut device, topic, "1")), [false, true]);
}

#[test]
fn rule_for_all_topics_grants_only_the_own_bridge_state() {
    let dir = dir_with_users(&["all", "some", "denied", "admin"]);
    let (_node, address) = dir.serve(&with_rules(&[
        ["all", "allow", "#"],
        ["some", "allow", "site/#"],
        ["denied", "allow", "#"],
        ["denied", "deny", "$SYS/#"],
        ["admin", "allow", "$SYS/#"],
    ]));
    let mut admin = Client::connect(address, login("admin", "admin"));
    assert_eq!(subscribe(&mut admin, [state_topic("+")]), 1);
    for user in ["some", "denied", "all"] {
        let mut bridge = Client::connect(address, with_will(login(user, user), &state_topic(user)));
        assert_eq!(retain(&mut bridge, &state_topic(user), "1"), user == "all");
        assert!(retain(&mut bridge, "site/reading", "1"));
        assert_eq!(subscribe(&mut bridge, [state_topic(user)]), 0);
        for topic in [&state_topic("other"), "$SYS/broker/uptime"] {
            assert!(!retain(&mut bridge, topic, "1"));
            assert!(connack(address, with_will(login("c", user), topic))[1] >= 0x80);
        }
    }
    // If the will messages of the first two bridges had been published, they would arrive before these.
    assert_eq!([admin.next_message().payload, admin.next_message().payload], ["1", "0"]);
}

#[test]
fn mosquitto_bridges_in_and_reports_its_state() {
    if !are_installed(&["mosquitto"]) {
        return;
    }
    let dir = dir_with_users(&["site", "admin"]);
    let (_node, address) = dir.serve(&with_rules(&[["*", "allow", "#"], ["admin", "allow", "$SYS/#"]]));
    for version in ["mqttv311", "mqttv50"] {
        let mut admin = Client::connect(address, login("admin", "admin"));
        assert_eq!(subscribe(&mut admin, [&state_topic(version), version]), 2);
        let local = free_address();
        let text = format!(
            "listener {} 127.0.0.1\nallow_anonymous true\nconnection lab\naddress {address}\ntopic # out 1\n\
             remote_clientid {version}\nbridge_protocol_version {version}\n\
             remote_username site\nremote_password secret\n",
            local.port()
        );
        let mosquitto = dir.start_mosquitto(&text, local);
        assert_eq!(admin.next_message().payload, "1");
        assert!(retain(&mut Client::connect(local, v5("sensor")), version, "21.5"));
        assert_eq!(admin.next_message().payload, "21.5");
        mosquitto.kill();
        assert_eq!(admin.next_message().payload, "0");
    }
}
