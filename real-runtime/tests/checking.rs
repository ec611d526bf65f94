//! Tests that `quorate check` agrees with `quorate serve` and modifies no files, and that the paths
//! in a configuration resolve from any working directory.

use crate::support::{Client, Ended, Running, has_loopback_network, quorate, run};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, ExtendedKeyUsagePurpose, IsCa, KeyPair};
use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::{TempDir, tempdir};

/// The base configuration: an ephemeral port, and small log segments that are quick to create.
const BASE: &str = "listen = ['127.0.0.1:0']\nstorage.segment_bytes = 65536\n";

fn folder_with(config: &str) -> TempDir {
    let folder = tempdir().expect("a temporary folder");
    write(folder.path(), "q.toml", config);
    folder
}

fn write(folder: &Path, name: &str, text: &str) {
    fs::write(folder.join(name), text).expect("writable");
}

fn command(folder: &Path, arguments: &[&str]) -> Command {
    let mut command = quorate();
    command.args(arguments).current_dir(folder);
    command
}

fn serve(folder: &Path) -> Command {
    command(folder, &["serve", "--config", "q.toml"])
}

/// Runs `quorate check` and asserts that it modified no files.
fn check(folder: &Path) -> Ended {
    let before = contents(folder);
    let ended = run(&mut command(folder, &["check", "q.toml"]));
    assert!(contents(folder) == before, "check has changed something");
    ended
}

fn contents(folder: &Path) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let mut found = BTreeMap::new();
    for path in fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("readable").path()) {
        if path.is_dir() {
            found.extend(contents(&path));
        }
        found.insert(path.clone(), fs::read(path).ok());
    }
    found
}

/// Asserts that `check` and `serve` fail with the same message, containing `expected`, and modify
/// no files.
fn both_refuse(folder: &Path, expected: &str) {
    let before = contents(folder);
    let (checked, served) = (check(folder), run(&mut serve(folder)));
    let status = served.status.code().expect("it ends by itself");
    assert_eq!(checked.sentence(status), served.sentence(status));
    assert!(checked.sentence(status).contains(expected), "{checked:?}");
    assert!(contents(folder) == before, "the failed start has changed something: {served:?}");
}

/// Starts a node, stores a retained message, and stops the node.
fn store_a_message(serve: &mut Command) {
    let mut node = Running::start(serve);
    Client::connect(node.address(), "writer", true, None).0.publish("a", "kept", true);
    node.terminate();
    assert!(node.end().status.success());
}

/// A `[cluster]` table for a single member, on a port that was free a moment ago.
fn cluster() -> String {
    // On 127.0.0.1, any connection of another test could take the port before the node does.
    let address = TcpListener::bind("127.77.0.1:0").and_then(|free| free.local_addr()).expect("a port");
    format!(
        "[cluster]\nname = 'lab'\nnode = 1\nlisten = '{address}'\nmembers = [{{ node = 1, address = '{address}' }}]\n"
    )
}

#[test]
fn check_and_serve_reject_the_same_configurations() {
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let taken = format!("websocket.listen = ['{}']", taken.local_addr().expect("bound"));
    for (options, expected) in [
        ("monitoring.token_file = 'missing'", "cannot read the token"),
        ("monitoring.token_file = 'short'", "shorter than 16 characters"),
        ("audit_file = 'missing/audit'", "cannot write the audit"),
        ("audit_file = 'short/audit'", "cannot write the audit"),
        ("audit_file = '.'", "cannot write the audit"),
        ("audit_file = 'quorate-data'", "cannot write the audit"),
        ("alerts.webhook = 'http://'", "`alerts.webhook`"),
        ("data = 'short'", "is not a directory"),
        ("data = 'short/data'", "cannot be created"),
        ("data = 'dangling'", "cannot be created"),
        (&taken, "the address is in use"),
    ] {
        let folder = folder_with(&format!("{BASE}{options}"));
        write(folder.path(), "short", "abc\n");
        std::os::unix::fs::symlink("missing/data", folder.path().join("dangling")).expect("writable");
        both_refuse(folder.path(), expected);
    }
}

#[test]
fn check_reads_the_data() {
    if !has_loopback_network() {
        return;
    }
    // The audit file is in the data directory, which does not exist until the node first starts.
    let folder = folder_with(&format!("{BASE}audit_file = 'quorate-data/audit'"));
    let folder = folder.path();
    assert!(check(folder).status.success());
    store_a_message(&mut serve(folder));
    assert!(check(folder).status.success());

    write(folder, "q.toml", &format!("{BASE}{}", cluster()));
    both_refuse(folder, "cannot be used by a cluster member");

    write(folder, "q.toml", BASE);
    let has_message = |(path, bytes): (PathBuf, Option<Vec<u8>>)| {
        let bytes = bytes?;
        Some((path, bytes.windows(4).position(|window| window == b"kept")?, bytes))
    };
    let (path, at, mut bytes) = contents(folder).into_iter().find_map(has_message).expect("it is in the log");
    bytes[at] ^= 1;
    fs::write(path, bytes).expect("writable");
    both_refuse(folder, "is damaged");
}

