//! Chooses the address of a new node, and resolves it on its host.

use super::host::{RemoteHost, unknown_address};
use super::lab::{DeploymentDir, HostSpec};
use super::program::ClusterBinaries;
use quorate_common::address::Host;
use quorate_common::error::Failure;
use std::net::IpAddr;

/// Gives `host` the host name in the user's SSH configuration, unless that means loopback on the host itself. A node
/// could not listen there, so it then gets the address that SSH has reached, or the IPv4 address of that interface,
/// which every sensor can use.
pub(super) fn choose(
    host: &mut RemoteHost,
    target: &HostSpec,
    programs: &mut ClusterBinaries,
) -> Result<(), Failure> {
    if target.address.is_none() && resolve(host, programs)?.is_none() {
        let reached = host.session.server_address.filter(|address| !address.is_loopback());
        let reached = reached.ok_or_else(|| unknown_address(host.name()))?;
        host.address = reached.into();
        let ipv4 = other_version(host, programs)?.into_iter().find(IpAddr::is_ipv4);
        host.address = ipv4.unwrap_or(reached).into();
    }
    Ok(())
}

/// If the host's address is an IP address, the addresses of the other version on its interface.
pub(super) fn other_version(
    host: &mut RemoteHost,
    programs: &mut ClusterBinaries,
) -> Result<Vec<IpAddr>, Failure> {
    match host.address {
        Host::Number(address) => list(host, programs, &["other-version", &address.to_string()]),
        Host::Name(_) => Ok(Vec::new()),
    }
}

/// Adds the host's other addresses to its certificate `name`.
pub(super) fn extend_certificate(
    host: &RemoteHost,
    lab: &DeploymentDir,
    name: String,
) -> Result<(), Failure> {
    // Without the key, the certificates are the user's own.
    if host.other_addresses.is_empty() || lab.check_ca_key().is_err() {
        return Ok(());
    }
    let others = host.other_addresses.iter().map(IpAddr::to_string);
    lab.issue_certificate(&Vec::from_iter([name, host.address.to_string()].into_iter().chain(others)))
        .map(drop)
}

/// An IP address on which the host's node would listen, unless others could not connect to it.
pub(super) fn resolve(
    host: &mut RemoteHost,
    programs: &mut ClusterBinaries,
) -> Result<Option<IpAddr>, Failure> {
    let addresses = match host.address.clone() {
        Host::Number(address) => vec![address],
        Host::Name(name) => list(host, programs, &["resolve", name.as_str()])?,
    };
    Ok(addresses.into_iter().find(|address| !address.is_loopback()))
}

fn list(
    host: &mut RemoteHost,
    programs: &mut ClusterBinaries,
    step: &[&str],
) -> Result<Vec<IpAddr>, Failure> {
    programs.provide_host_steps(host)?;
    let output = host.session.run("find its addresses", &[&["host_step"], step].concat(), &[])?;
    Ok(output.lines().flat_map(str::parse).collect())
}
