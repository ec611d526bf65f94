//! Chooses the address of a new node, and resolves it on its host.

use super::host::{RemoteHost, unknown_address};
use super::lab::HostSpec;
use super::program::ClusterBinaries;
use quorate_common::address::Host;
use quorate_common::error::Failure;
use std::net::IpAddr;

/// Gives `host` the host name in the user's SSH configuration, unless that means loopback on the host itself. A node
/// could not listen there, so it then gets the address that SSH has reached.
pub(super) fn choose(
    host: &mut RemoteHost,
    target: &HostSpec,
    programs: &mut ClusterBinaries,
) -> Result<(), Failure> {
    if target.address.is_none() && resolve(host, programs)?.is_none() {
        let reached = host.session.server_address.filter(|address| !address.is_loopback());
        host.address = reached.ok_or_else(|| unknown_address(host.name()))?.into();
    }
    Ok(())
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
