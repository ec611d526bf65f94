//! A node takes its options and secrets from environment variables.

use crate::support::{Client, Running, free_address, quorate, run};
use std::fs;
use tempfile::tempdir;

const CONFIG: &str = "
environment.expand = true
listen = '${LISTEN}'
data = '${DATA:-data}'
password_file = '/dev/env/PASSWORDS'
acl = [{ access = 'allow', action = 'all', filter = '${SITE}/#' }]
tls.listen = ['127.0.0.1:0']
tls.certificate = '/dev/env/CERT'
tls.key = '/dev/env/KEY'
tls.client_ca = '/dev/env/CA'
admin.token_file = '/dev/env/TOKEN'
webhooks.slack = '${SLACK}'
log.level = 'trace'

[cluster]
name = 'lab'
node = '${NODE}'
shards = 1
listen = '${PEERS}'
members = [{ node = '${NODE}', address = '${PEERS}' }]
secret_file = '/dev/env/SECRET'
";

#[test]
fn node_runs_from_the_environment_and_prints_no_secret() {
    let folder = tempdir().expect("a temporary folder");
    let bare = |line: &str| {
        let mut command = quorate();
        command.args(line.split(' ')).current_dir(&folder).env_clear();
        command
    };
    fs::write(folder.path().join("q.toml"), CONFIG).expect("writable");
    fs::write(folder.path().join("password"), "pw").expect("writable");
    let password = fs::File::open(folder.path().join("password")).expect("readable");
    assert!(run(bare("passwd --stdin passwords alice").stdin(password)).status.success());
    assert!(run(&mut bare("certs certs node,127.0.0.1")).status.success());
    let read = |name: &str| fs::read_to_string(folder.path().join(name)).expect("readable");
    let options = [
        ("LISTEN", "127.0.0.1:0".to_owned()),
        ("SITE", "north".to_owned()),
        ("NODE", "7".to_owned()),
        ("PEERS", free_address().to_string()),
        // Kubernetes sets this variable for a service named `quorate`.
        ("QUORATE_PORT", "tcp://127.0.0.1:1883".to_owned()),
    ];
    let secrets = [
        ("PASSWORDS", read("passwords")),
        ("CERT", read("certs/node.crt")),
        ("KEY", read("certs/node.key")),
        ("CA", read("certs/ca.crt")),
        ("TOKEN", "hunter2-of-the-admin".to_owned()),
        ("SECRET", "hunter2-of-the-cluster".to_owned()),
        ("SLACK", format!("http://{}/hunter2", free_address())),
    ];
    let admin = |line: &str| {
        let mut command = bare(line);
        command.envs(options.clone());
        command
    };

    let unset = run(admin("check q.toml").envs(secrets.clone()).env_remove("SECRET"));
    assert!(unset.sentence(1).contains("the environment variable SECRET is not set"), "{unset:?}");
    let checked = run(admin("check q.toml").envs(secrets.clone()));
    assert!(checked.stdout.contains("node 7 of"), "{checked:?}");

    let mut node = Running::start(admin("serve --config q.toml").envs(secrets));
    let address = node.address();
    node.line("cluster ready");
    let (mut client, [_, code]) = Client::connect(address, "sensor", true, Some(("alice", "pw")));
    assert_eq!(code, 0);
    assert_eq!(["north/a", "south/a"].map(|filter| client.try_subscribe(filter)), [1, 0x80]);

    fs::write(folder.path().join("q.toml"), CONFIG.replace("${SITE}/#", "${NODE}/#")).expect("writable");
    let reloaded = run(&mut admin("config reload --config q.toml"));
    assert!(reloaded.status.success(), "a command on the admin socket needs no secrets: {reloaded:?}");
    assert_eq!(["north/b", "7/b"].map(|filter| client.try_subscribe(filter)), [0x80, 1]);

    drop(client);
    node.terminate();
    let output = format!("{unset:?}{checked:?}{reloaded:?}{:?}", node.end());
    assert!(["hunter2", "PRIVATE KEY", "$argon2"].iter().all(|secret| !output.contains(secret)), "{output}");
}
