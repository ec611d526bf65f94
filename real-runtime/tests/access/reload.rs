//! Tests `quorate config reload`, and the sessions of users who leave the password file.

use super::{ACCEPTED, Lab, connect, eventually, login};
use crate::support::Client;

#[test]
fn reload_reports_the_effect_of_each_changed_option() {
    let lab = Lab::new();
    lab.configure(1, "allow_anonymous = true");
    let (_node, address) = lab.serve(1);
    assert!(lab.succeed("config reload --config 1.toml").ends_with("node 1: no option has changed\n"));
    lab.succeed("limits set bytes_per_second_max 0 --config 1.toml");
    let options = "allow_anonymous = true\n[limits]\nreceive_max = 7\n[log]\nlevel = 'debug'\n[protection]\n\
                   connections_per_address_max = 1\nbytes_per_second_max = 9\n";
    lab.configure(1, &format!("{options}[[acl]]\naccess = 'allow'\naction = 'all'\nfilter = 'a'\n"));
    let expected = "node 1: reloaded the passwords\nnode 1: acl took effect\n\
                    node 1: limits.receive_max needs a restart\nnode 1: log.level took effect\n\
                    node 1: protection.bytes_per_second_max is overridden; see `quorate limits list`\n\
                    node 1: protection.connections_per_address_max took effect\n";
    assert_eq!(lab.succeed("config reload --config 1.toml"), expected);
    let (mut client, _) = Client::connect(address, "a", true, None);
    assert!(!Client::is_let_in(address, "b"));

    lab.configure(1, options);
    let failed = lab.run("config reload --config 1.toml");
    assert_eq!(failed.status.code(), Some(1));
    let remaining =
        "node 1: acl was not applied\nnode 1: limits.receive_max needs a restart\nnode 1: error: ";
    assert!(failed.stdout.contains(remaining), "{failed:?}");
    assert_eq!([client.try_subscribe("a"), client.try_subscribe("b")], [1, 0x80]);
}

#[test]
fn user_who_left_the_password_file_loses_the_sessions_despite_client_certificates() {
    let lab = Lab::new();
    lab.with_password("passwd --stdin passwords-1 old", "one");
    lab.with_password("passwd --stdin passwords-1 new", "two");
    lab.succeed("certs certs broker,127.0.0.1");
    let tls = "certificate = 'certs/broker.crt'\nkey = 'certs/broker.key'\nclient_ca = 'certs/ca.crt'";
    lab.configure(1, &format!("[tls]\nlisten = ['127.0.0.1:0']\n{tls}\n"));
    let (mut node, address) = lab.serve(1);
    assert_eq!(connect(address, "logger", false, ("old", "one")).1, [0, ACCEPTED]);
    assert_ne!(login(address, "logger", "new", "two"), ACCEPTED);
    lab.succeed("passwd --delete passwords-1 old");
    node.hang_up();
    node.log_line("deleted the sessions of a removed user");
    assert_eq!(login(address, "logger", "new", "two"), ACCEPTED);
}

#[test]
fn user_who_was_removed_during_a_restart_releases_a_contested_client_identifier() {
    let lab = Lab::new();
    lab.with_password("passwd --stdin passwords-1 old", "one");
    lab.with_password("passwd --stdin passwords-1 new", "two");
    lab.configure(1, "");
    let (node, address) = lab.serve(1);
    assert_eq!(connect(address, "logger", false, ("old", "one")).1, [0, ACCEPTED]);
    node.kill();
    lab.succeed("passwd --delete passwords-1 old");
    let (_node, address) = lab.serve(1);
    eventually(|| login(address, "logger", "new", "two") == ACCEPTED);
}

#[test]
fn users_and_rules_can_move_from_the_files_to_the_replicated_settings() {
    let lab = Lab::new();
    lab.with_password("passwd --stdin passwords-1 alice", "one");
    lab.configure(1, "[[acl]]\naccess = 'allow'\naction = 'all'\nfilter = 'old'\n");
    let (_node, address) = lab.serve(1);
    lab.with_password("users passwd alice --stdin --config 1.toml", "two");
    lab.succeed("acl add allow all new --config 1.toml");
    assert!(!lab.succeed("config reload --config 1.toml").contains("warning"));

    lab.write("passwords-1", "");
    lab.configure(1, "");
    let report = lab.succeed("config reload --config 1.toml");
    assert!(
        report.contains("acl took effect") && report.contains("`quorate users list`): alice"),
        "{report}"
    );
    let (mut alice, _) = connect(address, "a", true, ("alice", "two"));
    assert_eq!(["old", "new"].map(|filter| alice.try_subscribe(filter)), [0x80, 1]);
}
