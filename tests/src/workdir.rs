//! A temporary working directory for `quorate` and other programs.

use crate::installed::locate;
use crate::{
    FinishedProcess, Process, binary_under_test, eventually, free_address, run, run_with_input, succeed,
};
use serde_json::Value;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use tempfile::TempDir;

/// The command line of [`Workdir::serve`].
pub const SERVE: &str = "serve --listen 127.0.0.1:0 --config q.toml --data data";

/// A temporary directory, which is deleted with its last clone.
///
/// File names are relative to the directory. A `line` has the arguments of a command, separated by spaces.
#[derive(Clone)]
pub struct Workdir {
    folder: Arc<TempDir>,
    /// The `quorate` executable.
    pub(crate) binary: PathBuf,
}

impl Workdir {
    /// An empty directory, for the [`binary_under_test`].
    #[expect(clippy::new_without_default, reason = "it creates a directory")]
    pub fn new() -> Self {
        Workdir::with_binary(&binary_under_test())
    }

    /// An empty directory, for another `quorate` executable.
    pub fn with_binary(binary: &Path) -> Self {
        let folder = tempfile::tempdir().expect("a temporary directory can be created");
        Workdir { folder: Arc::new(folder), binary: binary.to_owned() }
    }

    /// A directory whose file `passwords` has these users and passwords.
    pub fn with_users(users: &[(&str, &str)]) -> Self {
        let dir = Workdir::new();
        users.iter().for_each(|(user, password)| dir.set_password(user, password));
        dir
    }

    /// A directory whose file `q.toml` has this content.
    pub fn with_config(config: &str) -> Self {
        let dir = Workdir::new();
        dir.write("q.toml", config);
        dir
    }

    /// The path of the directory.
    pub fn root(&self) -> &Path {
        self.folder.path()
    }

    /// The path of a file.
    pub fn path(&self, name: &str) -> PathBuf {
        self.root().join(name)
    }

    /// Reads a text file.
    pub fn read(&self, name: &str) -> String {
        crate::sources::read(&self.path(name))
    }

    /// Writes a file, and creates its parent directories.
    pub fn write(&self, name: &str, contents: impl AsRef<[u8]>) {
        let path = self.path(name);
        fs::create_dir_all(path.parent().expect("a file has a parent")).expect(name);
        fs::write(path, contents).expect(name);
    }

    /// Appends to a text file.
    pub fn append(&self, name: &str, text: &str) {
        self.write(name, self.read(name) + text);
    }

    /// Replaces `old`, which must occur, in a text file.
    #[track_caller]
    pub fn replace(&self, name: &str, old: &str, new: &str) {
        let text = self.read(name);
        assert!(text.contains(old), "{name} does not contain {old:?}:\n{text}");
        self.write(name, text.replace(old, new));
    }

    /// Renames a file or a directory.
    pub fn rename(&self, from: &str, to: &str) {
        fs::rename(self.path(from), self.path(to)).expect(from);
    }

    /// Creates an empty directory.
    pub fn create_dir(&self, name: &str) {
        fs::create_dir(self.path(name)).expect(name);
    }

    /// Removes a file or a directory, which must exist.
    #[track_caller]
    pub fn remove(&self, name: &str) {
        let path = self.path(name);
        let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
        removed.expect(name);
    }

    /// A command for an installed program.
    pub fn program(&self, program: impl AsRef<Path>, line: &str) -> Command {
        let mut command = Command::new(locate(program.as_ref()));
        command.args(line.split_whitespace()).current_dir(self.root()).env_remove("QUORATE_CONNECTION");
        command
    }

    /// A `quorate` command.
    pub fn command(&self, line: &str) -> Command {
        self.program(&self.binary, line)
    }

    /// Starts `quorate`.
    pub fn start(&self, line: &str) -> Process {
        Process::start(&mut self.command(line))
    }

    /// Starts `quorate` in a subdirectory.
    pub fn start_in(&self, subdirectory: &str, line: &str) -> Process {
        Process::start(self.command(line).current_dir(self.path(subdirectory)))
    }

    /// Runs `quorate` until it exits.
    pub fn run(&self, line: &str) -> FinishedProcess {
        run(&mut self.command(line))
    }

    /// Runs `quorate`, asserts that it succeeds, and returns its standard output.
    #[track_caller]
    pub fn succeed(&self, line: &str) -> String {
        succeed(&mut self.command(line)).stdout
    }

    /// Like [`Workdir::succeed`] with `--json`, and parses the output.
    #[track_caller]
    pub fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.succeed(&format!("{line} --json"))).expect("the output is JSON")
    }

    /// Like [`Workdir::run`], with `input` on standard input.
    pub fn run_with_input(&self, line: &str, input: &str) -> FinishedProcess {
        run_with_input(&mut self.command(line), input.as_bytes())
    }

    /// Like [`Workdir::succeed`], with `input` on standard input.
    #[track_caller]
    pub fn succeed_with_input(&self, line: &str, input: &str) {
        self.run_with_input(line, input).assert_success();
    }

    /// Sets a password in the file `passwords`. Flags of `quorate passwd` may follow the `user`.
    pub fn set_password(&self, user: &str, password: &str) {
        self.succeed_with_input(&format!("passwd --stdin passwords {user}"), &format!("{password}\n"));
    }

    /// Writes `config` to `q.toml`, and starts a node with [`SERVE`]. Returns its plaintext MQTT address.
    #[track_caller]
    pub fn serve(&self, config: &str) -> (Process, SocketAddr) {
        self.write("q.toml", config);
        let mut node = self.start(SERVE);
        let address = node.address();
        (node, address)
    }

    /// Starts a node with the existing file `NODE.toml`. Returns its first MQTT address.
    #[track_caller]
    pub fn serve_node(&self, node: u8) -> (Process, SocketAddr) {
        let mut process = self.start(&format!("serve --config {node}.toml"));
        let address = process.address();
        (process, address)
    }

    /// Runs `quorate prepare lab` with `flags`, and moves the nodes from the default ports to free ones.
    /// Returns the command's output and the peer port.
    pub fn prepare(&self, flags: &str, hosts: &[Ipv4Addr]) -> (String, u16) {
        let list: Vec<String> = hosts.iter().map(Ipv4Addr::to_string).collect();
        let output = self.succeed(&format!("prepare lab {flags} {}", list.join(" ")));
        let ports = [7001, 8883, 9883].map(|default| (default, free_address().port()));
        let configs = (1..=hosts.len()).map(|node| format!("lab/node-{node}/quorate.toml"));
        for file in configs.chain(["lab/connection.toml".to_owned()]).filter(|file| self.path(file).exists())
        {
            let replace = |text: String, (old, new): &(u16, u16)| {
                text.replace(&format!(":{old}\""), &format!(":{new}\""))
            };
            self.write(&file, ports.iter().fold(self.read(&file), replace));
        }
        (output, ports[0].1)
    }

    /// Writes `config` to `mosquitto.conf`, starts mosquitto, and waits until it listens on `address`.
    pub fn start_mosquitto(&self, config: &str, address: SocketAddr) -> Process {
        // If started by root, mosquitto would change to a user who cannot read the directory.
        self.write("mosquitto.conf", format!("{config}\nuser root\n"));
        let process = Process::start(&mut self.program("mosquitto", "-c mosquitto.conf"));
        eventually(|| TcpStream::connect(address).is_ok());
        process
    }
}

/// Waits until each of the cluster's `members` knows a leader for every shard.
#[track_caller]
pub fn await_ready<'a>(members: impl IntoIterator<Item = &'a mut Process>) {
    for member in members {
        member.expect_cluster_ready();
    }
}