#[test]
fn check_works_beside_a_running_member() {
    if !has_loopback_network() {
        return;
    }
    let config = format!("{BASE}{}", cluster());
    let folder = folder_with(&config);
    let folder = folder.path();
    let mut node = Running::start(&mut serve(folder));
    let address = node.address();
    node.line("cluster ready");
    let check = || run(&mut command(folder, &["check", "q.toml"]));
    let checked = check();
    assert!(checked.status.success() && checked.stdout.contains("\nrunning "), "{checked:?}");
    assert!(checked.stdout.contains("tolerates 0 node failures (1 replica of each shard)\n"), "{checked:?}");
    write(folder, "q.toml", &format!("{config}shards = 2\n"));
    assert!(check().sentence(1).contains("written with cluster.shards = 16"));
    Client::connect(address, "c", true, None).0.publish("still/here", "x", true);
}

#[test]
fn check_warns_of_a_shadowed_rule_and_of_an_address_that_a_start_waits_for() {
    let rule = |access: &str, filter: &str| {
        format!("[[acl]]\naccess = '{access}'\naction = 'all'\nfilter = '{filter}'\n")
    };
    let rules = rule("allow", "lab/#") + &rule("deny", "lab/door");
    // This address is reserved for documentation. It is only bound, never dialled.
    let folder = folder_with(&format!("listen = ['192.0.2.213:1883']\nallow_anonymous = true\n{rules}"));
    let checked = check(folder.path());
    assert!(checked.status.success(), "{checked:?}");
    for warning in
        ["cannot listen on 192.0.2.213:1883 yet", "[[acl]] rule number 2 (deny \"lab/door\") never applies"]
    {
        assert!(checked.stdout.contains(&format!("\nwarning   {warning}")), "{checked:?}");
    }
}

#[test]
fn check_rejects_certificates_that_peers_would_reject() {
    if !has_loopback_network() {
        return;
    }
    use ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
    let authority = || {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        CertifiedIssuer::self_signed(params, KeyPair::generate().expect("a key")).expect("an authority")
    };
    let (ours, foreign) = (authority(), authority());
    let tls = "[tls]\nlisten = []\ncertificate = 'node.crt'\nkey = 'node.key'\n";
    let folder = folder_with(&format!("{BASE}{tls}{}ca = 'ca.crt'\n", cluster()));
    let folder = folder.path();
    write(folder, "ca.crt", &ours.pem());
    for (issuer, name, usages, is_expired, expected) in [
        (&ours, "127.77.0.1", vec![ServerAuth, ClientAuth], false, None),
        (&ours, "127.77.0.1", vec![], false, None),
        (&ours, "127.77.0.1", vec![ServerAuth], false, Some("serverAuth and clientAuth")),
        (&ours, "127.77.0.1", vec![ClientAuth], false, Some("serverAuth and clientAuth")),
        (&ours, "127.0.0.2", vec![], false, Some("this node's address")),
        (&ours, "127.77.0.1", vec![], true, Some("expired")),
        (&foreign, "127.77.0.1", vec![], false, Some("not signed by a CA in ca.crt")),
    ] {
        let mut params = CertificateParams::new([name.to_owned()]).expect("an address");
        params.distinguished_name.push(rcgen::DnType::CommonName, "node");
        params.extended_key_usages = usages;
        if is_expired {
            params.not_after = rcgen::date_time_ymd(2001, 1, 1);
        }
        let key = KeyPair::generate().expect("a key");
        write(folder, "node.crt", &params.signed_by(&key, issuer).expect("a certificate").pem());
        write(folder, "node.key", &key.serialize_pem());
        let checked = check(folder);
        match expected {
            None => assert!(checked.status.success(), "{checked:?}"),
            Some(expected) => assert!(checked.sentence(1).contains(expected), "{checked:?}"),
        }
    }
}

#[test]
fn a_node_finds_its_files_and_its_data_from_any_working_directory() {
    let own = folder_with(&format!(
        "{BASE}password_file = 'passwords'\nallow_anonymous = true\naudit_file = 'audit'"
    ));
    let (own, elsewhere) = (own.path(), tempdir().expect("a temporary folder"));
    write(own, "passwords", "");
    store_a_message(&mut serve(own));
    // Start from another working directory, both directly and through a symbolic link to the
    // configuration.
    let links = tempdir().expect("a temporary folder");
    std::os::unix::fs::symlink(own.join("q.toml"), links.path().join("q.toml")).expect("writable");
    for folder in [own, links.path()] {
        let mut node =
            Running::start(command(elsewhere.path(), &["serve", "--config"]).arg(folder.join("q.toml")));
        let (mut reader, _) = Client::connect(node.address(), "reader", true, None);
        reader.subscribe("a");
        assert_eq!(reader.message("a"), "kept");
        node.hang_up();
        node.log_line("reloaded the password file");
        node.kill();
    }
    assert!(contents(elsewhere.path()).is_empty() && contents(links.path()).len() == 1);
}

#[test]
fn paths_that_rely_on_the_working_directory_keep_working() {
    let etc = folder_with(&format!(
        "{BASE}password_file = 'passwords'\nallow_anonymous = true\naudit_file = 'audit'"
    ));
    let state = tempdir().expect("a temporary folder");
    write(state.path(), "passwords", "");
    store_a_message(command(state.path(), &["serve", "--config"]).arg(etc.path().join("q.toml")));
    assert!(state.path().join("quorate-data").is_dir() && state.path().join("audit").is_file());
    assert_eq!(contents(etc.path()).len(), 1);
}
