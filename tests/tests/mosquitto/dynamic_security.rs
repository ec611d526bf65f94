//! The users, groups and roles of dynamic security give the same decisions after an import.
//!
//! For another mosquitto, put it first in `PATH`, and set `QUORATE_DYNAMIC_SECURITY` to its plugin.

use super::installation::{MosquittoInstallation, assert_has};
use super::{accepted_topics, connect, received_topics, subscribe};
use broker_core::codec::QoS;
use broker_core::codec::Version::V5;
use broker_core::internal::base::rng::Rng;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::env;
use std::net::SocketAddr;
use tests::installed::are_installed;
use tests::{Workdir, qos1, run};

/// The PBKDF2 hash of `secret` with 101 iterations.
const SALT: &str = "a+ay5v6FsZHXpS8N";
const HASH: &str = "fjgTqmXxL7qPoZWCi/ANy3QmIQQ/5aDPKn858gnHbHRpEM28uEn4dM9GdtFEq/E6MKa4WtpPpZ7fS0SrVgcuUQ==";
const USERS: [Option<&str>; 4] = [None, Some("a"), Some("b"), Some("c")];
const TOPICS: [&str; 6] = ["a", "a/b", "a/c", "b/b", "a/b/c", "$x/b"];
const WILDCARDS: [&str; 5] = ["#", "a/#", "a/+", "+/b", "$x/#"];
const PLACEHOLDERS: [&str; 4] = ["%u/#", "a/%c", "%c/#", "+/%u"];

fn with_plugin(plugin: &str, file: &Value) -> MosquittoInstallation {
    let install = MosquittoInstallation::new(&format!(
        "LISTENER\nallow_anonymous true\nset_tcp_nodelay true\n\
         plugin {plugin}\nplugin_opt_config_file dynsec.json"
    ));
    install.write("dynsec.json", file.to_string());
    install
}

fn offline_installation(file: &Value) -> MosquittoInstallation {
    with_plugin("mosquitto_dynamic_security.so", file)
}

fn user(name: &str, roles: &Value) -> Value {
    json!({ "username": name, "password": HASH, "salt": SALT, "iterations": 101, "roles": roles })
}

fn acl(kind: &str, topic: &str, allows: bool) -> Value {
    json!({ "acltype": kind, "topic": topic, "allow": allows })
}

/// A file in which the user `a` has one role.
fn with_acls(acls: &[Value]) -> Value {
    json!({
        "defaultACLAccess": { "publishClientReceive": true, "unsubscribe": true },
        "clients": [user("a", &json!([{ "rolename": "r" }]))],
        "roles": [{ "rolename": "r", "acls": acls }],
    })
}

#[test]
fn generated_files_give_the_same_decisions() {
    if !are_installed(&["mosquitto"]) {
        return;
    }
    let debian = format!("/usr/lib/{}-linux-gnu/mosquitto_dynamic_security.so", env::consts::ARCH);
    let plugin = env::var("QUORATE_DYNAMIC_SECURITY").unwrap_or(debian);
    let is_2_1 = run(&mut Workdir::new().program("mosquitto", "-h")).stdout.contains("version 2.1");
    let files = 64;
    let mut outcomes = BTreeSet::new();
    for seed in 0..files {
        let denies_subscriptions = seed % 2 == 0;
        let file = generate(&mut Rng::from_seed(seed), denies_subscriptions, is_2_1);
        let install = with_plugin(&plugin, &file);
        let mosquitto = install.start_mosquitto();
        let expected = decisions(install.address);
        mosquitto.stop();
        // Quorate cannot express a `subscribeLiteral` denial with wildcards, so the import needs this flag.
        let flag = if denies_subscriptions { " --accept-wider-access" } else { "" };
        install.import_with(&format!("--mosquitto-version {}{flag}", if is_2_1 { "2.1" } else { "2.0" }));
        let _node = install.start_quorate("mqtt");
        for ((user, request), actual) in decisions(install.address) {
            let (context, before) =
                (format!("seed {seed}, {user:?}, {request}: {file}"), &expected[&(user, request)]);
            let is_read = request != "publish";
            let similar = expected.iter().filter(|(key, _)| key.0 == user && (key.1 != "publish") == is_read);
            let reachable: BTreeSet<_> = similar.flat_map(|(_, topics)| topics.clone()).collect();
            assert!(actual.is_subset(&reachable), "{actual:?} exceeds {reachable:?}; {context}");
            // No access may be lost, apart from two differences that the import reports: a denial also
            // applies to wider filters, and default access excludes topics that start with `$`.
            if !(denies_subscriptions && WILDCARDS.contains(&request)) {
                let defaults = &file["defaultACLAccess"];
                let has_default = defaults[if is_read { "subscribe" } else { "publishClientSend" }] == true;
                let lost = before.difference(&actual).find(|topic| !(has_default && topic.starts_with('$')));
                assert_eq!(lost, None, "{context}");
            }
            outcomes.extend(TOPICS.map(|topic| (is_read, topic, reachable.contains(topic))));
        }
    }
    assert!(
        outcomes.len() >= 4 * (TOPICS.len() - 1),
        "the generated files must both grant and deny the topics: {outcomes:?}"
    );
}

