//! Differential tests: mosquitto and an imported node must make the same access decisions.

use super::installation::{HASH, MosquittoInstallation, assert_has};
use super::{accepted_topics, connect, received_topics, subscribe};
use broker_core::codec::QoS;
use broker_core::codec::Version::V5;
use broker_core::internal::base::rng::Rng;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use tests::installed::are_installed;
use tests::number_from_env;

/// The number of generated ACL files. `QUORATE_ACL_FILES` overrides it.
const FILES: u64 = 20;
const CONF: &str = "LISTENER\nallow_anonymous true\npassword_file passwd\nacl_file acl\nset_tcp_nodelay true";
const USERS: [Option<&str>; 4] = [None, Some("alice"), Some("bob b"), Some("carol")];
const TOPICS: [&str; 12] =
    ["a", "a/b", "a/b/c", "a/", "/a", "b/x y", "a/alice", "alice/b", "bob b/c1", "b/c1", "$x/a", "$SYS/a"];
const FILTERS: [&str; 8] =
    ["#", "a/#", "+/+", "a/b", "$x/#", "$SYS/broker/version", "$share/g/a/b", "$share/g/a/#"];
const RULES: [&str; 14] = [
    "#",
    "+",
    "a",
    "a/#",
    "a/+",
    "a/b",
    "+/b/#",
    "+/a",
    "b/x y",
    "$SYS/#",
    "$SYS/broker/+",
    "$x/#",
    "$share/#",
    "$share/g/a/#",
];
const PATTERNS: [&str; 6] = ["%u/#", "a/%u", "+/%c", "%u/%c", "a/#", "$share/%c/#"];

#[test]
fn generated_acl_files_give_the_same_decisions() {
    if !are_installed(&["mosquitto"]) {
        return;
    }
    let files = number_from_env("QUORATE_ACL_FILES", FILES);
    let mut covered = BTreeSet::new();
    for seed in 0..files {
        let (install, acl) = (MosquittoInstallation::new(CONF), generate(&mut Rng::from_seed(seed)));
        install.write("acl", &acl);
        install.write(
            "passwd",
            ["alice", "bob b", "carol", "root"].map(|user| format!("{user}:{HASH}\n")).concat(),
        );
        let mosquitto = install.start_mosquitto();
        let expected = decisions(install.address);
        mosquitto.stop();
        install.import();
        let _node = install.start_quorate("mqtt");
        for (expected, actual) in expected.into_iter().zip(decisions(install.address)) {
            covered.insert((actual.request, actual.topics.as_ref().is_some_and(|topics| !topics.is_empty())));
            // The documented difference: a shared subscription needs a rule for its whole filter. A
            // refusal is right only if mosquitto withholds some of the filter's topics.
            match (actual.request, &actual.topics, expected.topics.as_ref().map(Vec::len)) {
                ("$share/g/a/b", None, Some(0)) | ("$share/g/a/#", None, Some(..5)) => {}
                _ => assert_eq!(actual, expected, "seed {seed}:\n{acl}"),
            }
        }
    }
    assert_eq!(
        covered.len(),
        2 * (FILTERS.len() + 1),
        "the generated ACL files must both grant and deny each request: {covered:?}"
    );
}

#[test]
fn an_untidy_password_file_admits_the_same_users() {
    if !are_installed(&["mosquitto"]) {
        return;
    }
    let install = MosquittoInstallation::new("LISTENER\npassword_file passwd");
    let file = "  # users: all\r\n a : HASH \r\nb:OTHER\nb:HASH\nc:HASH\nc:OTHER\n\
                d:secret\ne\n  #f:HASH\ng:HASH:room 4";
    install.write("passwd", file.replace("OTHER", &HASH.replace("PdCs", "AAAA")).replace("HASH", HASH));
    let admitted = || {
        let users = ["a", " a ", "b", "c", "d", "e", "f", "g"].map(Some).into_iter().chain([None]);
        users
            .filter(|user| connect(install.address, V5, "", *user, false).connack()[1] == 0)
            .collect::<Vec<_>>()
    };
    let mosquitto = install.start_mosquitto();
    assert_eq!(admitted(), ["a", "b", "g"].map(Some));
    mosquitto.stop();
    let report = install.import();
    assert!(report.contains("passwd:7: the line is left out") && !report.contains("secret"), "{report}");
    let _node = install.start_quorate("mqtt");
    assert_eq!(admitted(), ["a", "b", "g"].map(Some));
}

