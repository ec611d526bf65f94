//! A node takes its options and secrets from environment variables.

use tests::{Client, ConnectExt as _, Process, Workdir, free_address, run, v3};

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
    let dir = Workdir::with_config(CONFIG);
    dir.set_password("alice", "pw");
    dir.succeed("certs certs node,127.0.0.1");
    let options = [
        ("LISTEN", "127.0.0.1:0".to_owned()),
        ("SITE", "north".to_owned()),
        ("NODE", "7".to_owned()),
        ("PEERS", free_address().to_string()),
        // Kubernetes sets this variable for a service named `quorate`. The node must tolerate it.
        ("QUORATE_PORT", "tcp://127.0.0.1:1883".to_owned()),
    ];
    let secrets = [
        ("PASSWORDS", dir.read("passwords")),
        ("CERT", dir.read("certs/node.crt")),
        ("KEY", dir.read("certs/node.key")),
        ("CA", dir.read("certs/ca.crt")),
        ("TOKEN", "hunter2-of-the-admin".to_owned()),
        ("SECRET", "hunter2-of-the-cluster".to_owned()),
        ("SLACK", format!("http://{}/hunter2", free_address())),
    ];
    let admin = |line: &str| {
        let mut command = dir.command(line);
        command.env_clear().envs(options.clone());
        command
    };

    let unset = run(admin("check q.toml").envs(secrets.clone()).env_remove("SECRET"));
    unset.assert_error(1, "the environment variable SECRET is not set");
    let checked = run(admin("check q.toml").envs(secrets.clone()));
    assert!(checked.stdout.contains("node 7 of"), "{checked:?}");

    let mut node = Process::start(admin("serve --config q.toml").envs(secrets));
    let address = node.address();
    node.expect_line("cluster ready");
    let mut client = Client::connect(address, v3("sensor").login(("alice", "pw")));

    assert_eq!(["north/a", "south/a"].map(|filter| client.try_subscribe(filter)), [1, 0x80]);

    dir.write("q.toml", CONFIG.replace("${SITE}/#", "${NODE}/#"));
    let reloaded = run(&mut admin("config reload --config q.toml"));
    assert!(reloaded.status.success(), "a command on the admin socket needs no secrets: {reloaded:?}");
    assert_eq!(["north/b", "7/b"].map(|filter| client.try_subscribe(filter)), [0x80, 1]);

    drop(client);

    let output = format!("{unset:?}{checked:?}{reloaded:?}{:?}", node.stop());
    assert!(["hunter2", "PRIVATE KEY", "$argon2"].iter().all(|secret| !output.contains(secret)), "{output}");
}
