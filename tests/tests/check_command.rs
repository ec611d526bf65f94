//! Tests that `quorate check` agrees with `quorate serve` and modifies no files, and that the paths
//! in a configuration resolve from any working directory.

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, ExtendedKeyUsagePurpose, IsCa, KeyPair};
use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use tests::sources::entries;
use tests::{Client, FinishedProcess, Process, Workdir, bind_loopback, free_address, read_retained, v3};

/// The base configuration: an ephemeral port, and small log segments that are quick to create.
const BASE: &str = "listen = ['127.0.0.1:0']\nstorage.segment_bytes = 65536\n";

const SERVE_FILE: &str = "serve --config q.toml";

/// Runs `quorate check` and asserts that it modified no files.
fn check(dir: &Workdir) -> FinishedProcess {
    let before = contents(dir.root());
    let finished = dir.run("check q.toml");
    assert!(contents(dir.root()) == before, "`quorate check` has modified a file");
    finished
}

fn contents(folder: &Path) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let mut found = BTreeMap::new();
    for path in entries(folder) {
        if path.is_dir() {
            found.extend(contents(&path));
        }
        found.insert(path.clone(), fs::read(path).ok());
    }
    found
}

/// Asserts that `check` and `serve` fail with the same message, containing `expected`, and modify
/// no files.
fn both_refuse(dir: &Workdir, expected: &str) {
    let before = contents(dir.root());
    let (checked, served) = (check(dir), dir.run(SERVE_FILE));
    let status = served.status.code().expect("the node exits without a signal");
    assert_eq!(checked.error(status), served.error(status));
    checked.assert_error(status, expected);
    assert!(contents(dir.root()) == before, "the failed start has modified a file: {served:?}");
}

/// Starts a node, stores a retained message, and stops the node.
fn store_a_message(serve: &mut Command) {
    let mut node = Process::start(serve);
    Client::connect(node.address(), v3("writer")).publish_retained("a", "kept");
    node.stop();
}

/// A `[cluster]` table for a single member.
pub(crate) fn only_member(address: SocketAddr) -> String {
    format!(
        "[cluster]\nname = 'lab'\nnode = 1\nlisten = '{address}'\n\
         members = [{{ node = 1, address = '{address}' }}]\n"
    )
}

#[test]
fn check_and_serve_reject_the_same_configurations() {
    let (_listener, address) = bind_loopback();
    let taken = format!("websocket.listen = ['{address}']");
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
        let dir = Workdir::with_config(&format!("{BASE}{options}"));
        dir.write("short", "abc\n");
        std::os::unix::fs::symlink("missing/data", dir.path("dangling")).expect("the file is writable");
        both_refuse(&dir, expected);
    }
}

#[test]
fn check_reads_the_data() {
    // The audit file is in the data directory, which does not exist until the node first starts.
    let dir = Workdir::with_config(&format!("{BASE}audit_file = 'quorate-data/audit'"));

    assert!(check(&dir).status.success());
    store_a_message(&mut dir.command(SERVE_FILE));
    assert!(check(&dir).status.success());

    dir.write("q.toml", format!("{BASE}{}", only_member(free_address())));
    both_refuse(&dir, "cannot be used by a cluster member");

    dir.write("q.toml", BASE);
    let has_message = |(path, bytes): (PathBuf, Option<Vec<u8>>)| {
        let bytes = bytes?;
        Some((path, bytes.windows(4).position(|window| window == b"kept")?, bytes))
    };
    let (path, at, mut bytes) =
        contents(dir.root()).into_iter().find_map(has_message).expect("the message is in the log");
    bytes[at] ^= 1;
    fs::write(path, bytes).expect("the file is writable");
    both_refuse(&dir, "is damaged");
}

#[test]
fn check_works_beside_a_running_member() {
    let config = format!("{BASE}{}", only_member(free_address()));
    let dir = Workdir::with_config(&config);

    let mut node = dir.start(SERVE_FILE);
    let address = node.address();
    node.expect_line("cluster ready");
    let check = || dir.run("check q.toml");
    let checked = check();
    assert!(checked.status.success() && checked.stdout.contains("\nrunning "), "{checked:?}");
    assert!(checked.stdout.contains("tolerates 0 node failures (1 replica of each shard)\n"), "{checked:?}");
    dir.write("q.toml", format!("{config}shards = 2\n"));
    check().assert_error(1, "written with cluster.shards = 16");
    Client::connect(address, v3("c")).publish_retained("still/here", "x");
}