#[test]
fn logins_and_placeholders_of_2_1_are_kept() {
    let mut file = with_acls(&[
        acl("publishClientSend", "%u/%c", true),
        acl("publishClientSend", "dev-%u", true),
        acl("subscribePattern", "in/%c/#", true),
        acl("publishClientReceive", "in/blocked/#", false),
    ]);
    let (roles, hash) = (json!([{ "rolename": "r" }]), format!("$7$101${SALT}${HASH}"));
    file["clients"] = json!([
        { "userName": "a", "encoded_password": hash, "roles": roles, "textName": "A\": \\" },
        { "username": "bound", "encoded_password": hash, "roles": roles, "clientid": "one" },
        { "username": "off", "encoded_password": hash, "Disabled": true },
        { "username": "a*", "encoded_password": hash, "roles": roles },
        { "username": "certificate" },
    ]);
    let install = offline_installation(&file);
    let report = install.assert_widens("users with a `clientid` (1, first \"bound\")");
    assert_has(&report, &["users              2", "\"dev-%u\": the ACL is left out", "\"a*\" is left out"]);
    let _node = install.start_quorate("mqtt");
    for name in ["off", "a*", "certificate", "unknown"] {
        assert!(connect(install.address, V5, "", Some(name), false).connack()[1] >= 0x80, "{name}");
    }
    for (name, id, may_publish, may_subscribe) in [
        ("a", "c", true, true),
        ("a", "blocked", true, false),
        ("bound", "one", true, true),
        ("bound", "two", false, false),
    ] {
        let mut client = connect(install.address, V5, id, Some(name), false);
        assert_eq!(client.offer(qos1(&format!("{name}/{id}"), "x")), may_publish, "{id}");
        assert_eq!(subscribe(&mut client, &format!("in/{id}/+"), QoS::AtMostOnce), may_subscribe, "{id}");
        assert!(
            !client.offer(qos1(&format!("dev-{name}"), "x"))
                && !subscribe(&mut client, "in/#", QoS::AtMostOnce),
            "{id}"
        );
    }
}

#[test]
fn subscriptions_are_refused_unless_that_would_withhold_readable_topics() {
    let [grant, denial] =
        [("a/b", true), ("a/#", false)].map(|(topic, allows)| acl("publishClientReceive", topic, allows));
    let all = acl("subscribePattern", "#", true);
    for (acls, is_wide) in [(&[all.clone(), denial.clone()][..], false), (&[all, grant, denial], true)] {
        let (_, config) = offline_installation(&with_acls(acls)).import_with("");
        assert_eq!(config.contains("wide_subscriptions = true"), is_wide, "{config}");
    }
}

#[test]
fn restrictions_without_a_counterpart_need_the_flag() {
    let mut file = with_acls(&[]);
    file["roles"][0]["allowwildcardsubs"] = json!(false);
    offline_installation(&file).assert_widens("forbids wildcard subscriptions");
    offline_installation(&with_acls(&[acl("subscribePattern", "$share/#", false)]))
        .assert_widens("\"$share/#\"");
    offline_installation(&with_acls(&[acl("publishClientSend", "dev-%c", false)]))
        .assert_widens("literal text");
    offline_installation(&with_acls(&[acl("subscribePattern", "$share/g/a", true)]))
        .assert_widens("in any group");
    offline_installation(&with_acls(&[acl("subscribeLiteral", "#", false)]))
        .assert_widens("no rule covers it");
}

#[test]
fn a_small_file_with_huge_rules_is_refused() {
    let mut file = with_acls(&[acl("publishClientSend", &"x".repeat(60_000), true)]);
    file["clients"] = (0..1_000).map(|n| user(&format!("u{n}"), &json!([{ "rolename": "r" }]))).collect();
    assert_has(&offline_installation(&file).refusal(), &["would exceed 16 MiB"]);
}

