//! Tests the installation of a prepared node's files, and the renewal of its certificate.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, symlink};
use tests::Workdir;
use tests::sources::{read, root};

const INSTALL: &str = "install lab/node-1 --into etc";

/// A prepared cluster, and the package's configuration in `etc`.
fn prepared() -> Workdir {
    let dir = Workdir::new();
    dir.write("passwords", "");
    dir.succeed("prepare lab 127.0.0.1 127.0.0.2 127.0.0.3");
    dir.write("etc/quorate.toml", read(&root().join("real-runtime/deploy/debian/quorate.toml")));
    dir
}

#[test]
fn an_installed_node_writes_only_to_the_state_directory() {
    let dir = prepared();
    dir.replace("lab/node-1/quorate.toml", "listen = []", "listen = []\naudit_file = './audit.log'");
    dir.write("lab/node-1/ca.crl", "revocations");
    dir.succeed(INSTALL);
    let config = dir.read("etc/quorate.toml");
    for text in ["\"/var/lib/quorate/node-1\"", "\"/var/lib/quorate/audit.log\"", "`quorate acl add`"] {
        assert!(config.contains(text), "{config}");
    }
    for name in ["node.key", "ca.crl", "cluster-secret", "admin-token"] {
        assert_eq!(dir.read(&format!("etc/{name}")), dir.read(&format!("lab/node-1/{name}")));
        assert_eq!(dir.path("etc").join(name).metadata().expect(name).mode() & 0o777, 0o600);
    }
    assert!(dir.succeed(INSTALL).contains("no file has changed"));
}

#[test]
fn installing_abandons_no_data_and_overwrites_only_on_request() {
    let dir = prepared();
    for line in ["nope --into missing", "lab --into etc", "lab/node-1/quorate.toml --into etc"] {
        dir.run(&format!("install {line}")).assert_error(2, "name a node's directory");
    }
    dir.run("install lab/node-1 --into missing").assert_error(1, "install the package first");
    dir.write("lab/node-3/data/member.toml", "");
    dir.run("install lab/node-3 --into etc").assert_error(1, "already has data");
    dir.write("elsewhere", "other users");
    symlink(dir.path("elsewhere"), dir.path("etc/passwords")).expect("writable");
    dir.run(INSTALL).assert_error(1, "passwords; add --update");
    assert_eq!(fs::read_dir(dir.path("etc")).expect("readable").count(), 2);

    dir.succeed(&format!("{INSTALL} --update"));
    assert_eq!([dir.read("etc/passwords"), dir.read("elsewhere")], ["", "other users"]);
    dir.run("install lab/node-2 --into etc --update").assert_error(1, "configures node 1");
}

#[test]
fn an_update_keeps_replaced_files_and_refuses_another_cluster() {
    let dir = prepared();
    dir.succeed(INSTALL);
    dir.succeed("prepare other 127.0.0.1 127.0.0.2 127.0.0.3");
    dir.run("install other/node-1 --into etc --update").assert_error(1, "belongs to another cluster");
    assert_eq!(dir.read("etc/node.key"), dir.read("lab/node-1/node.key"));

    // The response to a leak changes both the secret and the CA's file.
    dir.succeed("certs lab/certs --revoke node-2");
    dir.write("lab/node-1/cluster-secret", dir.read("other/node-1/cluster-secret"));
    for users in ["added on the host", "added again"] {
        dir.write("etc/passwords", users);
        dir.succeed(&format!("{INSTALL} --update"));
        assert_eq!([dir.read("etc/passwords"), dir.read("etc/passwords.replaced")], ["", users]);
    }
}

#[test]
fn renewals_and_revocations_reach_the_node_directories() {
    let dir = prepared();
    let is_copy =
        |original, copy| dir.read(&format!("lab/certs/{original}")) == dir.read(&format!("lab/{copy}"));
    dir.write("lab/node-3/node.key", "the operator's own key");
    dir.write("lab/node-3/ca.crt", "the operator's own CA");
    assert!(
        dir.succeed("certs lab/certs node-1,mqtt.example node-3").contains("lab/node-1/node.crt: updated")
    );
    assert!(is_copy("node-1.crt", "node-1/node.crt") && !is_copy("node-3.crt", "node-3/node.crt"));

    dir.succeed("certs lab/certs --new-key node-2");
    assert!(is_copy("node-2.key", "node-2/node.key") && is_copy("node-2.crt", "node-2/node.crt"));
    assert!(is_copy("ca.crt", "node-1/ca.crt") && !is_copy("ca.crt", "node-3/ca.crt"));
}
