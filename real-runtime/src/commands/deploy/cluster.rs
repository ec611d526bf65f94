//! The hosts of an existing cluster. Its own members say which those are.

use super::host::RemoteHost;
use super::lab::DeploymentDir;
use super::session::SessionError;
use super::sudo::SudoPassword;
use super::{outdated, wait_until};
use crate::commands::output::print_line;
use quorate_common::address::{Address, Host};
use quorate_common::admin_types::archive::ArchiveStatus;
use quorate_common::config::ArchitectureOption;
use quorate_common::error::Failure;
use serde::Deserialize;
use serde_json::Value;
use std::time::Duration;

const REBUILD_ADVICE: &str =
    "rebuild it with `quorate deploy --restore` (docs/guide/recovery.md#all-machines-are-lost)";

/// The output of `quorate members --json`.
#[derive(Default, Deserialize)]
struct MemberListing {
    members: Vec<ListedMember>,
    is_settled: bool,
}

#[derive(Deserialize)]
struct ListedMember {
    node: u32,
    address: String,
    standing: String,
    /// Outdated releases omit it. Their members are listed before [`outdated::check`] refuses them.
    #[serde(default)]
    is_leaving: bool,
}

#[derive(Clone)]
pub(super) struct DeployedMember {
    pub(super) node: u32,
    pub(super) address: Host,
    /// Whether it responds, and can serve.
    pub(super) is_live: bool,
}

pub(super) struct DeployedCluster {
    pub(super) lab: DeploymentDir,
    pub(super) sudo: SudoPassword,
    /// The members that are not leaving. A standalone node is listed as node 1.
    pub(super) members: Vec<DeployedMember>,
    /// The hosts that this command has locked.
    pub(super) hosts: Vec<RemoteHost>,
    /// The hosts that could not be reached, each with its error.
    unreachable: Vec<(Host, String)>,
}

impl DeployedCluster {
    /// A cluster whose members are not known yet.
    pub(super) fn new(lab: DeploymentDir, sudo: SudoPassword) -> Self {
        DeployedCluster { lab, sudo, members: Vec::new(), hosts: Vec::new(), unreachable: Vec::new() }
    }

    /// A cluster with its members. The host at `avoided` is not contacted.
    pub(super) fn find(
        lab: DeploymentDir,
        sudo: SudoPassword,
        avoided: Option<&Host>,
    ) -> Result<Self, Failure> {
        let mut cluster = Self::new(lab, sudo);
        let Err(errors) = cluster.ask_for_members(avoided)? else { return Ok(cluster) };
        // An outdated release may be unable to list its members.
        outdated::check(&mut cluster.hosts, &cluster.lab.folder)?;
        Err(Failure::run(match errors.is_empty() {
            true => format!("the cluster has no other host; {REBUILD_ADVICE}"),
            false => format!(
                "no host can list the members:\n  {}\nIf all are lost, {REBUILD_ADVICE}",
                errors.join("\n  ")
            ),
        }))
    }

    /// Takes the members from the first host that lists them. The inner error has the reason of each host.
    pub(super) fn ask_for_members(
        &mut self,
        avoided: Option<&Host>,
    ) -> Result<Result<(), Vec<String>>, Failure> {
        let mut errors = Vec::new();
        for address in self.lab.known_addresses()?.iter().filter(|address| Some(*address) != avoided) {
            let index = match self.connect(address) {
                Err(error) if self.unreachable.iter().any(|(other, _)| other == address) => {
                    errors.push(error.to_string());
                    continue;
                }
                // Trying the other hosts could take the locks that another run needs next.
                result => result?,
            };
            match list_members(&mut self.hosts[index]) {
                Ok(members) => {
                    self.hosts.retain(|host| members.iter().any(|member| member.address == host.address));
                    self.members = members;
                    return Ok(Ok(()));
                }
                Err(error) => errors.push(error.to_string()),
            }
        }
        Ok(Err(errors))
    }

    /// Connects to the host at `address` unless that has happened, and returns its index in `hosts`.
    pub(super) fn connect(&mut self, address: &Host) -> Result<usize, Failure> {
        if let Some(index) = self.hosts.iter().position(|host| host.address == *address) {
            return Ok(index);
        }
        if let Some((_, error)) = self.unreachable.iter().find(|(other, _)| other == address) {
            return Err(Failure::run(error));
        }
        let target = self.lab.target(address);
        print_line(&format!("{}: checking the host", target.destination))?;
        let host = match self.lab.hosts.rebooting == Some(address.to_string()) {
            true => Ok(RemoteHost::await_reboot(&target, &mut self.sudo)?),
            false => RemoteHost::connect(&target, &mut self.sudo),
        };
        self.hosts.push(host.map_err(|error| match error {
            SessionError::Connection(cause) => {
                let (folder, name) = (self.lab.folder.display(), &target.destination);
                let error = format!(
                    "{cause}. If the host is lost, run `quorate replace-host {folder} {name} NEW_HOST`"
                );
                self.unreachable.push((address.clone(), error.clone()));
                Failure::run(error)
            }
            SessionError::Other(failure) => failure,
        })?);
        Ok(self.hosts.len() - 1)
    }