#[test]
fn check_warns_of_a_shadowed_rule_and_of_an_address_that_a_start_waits_for() {
    let rule = |access: &str, filter: &str| {
        format!("[[acl]]\naccess = '{access}'\naction = 'all'\nfilter = '{filter}'\n")
    };
    let rules = rule("allow", "lab/#") + &rule("deny", "lab/door");
    // This address is reserved for documentation. It is only bound, never dialled.
    let dir =
        Workdir::with_config(&format!("listen = ['192.0.2.213:1883']\nallow_anonymous = true\n{rules}"));
    let checked = check(&dir);
    assert!(checked.status.success(), "{checked:?}");
    for warning in
        ["cannot listen on 192.0.2.213:1883 yet", "[[acl]] rule number 2 (deny \"lab/door\") never applies"]
    {
        assert!(checked.stdout.contains(&format!("\nwarning   {warning}")), "{checked:?}");
    }
}

#[test]
fn check_rejects_certificates_that_peers_would_reject() {
    use ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
    let authority = || {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        CertifiedIssuer::self_signed(params, KeyPair::generate().expect("a key")).expect("an authority")
    };
    let (ours, foreign) = (authority(), authority());
    let tls = "[tls]\nlisten = []\ncertificate = 'node.crt'\nkey = 'node.key'\n";
    let dir = Workdir::with_config(&format!("{BASE}{tls}{}ca = 'ca.crt'\n", only_member(free_address())));

    dir.write("ca.crt", ours.pem());
    for (issuer, name, usages, is_expired, expected) in [
        (&ours, "127.0.0.1", vec![ServerAuth, ClientAuth], false, None),
        (&ours, "127.0.0.1", vec![], false, None),
        (&ours, "127.0.0.1", vec![ServerAuth], false, Some("serverAuth and clientAuth")),
        (&ours, "127.0.0.1", vec![ClientAuth], false, Some("serverAuth and clientAuth")),
        (&ours, "127.0.0.2", vec![], false, Some("this node's address")),
        (&ours, "127.0.0.1", vec![], true, Some("expired")),
        (&foreign, "127.0.0.1", vec![], false, Some("not signed by a CA in ca.crt")),
    ] {
        let mut params = CertificateParams::new([name.to_owned()]).expect("an address");
        params.distinguished_name.push(rcgen::DnType::CommonName, "node");
        params.extended_key_usages = usages;
        if is_expired {
            params.not_after = rcgen::date_time_ymd(2001, 1, 1);
        }
        let key = KeyPair::generate().expect("a key");
        dir.write("node.crt", params.signed_by(&key, issuer).expect("a certificate").pem());
        dir.write("node.key", key.serialize_pem());
        let checked = check(&dir);
        match expected {
            None => assert!(checked.status.success(), "{checked:?}"),
            Some(expected) => checked.assert_error(1, expected),
        }
    }
}

#[test]
fn a_node_finds_its_files_and_its_data_from_any_working_directory() {
    let own = Workdir::with_config(&format!(
        "{BASE}password_file = 'passwords'\nallow_anonymous = true\naudit_file = 'audit'"
    ));
    let elsewhere = Workdir::new();
    own.write("passwords", "");
    store_a_message(&mut own.command(SERVE_FILE));
    // Start from another working directory, both directly and through a symbolic link to the
    // configuration.
    let links = Workdir::new();
    std::os::unix::fs::symlink(own.path("q.toml"), links.path("q.toml")).expect("the file is writable");
    for folder in [&own, &links] {
        let mut node = Process::start(elsewhere.command("serve --config").arg(folder.path("q.toml")));
        assert_eq!(read_retained(node.address(), "a"), "kept");
        node.reload("reloaded the password file");
        node.kill();
    }
    assert!(contents(elsewhere.root()).is_empty() && contents(links.root()).len() == 1);
}

#[test]
fn paths_that_rely_on_the_working_directory_keep_working() {
    let etc = Workdir::with_config(&format!(
        "{BASE}password_file = 'passwords'\nallow_anonymous = true\naudit_file = 'audit'"
    ));
    let state = Workdir::new();
    state.write("passwords", "");
    store_a_message(state.command("serve --config").arg(etc.path("q.toml")));
    assert!(state.path("quorate-data").is_dir() && state.path("audit").is_file());
    assert_eq!(contents(etc.root()).len(), 1);
}
