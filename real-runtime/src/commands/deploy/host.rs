//! A host with an open session, and the facts about it.

use super::lab::{DeploymentDir, HostSpec, LOST_ADVICE};
use super::node_file::NodeFile;
use super::session::{SessionError, SshSession};
use super::ssh_config::SshConfig;
use super::sudo::SudoPassword;
use super::{POLL_INTERVAL, wait_until};
use crate::commands::install;
use crate::commands::output::print_line;
use broker_core::ids::NodeId;
use quorate_common::address::Host;
use quorate_common::admin_types::v1::access::{NodeReload, ReloadReport};
use quorate_common::config::configured_id;
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::net::IpAddr;
use std::time::{Duration, Instant};
use toml::Table;

const REBOOT_TIMEOUT: Duration = Duration::from_secs(600);
pub(super) const READY_TIMEOUT: Duration = Duration::from_secs(120);
const UNITS: [(&str, &str); 4] = [
    ("quorate.service", include_str!("../../../deploy/debian/quorate.service")),
    ("quorate-backup.service", include_str!("../../../deploy/debian/quorate-backup.service")),
    ("quorate-backup.timer", include_str!("../../../deploy/debian/quorate-backup.timer")),
    ("quorate-recorder.service", include_str!("../../../deploy/debian/quorate-recorder.service")),
];

/// The output of the step `facts`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct HostFacts {
    pub(super) processor: String,
    pub(super) bits: u8,
    pub(super) c_library: String,
    pub(super) memory_kib: u64,
    pub(super) data_free_kib: u64,
    pub(super) program_free_kib: u64,
    pub(super) program: String,
    pub(super) config_path: String,
    pub(super) has_service: bool,
    is_rebooting: bool,
    /// Whether an earlier attempt may have made the host a member, but has not installed its node.
    pub(super) is_joining: bool,
    /// The checksums of the installed program and of the running one.
    pub(super) installed: Option<String>,
    pub(super) running: Option<String>,
    pub(super) version: Option<String>,
    /// Whether the installed program or the running one is a release before `c8cb122c`.
    pub(super) is_outdated: bool,
    /// Whether the installed program has `quorate host-step`.
    pub(super) has_host_steps: bool,
    /// A node's data directory that is not empty.
    pub(super) data_directory: Option<String>,
}

pub(super) struct RemoteHost {
    pub(super) session: SshSession,
    /// Without an address in the [`HostSpec`], this is provisional until `addresses::choose`.
    pub(super) address: Host,
    /// For a new node, the addresses of the other IP version at which it also serves clients.
    pub(super) other_addresses: Vec<IpAddr>,
    pub(super) facts: HostFacts,
    pub(super) ssh: SshConfig,
    /// The version of the new program, once it has run on the host.
    pub(super) staged_version: Option<String>,
    /// The node's configuration, unless the host has none, or only the package's default.
    pub(super) config: Option<Table>,
}

impl RemoteHost {
    pub(super) fn connect(target: &HostSpec, sudo: &mut SudoPassword) -> Result<Self, SessionError> {
        let ssh = SshConfig::read(&target.destination).map_err(SessionError::Other)?;
        let session = SshSession::open(&target.destination, &ssh, sudo)?;
        Self::inspect(session, ssh, target).map_err(SessionError::Other)
    }

    /// Connects to a host that is rebooting, once it has started again.
    pub(super) fn await_reboot(target: &HostSpec, sudo: &mut SudoPassword) -> Result<Self, Failure> {
        let began = Instant::now();
        print_line(&format!("waiting until {} has started again", target.destination))?;
        loop {
            let cause = match Self::connect(target, sudo) {
                Ok(host) if !host.facts.is_rebooting => return Ok(host),
                Ok(_) => format!("{}: its node has stopped, but it does not reboot", target.destination),
                Err(SessionError::Connection(cause)) => cause,
                // A host that is shutting down can refuse anything.
                Err(SessionError::Other(failure)) => failure.to_string(),
            };
            if began.elapsed() > REBOOT_TIMEOUT || cause.contains("sudo refuses") || cause == "cancelled" {
                return Err(Failure::run(format!("{cause}. The host has not returned from its reboot")));
            }
            std::thread::sleep(2 * POLL_INTERVAL);
        }
    }

    fn inspect(mut session: SshSession, ssh: SshConfig, target: &HostSpec) -> Result<Self, Failure> {
        let name = &target.destination;
        let facts = session.run("inspect the host", &["facts"], &[])?;
        let facts: HostFacts = toml::from_str(&facts).map_err(|error| {
            Failure::run(format!("{name}: cannot inspect the host: {}", plain(error.message())))
        })?;
        let text = session.run("read its configuration", &["read_beside_config"], &[])?;
        let config = (!text.is_empty() && !install::is_package_default(&text)).then(|| text.parse::<Table>());
        let config = config.transpose().map_err(|error| {
            let path = &facts.config_path;
            Failure::run(format!("{name}: {path} is not valid TOML: {}", plain(error.message())))
        })?;
        let address = target.address.clone().or_else(|| ssh.host_name().parse().ok());
        let address =
            address.or(session.server_address.map(Host::from)).ok_or_else(|| unknown_address(name))?;
        Ok(RemoteHost {
            session,
            address,
            other_addresses: Vec::new(),
            facts,
            ssh,
            staged_version: None,
            config,
        })
    }

    pub(super) fn name(&self) -> &str {
        &self.session.destination
    }

    /// Prints a line of progress.
    pub(super) fn report(&self, text: &str) -> Result<(), Failure> {
        print_line(&format!("{}: {}", self.name(), plain(text)))
    }