    /// Connects to all members, except the one at `avoided`.
    pub(super) fn lock_all(&mut self, avoided: Option<&Host>) -> Result<(), Failure> {
        for DeployedMember { address, .. } in
            self.members.clone().iter().filter(|member| Some(&member.address) != avoided)
        {
            let index = self.connect(address)?;
            if !self.hosts[index].facts.has_service || self.hosts[index].facts.installed.is_none() {
                let remedy =
                    "if it has lost its disk, run `quorate replace-host`, and otherwise `quorate install`";
                return Err(
                    self.hosts[index].failure(&format!("it has no systemd service quorate; {remedy}"))
                );
            }
        }
        Ok(())
    }

    /// Whether the cluster serves all clients without one of its nodes.
    pub(super) fn is_replicated(&self) -> bool {
        self.members.len() > 1 && !is_federated(&self.hosts[0])
    }

    /// Waits until all other members are healthy and have caught up.
    pub(super) fn await_safe_to_stop(&mut self, node: u32, timeout: Duration) -> Result<(), Failure> {
        if !self.is_replicated() {
            return Ok(());
        }
        wait_until(&format!("node {node} is not safe to stop"), timeout, || {
            let mut verdict = Err(String::new());
            // Only a running node answers.
            for host in &mut self.hosts {
                verdict = host.admin::<Value>(&["members", "safe-to-stop", &node.to_string()])?.map(drop);
                if verdict.is_ok() || host.admin::<Value>(&["health"])?.is_ok() {
                    break;
                }
            }
            Ok(verdict.map_err(|why| why.split_once(" now: ").map_or(&*why, |(_, reason)| reason).to_owned()))
        })
    }

    /// Waits until `node` has caught up, which is when another one could stop.
    pub(super) fn await_caught_up(&mut self, node: u32, timeout: Duration) -> Result<(), Failure> {
        let other = self.members.iter().find(|member| member.node != node).map(|member| member.node);
        other.map_or(Ok(()), |other| self.await_safe_to_stop(other, timeout))
    }
}

pub(super) fn is_federated(host: &RemoteHost) -> bool {
    let name = host.option("cluster.architecture").and_then(toml::Value::as_str);
    ArchitectureOption::all()
        .any(|(known, architecture)| Some(known) == name && !architecture.is_replicated())
}

fn list_members(host: &mut RemoteHost) -> Result<Vec<DeployedMember>, Failure> {
    if host.config.is_none() && !host.facts.has_service {
        return Err(host.failure("it has no node"));
    }
    if host.is_standalone() {
        return Ok(vec![DeployedMember {
            node: 1,
            address: host.address.clone(),
            is_live: host.facts.running.is_some(),
        }]);
    }
    let listing: MemberListing = host.admin(&["members"])?.map_err(|why| host.failure(&why))?;
    let member = |listed: ListedMember| {
        let is_leaving = listed.is_leaving || listed.standing == "leaves";
        let address = listed.address.parse::<Address>().ok().filter(|_| !is_leaving)?.host();
        Some(DeployedMember {
            node: listed.node,
            address,
            is_live: !["unreachable", "broken"].contains(&&*listed.standing),
        })
    };
    Ok(listing.members.into_iter().filter_map(member).collect())
}

/// Whether `node` is a member that is not being removed.
pub(super) fn has_member(host: &mut RemoteHost, node: u32) -> Result<bool, Failure> {
    Ok(list_members(host)?.iter().any(|member| member.node == node))
}

/// Waits until the new node on `host` has its replicas, and all copies of the archive are complete.
pub(super) fn await_settled(host: &mut RemoteHost, timeout: Duration) -> Result<(), Failure> {
    wait_until("the new node has not copied its data", timeout, || {
        if !host.admin::<MemberListing>(&["members"])?.is_ok_and(|listing| listing.is_settled) {
            return Ok(Err("replicas are being moved".to_owned()));
        }
        let copies = match host.admin::<ArchiveStatus>(&["archive"])? {
            Ok(status) => status.copies,
            Err(why) => return Ok(Err(why)),
        };
        let mut problems = copies.into_iter().filter_map(|copy| {
            let problem = match copy.status {
                // A full copy has its own alert, and waiting does not help.
                Some(status) => status.problem.filter(|problem| !problem.contains("disk budget"))?,
                None => "it does not respond".to_owned(),
            };
            Some(format!("the archive of node {} is incomplete: {problem}", copy.node))
        });
        Ok(problems.next().map_or(Ok(()), Err))
    })
}