#[test]
fn ambiguous_and_invalid_files_fail() {
    let send = |topic, allows| acl("publishClientSend", topic, allows);
    for (file, expected) in [
        (with_acls(&[send("%u/#", true)]), "pass --mosquitto-version"),
        (with_acls(&[send("a", true), send("a", false)]), "the ACL occurs twice"),
        (with_acls(&[send("a/#/b", false)]), "the topic filter is invalid"),
        (with_acls(&[acl("publish", "a", false)]), "the ACL type is unknown"),
        (json!({ "clients": [{ "username": "a" }, { "username": "a" }] }), "the user \"a\" occurs twice"),
        (json!({ "clients": [{ "username": "a", "disabled": "yes" }] }), "at line 1 column"),
    ] {
        assert_has(&offline_installation(&file).refusal(), &[":5: plugin_opt_config_file: ", expected]);
    }
    let (_, config) = offline_installation(&json!({})).import_with("");
    assert!(config.contains("access = \"deny\"") && !config.contains("\"allow\""), "{config}");
}

/// The topics that each user can publish, and receives with each filter.
fn decisions(address: SocketAddr) -> BTreeMap<(Option<&'static str>, &'static str), BTreeSet<String>> {
    let mut root = connect(address, V5, "root", Some("root"), false);
    let mut decisions = BTreeMap::new();
    for user in USERS {
        let mut client = connect(address, V5, "b", user, false);
        assert_eq!(client.connack(), [0, 0], "{user:?}");
        decisions.insert((user, "publish"), accepted_topics(&mut client, &TOPICS));
        for filter in TOPICS.into_iter().chain(WILDCARDS) {
            if subscribe(&mut client, filter, QoS::AtMostOnce) {
                assert_eq!(accepted_topics::<Vec<_>>(&mut root, &TOPICS).len(), TOPICS.len());
                client.ping();
                client.unsubscribe(&[filter]);
            }
            decisions.insert((user, filter), received_topics(&mut client));
        }
        client.disconnect();
    }
    decisions
}

fn generate(rng: &mut Rng, denies_subscriptions: bool, has_placeholders: bool) -> Value {
    let names = ["p", "q", "r", "s"];
    let mut roles = vec![json!({
        "rolename": "root",
        "acls": [acl("publishClientSend", "#", true), acl("publishClientSend", "$x/#", true)],
    })];
    for name in names {
        let mut acls = BTreeMap::new();
        for _ in 0..rng.between(2, 10) {
            let kind = *rng.pick(&[
                "publishClientSend",
                "publishClientReceive",
                "subscribePattern",
                "subscribeLiteral",
            ]);
            let topic = match rng.below(4) {
                0 if has_placeholders && kind != "subscribeLiteral" => *rng.pick(&PLACEHOLDERS),
                1 => *rng.pick(&TOPICS),
                _ => *rng.pick(&WILDCARDS),
            };
            let mut entry =
                acl(kind, topic, rng.below(3) > 0 || (kind.starts_with("sub") && !denies_subscriptions));
            entry["priority"] = json!(rng.below(3));
            acls.insert((kind, topic), entry);
        }
        roles.push(json!({ "rolename": name, "acls": acls.into_values().collect::<Vec<_>>() }));
    }
    let mut some = |key: &str, names: &[&str]| -> Value {
        let reference = |name| match rng.below(5) {
            0 => Some(json!({ key: name })),
            priority @ (1 | 2) => Some(json!({ key: name, "priority": priority })),
            _ => None,
        };
        names.iter().rev().filter_map(reference).collect()
    };
    let users = ["a", "b", "c"];
    let mut clients = users.map(|name| user(name, &some("rolename", &names[..2]))).to_vec();
    clients.push(user("root", &json!([{ "rolename": "root" }])));
    let groups = ["h", "g"].map(|name| {
        let (roles, clients) = (some("rolename", &names), some("username", &users));
        json!({ "groupname": name, "roles": roles, "clients": clients })
    });
    let defaults = json!({
        "publishClientSend": rng.below(3) == 0,
        "publishClientReceive": rng.below(2) == 0,
        "subscribe": rng.below(3) == 0,
        "unsubscribe": true,
    });
    json!({
        "defaultACLAccess": defaults,
        "clients": clients,
        "groups": groups,
        "roles": roles,
        "anonymousGroup": "g",
    })
}
