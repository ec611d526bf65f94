//! The commands and the reload, on a single node.

use super::{Central, Lab, Webhook, runner};
use crate::support::free_address;
use std::fs;
use std::os::unix::fs::MetadataExt as _;

fn configure(lab: &Lab, node: usize, more: &str) {
    let head = format!("listen = ['127.0.0.1:0']\ndata = 'data-{node}'\naudit_file = 'audit-{node}'");
    lab.write(&format!("{node}.toml"), &format!("{head}\n{more}"));
}

#[test]
fn definitions_need_no_files_survive_a_restore_and_show_no_credentials() {
    let (lab, webhook, tls) = (Lab::new(), Webhook::start(), free_address());
    lab.succeed("certs certs central,127.0.0.1 north");
    lab.with_password("passwd --stdin passwords north", "SECRET");
    let central = Central::start(
        &lab,
        &format!(
            "password_file = 'passwords'\nallow_anonymous = true\n[tls]\nlisten = ['{tls}']\n\
             certificate = 'certs/central.crt'\nkey = 'certs/central.key'\nclient_ca = 'certs/ca.crt'"
        ),
    );
    configure(&lab, 1, "");
    let (node, _) = lab.serve(1);
    let mut shown = String::new();
    let mut run = |line: &str| {
        let ended = lab.run(&format!("{line} --config 1.toml"));
        shown += &format!("{ended:?}");
        ended
    };

    let set =
        format!("bridges set central --address {tls} --user north --password-file input --ca certs/ca.crt");
    for (flags, expected) in [
        ("", "`bridge.out` and `bridge.in` are both empty"),
        (" --out a --key input", "belong together"),
        (" --out a --certificate certs/north.crt --key input", "input contains no private key"),
        (" --out a --key missing", "cannot read the `key` missing"),
    ] {
        let ended = run(&format!("{set}{flags}"));
        assert!(ended.sentence(2).contains(expected), "{ended:?}");
    }
    let ended = run(&format!("{set} --out lab/# --certificate certs/north.crt --key certs/north.key"));
    assert_eq!(ended.stdout, "set the bridge central\n", "{ended:?}");
    let ended = run(&format!("alerts destinations set chat --kind alertmanager --webhook {}", webhook.url));
    assert!(ended.sentence(2).contains("/api/v2/alerts"), "{ended:?}");
    assert!(run(&format!("alerts destinations set chat --webhook {}", webhook.url)).status.success());
    let email = "set mail --server 127.0.0.1:1 --from a@lab.example --user a --password-file input --to";
    assert!(
        run(&format!("alerts destinations {email} nobody")).sentence(2).contains("not an e-mail address")
    );
    assert!(run(&format!("alerts destinations {email} b@lab.example --ca certs/ca.crt")).status.success());
    fs::remove_dir_all(lab.0.path().join("certs")).expect("removable");
    fs::remove_file(lab.0.path().join("input")).expect("removable");

    central.expect_forwarding(&lab, "1.toml", "first");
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
    central.expect_forwarding(&lab, "1.toml", "second");
    node.terminate();
    let log = node.end().stderr;
    assert_eq!(log.matches("the bridge is connected").count(), 1, "other changes do not reconnect: {log}");
    assert!(lab.read("audit-1").contains(r#""bridge":"central""#));
    shown += &(log + &lab.read("audit-1"));
    assert!(!shown.contains("SECRET") && !shown.contains("PRIVATE KEY-----\\nM"), "{shown}");
    assert_eq!(lab.0.path().join("backup").metadata().expect("a file").mode() & 0o077, 0);

    configure(&lab, 2, "");
    for (node, before) in [(1, None), (2, Some("restore backup --config 2.toml"))] {
        let _node = lab.serve(node);
        if let Some(output) = before.map(|restore| lab.succeed(restore)) {
            assert!(output.contains("can run them: central") && output.contains(": chat, mail"), "{output}");
        }
        central.expect_forwarding(&lab, &format!("{node}.toml"), &format!("from-{node}"));
    }
}

#[test]
fn tables_reload_and_move_into_the_settings() {
    let (lab, webhook) = (Lab::new(), Webhook::start());
    let central = Central::start(&lab, "");
    let table = |address| format!("[[bridge]]\nname = 'central'\naddress = '{address}'\nout = ['lab/#']\n");
    let (offline, online) = (table(free_address()), table(central.address));
    let hook = format!("[alerts]\nwebhook = '{}'\n", webhook.url);
    let run = |line: &str| lab.run(&format!("{line} --config 1.toml"));
    let reload = |tables: &str| {
        configure(&lab, 1, tables);
        run("config reload").stdout
    };
    configure(&lab, 1, "");
    let _node = lab.serve(1);

    let output = reload(&format!("{offline}{hook}"));
    assert_eq!(output, "node 1: alerts.webhook took effect\nnode 1: bridge took effect\n");
    assert_eq!(run("alerts destinations test").stdout, "alerts.webhook: delivered\n");
    assert!(run("publish lab/a queued --qos 1").status.success());
    assert!(reload(&format!("{online}password_file = 'missing'\n{hook}")).contains("bridge was not applied"));
    assert_eq!(reload(&format!("{online}{hook}")), "node 1: bridge took effect\n");
    central.await_message("queued");
    for remove in ["bridges remove central", "alerts destinations remove alerts.webhook"] {
        assert!(run(remove).sentence(1).contains("is in the file of node 1"));
    }

    for set in ["bridges set central", "alerts destinations set alerts.webhook"] {
        assert!(run(set).stdout.contains("this overrides the file of node 1"));
    }
    assert!(reload(&offline).contains("the cluster's bridge central overrides the file"));
    assert_eq!(run("alerts destinations test").stdout, "alerts.webhook: delivered\n");
    central.expect_forwarding(&lab, "1.toml", "overridden");
    assert_eq!(runner(&lab, "1.toml"), 1);
    assert!(run("bridges remove central").stdout.contains("the table in the file of node 1 applies again"));

    assert!(run("publish lab/a stranded --qos 1").status.success());
    assert!(reload("").contains("queues messages until you run `quorate bridges remove central`"));
    assert!(run("bridges remove central").sentence(2).contains("queued messages of the bridge central"));
    assert!(run("bridges remove central --yes").stdout.contains("deleted its session $bridge/central"));
    assert_eq!(lab.json("bridges --config 1.toml")["total"], 0);
    assert!(run("bridges remove central").sentence(1).contains("no bridge is named central"));
}
