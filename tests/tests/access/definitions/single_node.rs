//! Tests the commands for bridges and alert destinations, and their reload from the file, on a single node.

use super::{BridgeRemoteBroker, MockWebhook, runner};
use std::os::unix::fs::MetadataExt as _;
use tests::{Workdir, free_address};

fn configure(dir: &Workdir, node: u8, more: &str) {
    let head = format!("listen = ['127.0.0.1:0']\ndata = 'data-{node}'\naudit_file = 'audit-{node}'");
    dir.write(&format!("{node}.toml"), format!("{head}\n{more}"));
}

#[test]
fn definitions_need_no_files_survive_a_restore_and_show_no_credentials() {
    let (dir, webhook, tls) = (Workdir::new(), MockWebhook::start(), free_address());
    dir.succeed("certs certs central,127.0.0.1 north");
    dir.set_password("north", "SECRET");
    dir.write("input", "SECRET");
    let central = BridgeRemoteBroker::start(
        &dir,
        &format!(
            "password_file = 'passwords'\nallow_anonymous = true\n[tls]\nlisten = ['{tls}']\n\
             certificate = 'certs/central.crt'\nkey = 'certs/central.key'\nclient_ca = 'certs/ca.crt'"
        ),
    );
    configure(&dir, 1, "");
    let (node, _) = dir.serve_node(1);
    let mut shown = String::new();
    let mut run = |line: &str| {
        let finished = dir.run(&format!("{line} --config 1.toml"));
        shown += &format!("{finished:?}");
        finished
    };

    let set =
        format!("bridges set central --address {tls} --user north --password-file input --ca certs/ca.crt");
    for (flags, expected) in [
        ("", "`bridge.out` and `bridge.in` are both empty"),
        (" --out a --key input", "belong together"),
        (" --out a --certificate certs/north.crt --key input", "input contains no private key"),
        (" --out a --key missing", "cannot read the `key` missing"),
    ] {
        let finished = run(&format!("{set}{flags}"));
        finished.assert_error(2, expected);
    }
    let finished = run(&format!("{set} --out lab/# --certificate certs/north.crt --key certs/north.key"));
    assert_eq!(finished.stdout, "set the bridge central\n", "{finished:?}");
    let finished =
        run(&format!("alerts destinations set chat --kind alertmanager --webhook {}", webhook.url));
    finished.assert_error(2, "/api/v2/alerts");
    assert!(run(&format!("alerts destinations set chat --webhook {}", webhook.url)).status.success());
    let email = "set mail --server 127.0.0.1:1 --from a@lab.example --user a --password-file input --to";
    run(&format!("alerts destinations {email} nobody")).assert_error(2, "not an e-mail address");
    assert!(run(&format!("alerts destinations {email} b@lab.example --ca certs/ca.crt")).status.success());
    dir.remove("certs");
    dir.remove("input");

    central.expect_forwarding(&dir, "1.toml", "first");
    assert_eq!(
        run("alerts destinations").stdout,
        "destination  kind     target                         source\n\
         chat         webhook  127.0.0.1                      cluster\n\
         mail         email    b@lab.example via 127.0.0.1:1  cluster\n"
    );
    assert!(run("bridges show central").stdout.contains("<stored key>"));
    assert!(run("backup backup").status.success() && run("config reload").status.success());
    assert!(run("alerts destinations remove mail").status.success());
    assert_eq!(run("alerts destinations test").stdout, "chat: delivered\n");
    webhook.await_alert("test", "");
    central.expect_forwarding(&dir, "1.toml", "second");
    let log = node.stop().stderr;
    assert_eq!(
        log.matches("the bridge is connected").count(),
        1,
        "unrelated changes must not reconnect the bridge: {log}"
    );
    assert!(dir.read("audit-1").contains(r#""bridge":"central""#));
    shown += &(log + &dir.read("audit-1"));
    assert!(!shown.contains("SECRET") && !shown.contains("PRIVATE KEY-----\\nM"), "{shown}");
    assert_eq!(dir.path("backup").metadata().expect("a file").mode() & 0o077, 0);

    configure(&dir, 2, "");
    for (node, before) in [(1, None), (2, Some("restore backup --config 2.toml"))] {
        let _node = dir.serve_node(node);
        if let Some(output) = before.map(|restore| dir.succeed(restore)) {
            assert!(output.contains("can run them: central") && output.contains(": chat, mail"), "{output}");
        }
        central.expect_forwarding(&dir, &format!("{node}.toml"), &format!("from-{node}"));
    }
}

#[test]
fn tables_reload_and_move_into_the_settings() {
    let (dir, webhook) = (Workdir::new(), MockWebhook::start());
    let central = BridgeRemoteBroker::start(&dir, "");
    let table = |address| format!("[[bridge]]\nname = 'central'\naddress = '{address}'\nout = ['lab/#']\n");
    let (offline, online) = (table(free_address()), table(central.address));
    let hook = format!("[alerts]\nwebhook = '{}'\n", webhook.url);
    let run = |line: &str| dir.run(&format!("{line} --config 1.toml"));
    let reload = |tables: &str| {
        configure(&dir, 1, tables);
        run("config reload").stdout
    };
    configure(&dir, 1, "");
    let _node = dir.serve_node(1);

    let output = reload(&format!("{offline}{hook}"));
    assert_eq!(output, "node 1: alerts.webhook took effect\nnode 1: bridge took effect\n");
    assert_eq!(run("alerts destinations test").stdout, "alerts.webhook: delivered\n");
    assert!(run("publish lab/a queued --qos 1").status.success());
    assert!(reload(&format!("{online}password_file = 'missing'\n{hook}")).contains("bridge was not applied"));
    assert_eq!(reload(&format!("{online}{hook}")), "node 1: bridge took effect\n");
    central.await_message("queued");
    for remove in ["bridges remove central", "alerts destinations remove alerts.webhook"] {
        run(remove).assert_error(1, "is in the file of node 1");
    }

    for set in ["bridges set central", "alerts destinations set alerts.webhook"] {
        assert!(run(set).stdout.contains("this overrides the file of node 1"));
    }
    assert!(reload(&offline).contains("the cluster's bridge central overrides the file"));
    assert_eq!(run("alerts destinations test").stdout, "alerts.webhook: delivered\n");
    central.expect_forwarding(&dir, "1.toml", "overridden");
    assert_eq!(runner(&dir, "1.toml"), 1);
    assert!(run("bridges remove central").stdout.contains("the table in the file of node 1 applies again"));

    assert!(run("publish lab/a stranded --qos 1").status.success());
    assert!(reload("").contains("queues messages until you run `quorate bridges remove central`"));
    run("bridges remove central").assert_error(2, " of the bridge central; pass --yes");
    assert!(run("bridges remove central --yes").stdout.contains("deleted its session $bridge/central"));
    assert_eq!(dir.json("bridges --config 1.toml")["total"], 0);
    run("bridges remove central").assert_error(1, "no bridge is named central");
}
