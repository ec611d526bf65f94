//! Unusual client identifiers and user names, and the state topic of a mosquitto bridge.

use super::{Device, Site, anonymous, is_installed, login};
use crate::support::{Running, free_address};
use broker_core::TopicName;
use broker_core::codec::ReasonCode;
use broker_core::codec::packet::{Connect, QoS, Will};
use std::process::Command;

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
    let topic = TopicName::parse(topic.into()).expect("valid");
    let will = Will {
        topic,
        payload: "0".into(),
        qos: QoS::AtLeastOnce,
        retain: true,
        properties: Default::default(),
    };
    Connect { will: Some(will), ..connect }
}

#[test]
fn identifier_with_a_slash_connects_without_the_topics_of_others() {
    let site = Site::with_users(&["alice"]);
    let (mut node, address) = site.serve(&with_rules(&[
        ["*", "allow", "dev/%c/#"],
        ["*", "deny", "lab/%c"],
        ["*", "allow", "lab/#"],
    ]));
    let mut device = Device::connect(address, login("a/b", "alice"));
    assert_eq!(
        ["lab/x", "dev/a/b/x", "lab/a/b"].map(|topic| device.retain(topic, "1")),
        [true, false, false]
    );
    node.log_line("the [[acl]] rule for `dev/%c/#` is skipped for this client");
}

#[test]
fn refused_login_is_logged_with_its_cause() {
    let site = Site::with_users(&["alice"]);
    let (mut node, address) = site.serve(&with_rules(&[["*", "allow", "dev/%c/#"]]));
    for (connect, reason, cause) in [
        (login("+", "alice"), ReasonCode::NotAuthorized, "rule for `dev/%c/#` refuses this client"),
        (login("c", ""), ReasonCode::NotAuthorized, "it sent no user name"),
        (login("c", "bob"), ReasonCode::BadUserNameOrPassword, "there is no such user"),
        (with_will(login("c", "alice"), "other/will"), ReasonCode::NotAuthorized, "other/will"),
    ] {
        assert_eq!(Device::try_connect(address, connect).err(), Some(reason));
        node.log_line(cause);
    }
}

#[test]
fn empty_user_name_is_anonymous_also_after_a_reload() {
    let site = Site::with_users(&["alice"]);
    let options = |public: &str| {
        format!(
            "allow_anonymous = true\n{}\n[[acl]]\nanonymous = true\naccess = 'allow'\naction = 'all'\n\
             filter = '{public}'",
            with_rules(&[["*", "allow", "#"]])
        )
    };
    let (mut node, address) = site.serve(&options("a"));
    let mut device = Device::connect(address, login("c", ""));
    assert_eq!(["a", "b"].map(|topic| device.retain(topic, "1")), [true, false]);
    site.write("q.toml", &options("b"));
    node.hang_up();
    node.log_line("reloaded");
    assert_eq!(["a", "b"].map(|topic| device.retain(topic, "1")), [false, true]);
}

#[test]
fn rule_for_all_topics_grants_only_the_own_bridge_state() {
    let site = Site::with_users(&["all", "some", "denied", "admin"]);
    let (_node, address) = site.serve(&with_rules(&[
        ["all", "allow", "#"],
        ["some", "allow", "site/#"],
        ["denied", "allow", "#"],
        ["denied", "deny", "$SYS/#"],
        ["admin", "allow", "$SYS/#"],
    ]));
    let mut admin = Device::connect(address, login("admin", "admin"));
    assert_eq!(admin.subscribe([state_topic("+")]), 1);
    for user in ["some", "denied", "all"] {
        let mut bridge = Device::connect(address, with_will(login(user, user), &state_topic(user)));
        assert_eq!(bridge.retain(&state_topic(user), "1"), user == "all");
        assert!(bridge.retain("site/reading", "1"));
        assert_eq!(bridge.subscribe([state_topic(user)]), 0);
        for topic in [&state_topic("other"), "$SYS/broker/uptime"] {
            assert!(!bridge.retain(topic, "1"));
            assert!(Device::try_connect(address, with_will(login("c", user), topic)).is_err());
        }
    }
    // The wills of the first two bridges would have come first.
    assert_eq!([admin.message(), admin.message()], ["1", "0"]);
}

#[test]
fn mosquitto_bridges_in_and_reports_its_state() {
    if !is_installed("mosquitto") {
        return;
    }
    let site = Site::with_users(&["site", "admin"]);
    let (_node, address) = site.serve(&with_rules(&[["*", "allow", "#"], ["admin", "allow", "$SYS/#"]]));
    for version in ["mqttv311", "mqttv50"] {
        let mut admin = Device::connect(address, login("admin", "admin"));
        assert_eq!(admin.subscribe([&state_topic(version), version]), 2);
        let local = free_address();
        let text = format!(
            "listener {} 127.0.0.1\nallow_anonymous true\nconnection lab\naddress {address}\ntopic # out 1\n\
             remote_clientid {version}\nbridge_protocol_version {version}\n\
             remote_username site\nremote_password secret\n",
            local.port()
        );
        site.write("mosquitto.conf", &text);
        let mosquitto = Running::start(&mut site.command(Command::new("mosquitto"), "-c mosquitto.conf"));
        assert_eq!(admin.message(), "1");
        assert!(Device::connect(local, anonymous("sensor")).retain(version, "21.5"));
        assert_eq!(admin.message(), "21.5");
        mosquitto.kill();
        assert_eq!(admin.message(), "0");
    }
}