    pub(super) fn failure(&self, text: &str) -> Failure {
        Failure::run(format!("{}: {}", self.name(), plain(text)))
    }

    /// The value of an option such as `cluster.node`, when the session began.
    pub(super) fn option(&self, option: &str) -> Option<&toml::Value> {
        let (section, name) = option.split_once('.')?;
        self.config.as_ref()?.get(section)?.get(name)
    }

    pub(super) fn read_config(&mut self) -> Result<NodeFile, Failure> {
        let text = self.session.run("read its configuration", &["read_beside_config"], &[])?;
        NodeFile::parse(&text, &format!("{}: {}", self.name(), self.facts.config_path))
    }

    /// Stores `file` for the steps `check_config` and `activate_config`.
    pub(super) fn stage_config(&mut self, file: &NodeFile) -> Result<(), Failure> {
        self.session
            .run("receive its configuration", &["stage_config"], file.to_string().as_bytes())
            .map(drop)
    }

    pub(super) fn is_standalone(&self) -> bool {
        self.config.as_ref().is_none_or(|config| !config.contains_key("cluster"))
    }

    /// Whether the host has a node of `lab`. Fails if it has another node, or data that a new node would hide.
    pub(super) fn has_node_of(&mut self, lab: &DeploymentDir) -> Result<bool, Failure> {
        let (folder, config) = (lab.folder.display(), self.facts.config_path.clone());
        if self.config.is_some() {
            return match lab.has_ca_of(&self.session.run("read its CA", &["read_beside_config", "ca.crt"], &[])?) {
                true => Ok(true),
                false => Err(self.failure(&format!(
                    "{config} configures a node that is not from {folder}; name that cluster's directory, or retire the \
                     node and move the file away; {LOST_ADVICE}"
                ))),
            };
        }
        if self.facts.program != "/usr/bin/quorate" || config != "/etc/quorate/quorate.toml" {
            return Err(self.failure("its service quorate runs another program or file; remove that service"));
        }
        if let Some(data) = &self.facts.data_directory {
            return Err(self.failure(&format!(
                "{data} has the data of a node; move that directory away, or use another host"
            )));
        }
        let contents = self.session.run("inspect its data", &["default_node_contents"], &[])?;
        let is_empty = |totals: serde_json::Value| {
            ["sessions", "retained", "users"].iter().all(|name| totals[name] == 0)
        };
        if !contents.trim().is_empty() && !serde_json::from_str(&contents).is_ok_and(is_empty) {
            return Err(self.failure(
                "/var/lib/quorate has the data of a node; save it with `quorate backup`, stop the service, and empty \
                 that directory",
            ));
        }
        Ok(false)
    }

    /// Sends the units for the step that installs the service.
    pub(super) fn send_units(&mut self) -> Result<(), Failure> {
        UNITS.iter().try_for_each(|(name, text)| self.put("units", name, text.as_bytes()))
    }

    pub(super) fn put(&mut self, directory: &str, name: &str, contents: &[u8]) -> Result<(), Failure> {
        self.session.run(&format!("receive {name}"), &["put", directory, name], contents).map(drop)
    }

    /// Runs a command of the installed program at the host's node, and decodes its JSON. The inner error is that of
    /// the command.
    pub(super) fn admin<T: DeserializeOwned>(
        &mut self,
        arguments: &[&str],
    ) -> Result<Result<T, String>, Failure> {
        let outcome = self.session.try_run(&[&["admin"], arguments, &["--json"]].concat(), &[])?;
        let reason = || {
            serde_json::from_str::<serde_json::Value>(&outcome.output).ok()?["reason"]
                .as_str()
                .map(str::to_owned)
        };
        Ok(match outcome.has_succeeded {
            true => serde_json::from_str(&outcome.output)
                .map_err(|error| format!("its output is unknown ({error})")),
            false => Err(reason().unwrap_or(outcome.errors)),
        })
    }

    /// Makes the nodes reload their files, and returns the report of this host's node.
    pub(super) fn reload(&mut self) -> Result<NodeReload, Failure> {
        // The command also fails if another member does not respond.
        let outcome = self.session.try_run(&["admin", "config", "reload", "--json"], &[])?;
        let reports = serde_json::from_str::<ReloadReport>(&outcome.output).map_or(Vec::new(), |it| it.nodes);
        // A node that has rejoined by itself has another ID than its file.
        let own = self.option("cluster.node").and_then(|node| u32::try_from(node.as_integer()?).ok());
        let is_own = |report: &NodeReload| {
            own.is_none_or(|own| configured_id(NodeId(own)) == configured_id(NodeId(report.node)))
        };
        match reports.into_iter().find(is_own) {
            Some(report) if report.errors.is_empty() => Ok(report),
            report => {
                let cause = report.map_or(outcome.errors, |report| report.errors.join("; "));
                Err(self.failure(&format!("cannot reload its files: {cause}")))
            }
        }
    }

    /// Waits until the host's node can serve clients.
    pub(super) fn await_ready(&mut self) -> Result<(), Failure> {
        let goal = format!("the node on {} is not ready", self.name());
        wait_until(&goal, READY_TIMEOUT, || {
            let health = self.admin::<serde_json::Value>(&["health"])?;
            if health.is_err()
                && self.session.run("query the service", &["unit", "MainPID"], &[])?.trim() == "0"
            {
                let log = self.session.run("read the log", &["print_log"], &[])?;
                return Err(
                    self.failure(&format!("the node has exited: {}", Vec::from_iter(log.lines()).join(" ")))
                );
            }
            Ok(health.map(drop))
        })
    }
}

pub(super) fn unknown_address(name: &str) -> Failure {
    Failure::usage(format!("{name}: its address for other hosts is unknown; write it as {name}=ADDRESS"))
}