#[test]
fn names_with_wildcards_get_their_own_rules_but_no_patterns() {
    if !are_installed(&["mosquitto"]) {
        return;
    }
    let install = MosquittoInstallation::new(CONF);
    install.write("passwd", ["a", "a#b", "a+b"].map(|user| format!("{user}:{HASH}\n")).concat());
    install.write("acl", "pattern write pub/#\npattern $x/#\nuser a#b\ntopic own\nuser a\ntopic d/%u/#");
    let granted = || {
        [("c", "a"), ("c", "a#b"), ("c", "a+b"), ("c+", "a"), ("#c", "a")].map(|(id, user)| {
            let mut client = connect(install.address, V5, id, Some(user), false);
            let topics: Vec<String> = accepted_topics(&mut client, &["pub/a", "$x/a", "own", "d/a/b"]);
            // Wait for the broker to close the connection. Until then, no other user may use this client
            // identifier.
            client.disconnect();
            topics.join(" ")
        })
    };
    let expected = ["pub/a $x/a", "own", "", "", ""];
    let mosquitto = install.start_mosquitto();
    assert_eq!(granted(), expected);
    mosquitto.stop();
    assert_has(&install.import(), &["acl:6: the line is left out"]);
    let _node = install.start_quorate("mqtt");
    assert_eq!(granted(), expected);
}

#[test]
fn rules_for_unverified_names_fail_unless_they_equal_the_anonymous_rules() {
    let install = MosquittoInstallation::new("acl_file acl");
    install.write("acl", "topic lab/#\nuser a\ntopic read lab/#");
    assert_has(
        &install.refusal(),
        &["mosquitto.conf:1: acl_file: ", "the user \"a\"", "add a `password_file`"],
    );
    install.write("acl", "topic lab/#\nuser a\ntopic lab/#");
    assert_has(&install.import(), &["get the anonymous rules too"]);
}

#[test]
fn remaining_differences_are_reported() {
    let install = MosquittoInstallation::new("acl_file acl");
    install.write("acl", "# rules\rpattern d/%c\r");
    assert_has(
        &install.assert_widens("acl has CR line endings"),
        &["its will topic", "identifier contains `/`"],
    );
}

#[derive(Debug, PartialEq)]
struct AclDecisionCase {
    user: Option<&'static str>,
    /// "publish", or the filter of a subscription.
    request: &'static str,
    /// The topics that were accepted or delivered. `None` if the subscription was refused.
    topics: Option<Vec<String>>,
}

fn decisions(address: SocketAddr) -> Vec<AclDecisionCase> {
    let mut root = connect(address, V5, "root", Some("root"), false);
    let mut decisions = Vec::new();
    for user in USERS {
        let mut client = connect(address, V5, "c1", user, false);
        assert_eq!(client.connack(), [0, 0], "{user:?}");
        decisions.push(AclDecisionCase {
            user,
            request: "publish",
            topics: Some(accepted_topics(&mut client, &TOPICS)),
        });
        for filter in FILTERS {
            let topics = subscribe(&mut client, filter, QoS::AtMostOnce).then(|| {
                accepted_topics::<Vec<_>>(&mut root, &TOPICS);
                client.ping();
                client.unsubscribe(&[filter]);
                received_topics(&mut client).into_iter().collect()
            });
            decisions.push(AclDecisionCase { user, request: filter, topics });
        }
        client.disconnect();
    }
    decisions
}

fn generate(rng: &mut Rng) -> String {
    let mut file = String::new();
    for _ in 0..rng.between(2, 24) {
        let (access, gap) =
            (*rng.pick(&["", "read", "write", "readwrite", "deny"]), *rng.pick(&[" ", "   "]));
        let line = match (rng.below(10), *rng.pick(&RULES)) {
            (0 | 1, _) => format!("user{gap}{}", rng.pick(&["alice", "bob b"])),
            (2 | 3, _) => format!("{gap}pattern {access}{gap}{}", rng.pick(&PATTERNS)),
            (_, topic) if access.is_empty() && topic.contains(' ') => "#topic #".to_owned(),
            (_, topic) => format!("topic{gap}{access} {topic}"),
        };
        file.extend([&line, *rng.pick(&["\n", "\r\n", " \t\n", "\n\n"])]);
    }
    file + "user root\ntopic #\ntopic $x/#"
}
