//! A user reads the history of exactly the topics that the user may subscribe to.

use std::fs;
use tests::{Cluster, FinishedProcess, Workdir, http, run};

const CONFIG: &str = "password_file = 'passwords'
admin.token_file = 'admin-token'
monitoring = { listen = ['{http}'], token_file = 'monitoring-token' }
acl = [
    { user = 'alice', access = 'deny', action = 'subscribe', filter = 'lab/alice/secret' },
    { access = 'allow', action = 'all', filter = 'lab/%u/#' },
    { access = 'allow', action = 'all', filter = 'lab/%c/own' },
    { access = 'allow', action = 'publish', filter = 'lab/inbox' },
]";
const TOPICS: [&str; 5] = ["lab/alice/a", "lab/alice/secret", "lab/bob/a", "lab/carol/own", "lab/inbox"];
/// `alice:wonder` in Base64.
const ALICE: &str = "Authorization: Basic YWxpY2U6d29uZGVy\r\n";

fn topics(csv: &str) -> Vec<&str> {
    csv.lines().skip(1).filter_map(|line| line.split(',').nth(1)).collect()
}

#[test]
fn the_rules_bans_and_passwords_of_mqtt_apply_at_every_node() {
    let dir = Workdir::with_users(&[("alice", "wonder"), ("bob", "builder")]);
    dir.write("admin-token", "admin-0123456789abcdef");
    dir.write("monitoring-token", "monitor-0123456789abcdef");
    // Node 4 has no copy, and forwards its queries.
    let nodes = Cluster::builder(4).dir(&dir).shards(2).config(CONFIG).start();
    nodes.succeed("archive --config 1.toml add #");
    for topic in TOPICS {
        nodes.succeed(&format!("publish --config 1.toml {topic} 21"));
    }
    let export = |node: u8, (user, password): (&str, &str), options: &str| -> FinishedProcess {
        let line = format!("export --url {} --user {user} {options}", nodes.http_address(node));
        run(nodes.command(&line).env("QUORATE_PASSWORD", password))
    };
    let alice = ("alice", "wonder");
    for node in [1, 4] {
        assert_eq!(topics(&nodes.succeed(&format!("export --config {node}.toml"))), TOPICS);
        assert_eq!(topics(&export(node, alice, "#").assert_success().stdout), ["lab/alice/a"]);
        assert_eq!(topics(&export(node, ("bob", "builder"), "").assert_success().stdout), ["lab/bob/a"]);
        export(node, ("alice", "builder"), "").assert_error(1, "password is wrong");

        let copy = format!("alice-{node}.db");
        export(node, alice, &format!("-o {copy}")).assert_success();
        assert_eq!(topics(&nodes.succeed(&format!("export {copy}"))), ["lab/alice/a"]);
        let bytes = fs::read(nodes.path(&copy)).unwrap();
        assert!(TOPICS[1..].iter().all(|topic| !String::from_utf8_lossy(&bytes).contains(topic)));

        let get = |path: &str, login: &str| {
            http::request(nodes.http_address(node), "GET", &format!("/api/v1/archive{path}"), login, "")
        };
        assert_eq!(get("/topics", ALICE).json()["topics"], serde_json::json!(["lab/alice/a"]));
        assert_eq!(get("/plot?topic=lab/alice/a&field=", ALICE).json()["points"][0]["max"], 21.0);
        assert_eq!(get("/plot?topic=lab/alice/secret&field=", ALICE).status(), 403);
        assert_eq!(get("/gaps", ALICE).json()["gaps"], serde_json::json!([]));
        assert_eq!(get("", ALICE).status(), 401, "a user gains no other route");
        for login in ["", "Authorization: Bearer monitor-0123456789abcdef\r\n"] {
            let paths = ["/topics", "/readings", "/database", "/gaps", "/plot?topic=lab/inbox"];
            assert_eq!(paths.map(|path| get(path, login).status()), [401; 5]);
        }
    }
    nodes.succeed("bans --config 4.toml add --user alice --yes");
    export(4, alice, "").assert_error(1, "banned");
}
