//! Sets up nodes with `quorate prepare`, each on its own loopback address.

use super::brokers::quorate;
use super::failed;
use quorate_common::config::MONITORING_PORT;
use quorate_common::error::Failure;
use quorate_common::secret::new_secret;
use quorate_node::auth::Passwords;
use std::io::Write as _;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::{array, fs, io};

/// The ports that `quorate prepare` configures.
pub(super) const CLIENT_PORT: u16 = 8883;
const PORTS: [u16; 3] = [CLIENT_PORT, 7001, MONITORING_PORT];
/// The number of loopback networks that are tried.
const NETWORK_ATTEMPTS: u32 = 16;

/// Runs `quorate prepare` in `dir`.
pub(super) fn prepare(dir: &Path, arguments: &[&str], hosts: &[Ipv4Addr]) -> Result<(), Failure> {
    let mut command = Command::new(quorate()?);
    command.arg("prepare").args(arguments).args(hosts.iter().map(Ipv4Addr::to_string));
    let output = command.current_dir(dir).output().map_err(|error| failed("run quorate", error))?;
    if !output.status.success() {
        return Err(failed("prepare the nodes", String::from_utf8_lossy(&output.stderr).trim_end()));
    }
    Ok(())
}

/// The `quorate` executable under test, and the directory in which its commands run.
pub(super) struct Program<'a> {
    path: PathBuf,
    pub(super) dir: &'a Path,
}

impl<'a> Program<'a> {
    /// Selects `baseline`, or else the executable next to this one.
    pub(super) fn new(baseline: Option<&Path>, dir: &'a Path) -> Result<Self, Failure> {
        let path = match baseline {
            Some(path) => {
                path.canonicalize().map_err(|error| failed(&format!("find {}", path.display()), error))?
            }
            None => quorate()?,
        };
        Ok(Program { path, dir })
    }

    /// A command with `arguments`, which are separated by spaces.
    pub(super) fn command(&self, arguments: &str) -> Command {
        let mut command = Command::new(&self.path);
        command.args(arguments.split(' ')).current_dir(self.dir);
        command
    }

    pub(super) fn read(&self, name: &str) -> Result<String, Failure> {
        fs::read_to_string(self.dir.join(name)).map_err(|error| failed(&format!("read {name}"), error))
    }

    pub(super) fn write(&self, name: &str, text: &str) -> Result<(), Failure> {
        fs::write(self.dir.join(name), text).map_err(|error| failed(&format!("write {name}"), error))
    }
}

/// Runs `command`, and fails with its output unless it succeeds.
pub(super) fn succeed(command: &mut Command) -> Result<(), Failure> {
    let output = command.output().map_err(|error| failed("run quorate", error))?;
    if output.status.success() { Ok(()) } else { Err(failed(&format!("run {command:?}"), text(&output))) }
}

/// Appends the TOML `tables` to the configuration in a node's directory.
pub(super) fn configure(dir: &Path, tables: &str) -> Result<(), Failure> {
    let file = fs::File::options().append(true).open(dir.join("quorate.toml"));
    let written = file.and_then(|mut file| file.write_all(tables.as_bytes()));
    written.map_err(|error| failed("write a configuration file", error))
}

/// The standard output and standard error of a command.
pub(super) fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[&*output.stdout, &*output.stderr].concat()).trim_end().to_owned()
}

/// Finds a loopback address for each node, on which all its ports are free.
pub(super) fn free_hosts<const COUNT: usize>() -> Result<[Ipv4Addr; COUNT], Failure> {
    let attempt = || -> io::Result<_> {
        let [high, low, ..] = getrandom::u32().map_err(|it| io::Error::other(it.to_string()))?.to_le_bytes();
        let hosts = array::from_fn(|index| Ipv4Addr::new(127, high.clamp(1, 254), low, index as u8 + 1));
        for host in hosts {
            PORTS.into_iter().try_for_each(|port| TcpListener::bind((host, port)).map(drop))?;
        }
        Ok(hosts)
    };
    (1..NETWORK_ATTEMPTS).fold(attempt(), |found, _| found.or_else(|_| attempt())).map_err(|error| {
        failed(&format!("find {COUNT} addresses in 127.0.0.0/8 with the free ports {PORTS:?}"), error)
    })
}

/// A random password and its hash.
pub(super) fn new_password() -> Result<(String, String), Failure> {
    let password = new_secret().map_err(|error| failed("generate a password", error))?;
    let hash =
        Passwords::hash(password.as_bytes(), false).map_err(|error| failed("hash a password", error))?;
    Ok((password, hash))
}
