//! A directory with mosquitto's files, from which either broker can be started.

use crate::support::{Ended, LONG, Running, free_address, quorate, run};
use std::io::Write as _;
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{env, fs, thread};

/// Written by `mosquitto_passwd` for the password `secret`.
pub(super) const HASH: &str = "$6$PdCs/Zj+uNslmrSk$LtoWlYWjJzRJB/sa2QLkjg+OFvT8NnKXLvMvY70pU5QIHqiAuOfBoWQg\
                               fDav7UpIbbxRzx3LeUIMngI3dFuG7g==";

/// Whether `program` is installed. Otherwise reports that the test is skipped, or panics in CI.
pub(super) fn is_installed(program: &str) -> bool {
    let Err(error) = command(program).arg("-h").output() else { return true };
    assert!(env::var_os("CI").is_none(), "{program}: {error}; run ci/install");
    writeln!(std::io::stderr(), "SKIPPED: this test needs {program}").expect("standard error is open");
    false
}

fn command(program: &str) -> Command {
    let mut command = Command::new(program);
    command.env("PATH", env::var("PATH").expect("PATH is set") + ":/usr/sbin");
    command
}

pub(super) struct Lab {
    folder: tempfile::TempDir,
    pub(super) address: SocketAddr,
}

impl Lab {
    /// Writes `mosquitto.conf`, in which `LISTENER` stands for a listener on [`Lab::address`].
    pub(super) fn new(conf: &str) -> Self {
        let lab =
            Lab { folder: tempfile::tempdir().expect("a temporary directory"), address: free_address() };
        lab.write(
            "mosquitto.conf",
            conf.replace("LISTENER", &format!("listener {} 127.0.0.1", lab.address.port())),
        );
        lab
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub(super) fn write(&self, name: &str, contents: impl AsRef<[u8]>) {
        let path = self.path(name);
        fs::create_dir_all(path.parent().expect("a parent")).expect("writable");
        fs::write(path, contents).expect("writable");
    }

    pub(super) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).expect(name)
    }

    pub(super) fn run(&self, program: &str, arguments: &str) -> Ended {
        run(command(program).args(arguments.split(' ')).current_dir(&self.folder))
    }

    pub(super) fn quorate(&self, arguments: &str) -> Ended {
        self.run(env!("CARGO_BIN_EXE_quorate"), arguments)
    }

    /// Runs `quorate`, and returns its output.
    pub(super) fn succeed(&self, arguments: &str) -> String {
        let ended = self.quorate(arguments);
        assert!(ended.status.success(), "{ended:?}");
        ended.stdout
    }

    pub(super) fn import(&self) -> String {
        self.succeed("import-mosquitto mosquitto.conf")
    }

    /// Imports with further `options` into a new directory. Returns the report and the configuration.
    pub(super) fn import_with(&self, options: &str) -> (String, String) {
        if self.path("imported").exists() {
            fs::remove_dir_all(self.path("imported")).expect("writable");
        }
        let report = self.succeed(format!("import-mosquitto mosquitto.conf {options}").trim_end());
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
        let sentence = self.quorate("import-mosquitto mosquitto.conf").sentence(1).to_owned();
        assert!(!self.path("imported").exists(), "{sentence}");
        sentence
    }

    pub(super) fn start_mosquitto(&self) -> Running {
        // If started by root, mosquitto would change to a user who cannot read the directory.
        self.write("mosquitto.conf", self.read("mosquitto.conf") + "\nuser root\n");
        let broker =
            Running::start(command("mosquitto").args(["-c", "mosquitto.conf"]).current_dir(&self.folder));
        let deadline = Instant::now() + LONG;
        while TcpStream::connect(self.address).is_err() {
            assert!(Instant::now() < deadline, "mosquitto does not listen: {:?}", broker.end());
            thread::sleep(Duration::from_millis(5));
        }
        broker
    }

    /// Starts the imported node, whose first listener has `protocol`, and restores the backup, if any.
    pub(super) fn start_quorate(&self, protocol: &str) -> Running {
        let mut node = Running::start(
            quorate().args(["serve", "--config", "imported/quorate.toml"]).current_dir(&self.folder),
        );
        assert_eq!(node.address_of(protocol), self.address);
        if self.path("imported/mosquitto.backup").exists() {
            self.succeed("restore --config imported/quorate.toml imported/mosquitto.backup");
            node.log_line("accepting clients");
        }
        node
    }
}

pub(super) fn stop(broker: Running) {
    broker.terminate();
    let ended = broker.end();
    assert!(ended.status.success(), "{ended:?}");
}

#[track_caller]
pub(super) fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no {part:?} in:\n{text}");
    }
}
