//! A directory with mosquitto's files, from which either broker can be started.

use std::net::SocketAddr;
use std::ops::Deref;
use tests::{Process, Workdir, free_address};

/// Written by `mosquitto_passwd` for the password `secret`.
pub(super) const HASH: &str = "$6$PdCs/Zj+uNslmrSk$LtoWlYWjJzRJB/sa2QLkjg+OFvT8NnKXLvMvY70pU5QIHqiAuOfBoWQg\
                               fDav7UpIbbxRzx3LeUIMngI3dFuG7g==";

pub(super) struct MosquittoInstallation {
    dir: Workdir,
    pub(super) address: SocketAddr,
}

impl Deref for MosquittoInstallation {
    type Target = Workdir;

    fn deref(&self) -> &Workdir {
        &self.dir
    }
}

impl MosquittoInstallation {
    /// Writes `mosquitto.conf`, in which `LISTENER` stands for a listener on
    /// [`MosquittoInstallation::address`].
    pub(super) fn new(conf: &str) -> Self {
        let install = MosquittoInstallation { dir: Workdir::new(), address: free_address() };
        install.write(
            "mosquitto.conf",
            conf.replace("LISTENER", &format!("listener {} 127.0.0.1", install.address.port())),
        );
        install
    }

    pub(super) fn import(&self) -> String {
        self.succeed("import-mosquitto mosquitto.conf")
    }

    /// Imports with further `options` into a new directory. Returns the report and the configuration.
    pub(super) fn import_with(&self, options: &str) -> (String, String) {
        if self.path("imported").exists() {
            self.remove("imported");
        }
        let report = self.succeed(&format!("import-mosquitto mosquitto.conf {options}"));
        (report, self.read("imported/quorate.toml"))
    }

    /// Asserts that the import fails with `cause`, unless the user accepts wider access.
    pub(super) fn assert_widens(&self, cause: &str) -> String {
        assert_has(&self.refusal(), &[cause, "--accept-wider-access"]);
        let (report, _) = self.import_with("--accept-wider-access");
        assert_has(report.split_once("Wider access than before:").expect(&report).1, &[cause]);
        report
    }

    /// The error of an import that must fail without writing anything.
    pub(super) fn refusal(&self) -> String {
        let error = self.run("import-mosquitto mosquitto.conf").error(1).to_owned();
        assert!(!self.path("imported").exists(), "{error}");
        error
    }

    pub(super) fn start_mosquitto(&self) -> Process {
        self.dir.start_mosquitto(&self.read("mosquitto.conf"), self.address)
    }

    /// Starts the imported node, whose first listener has `protocol`, and restores the backup, if any.
    pub(super) fn start_quorate(&self, protocol: &str) -> Process {
        let mut node = self.start("serve --config imported/quorate.toml");
        assert_eq!(node.address_of(protocol), self.address);
        if self.path("imported/mosquitto.backup").exists() {
            self.succeed("restore --config imported/quorate.toml imported/mosquitto.backup");
            node.expect_log("accepting clients");
        }
        node
    }
}

#[track_caller]
pub(super) fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no {part:?} in:\n{text}");
    }
}
