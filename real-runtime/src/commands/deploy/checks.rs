//! The checks that precede every change of a host.

use super::host::RemoteHost;
use super::program::ClusterBinaries;
use super::{addresses, host_step, warn};
use crate::commands::prepare::Ports;
use quorate_common::address::Address;
use quorate_common::duration;
use quorate_common::error::Failure;
use quorate_common::quantity::format_bytes;
use quorate_node::util::clock;
use std::net::SocketAddr;

/// Well below the difference at which the alert `clock_differs` fires.
const CLOCK_DIFFERENCE_S_MAX: u64 = 10;
/// A host with 512 MiB reports somewhat less.
const MEMORY_KIB_MIN: u64 = 400 << 10;
/// The free space for a new node, and for the restart of an existing one.
pub(super) const NEW_NODE_KIB: u64 = 2 << 20;
pub(super) const RESTART_KIB: u64 = 256 << 10;

/// Checks the clock and the memory, and that the disk has `needed_kib` of free space.
pub(super) fn resources(host: &mut RemoteHost, needed_kib: u64) -> Result<(), Failure> {
    let now_s = || clock::wall().as_millis() / 1_000;
    let before_s = now_s();
    let time = host.session.run("read the clock", &["time_s"], &[])?;
    let time_s: u64 = time
        .trim()
        .parse()
        .map_err(|_| host.failure(&format!("`date +%s` prints {time:?}, which is no time")))?;
    let difference_s = time_s.abs_diff(time_s.clamp(before_s, now_s().max(before_s)));
    if difference_s > CLOCK_DIFFERENCE_S_MAX {
        let (size, side) =
            (duration::format(difference_s), if time_s > before_s { "ahead of" } else { "behind" });
        return Err(host.failure(&format!(
            "its clock is {size} {side} this computer's; correct the wrong one with `sudo timedatectl set-ntp true`"
        )));
    }
    let (memory, free) = (host.facts.memory_kib, host.facts.data_free_kib);
    if memory < MEMORY_KIB_MIN {
        return Err(host
            .failure(&format!("it has {} of memory, but a node needs 512 MiB", format_bytes(memory << 10))));
    }
    if free < needed_kib {
        let (free, needed) = (format_bytes(free << 10), format_bytes(needed_kib << 10));
        return Err(host.failure(&format!(
            "the disk of /var/lib/quorate has {free} free, but needs {needed}; free some space, or mount a larger disk there"
        )));
    }
    Ok(())
}

/// Checks that the `new` hosts have free ports, and that they and the `running` ones reach each other.
pub(super) fn network(
    new: &mut [&mut RemoteHost],
    running: &mut [&mut RemoteHost],
    ports: Ports,
    programs: &mut ClusterBinaries,
) -> Result<(), Failure> {
    let is_cluster = new.len() + running.len() > 1;
    let public = [ports.clients, ports.monitoring];
    for host in new.iter_mut() {
        programs.provide_host_steps(host)?;
        let own = addresses::resolve(host, programs)?.ok_or_else(|| {
            host.failure(&format!(
                "there, {} is unknown or means loopback, so others could not connect; correct its /etc/hosts, or \
                 write the host as {}=IP_ADDRESS",
                host.address,
                host.name()
            ))
        })?;
        let used = public.into_iter().chain(is_cluster.then_some(ports.members)).map(|port| (own, port));
        let used = used.chain([([127, 0, 0, 1].into(), ports.monitoring)]);
        host.other_addresses = addresses::other_version(host, programs)?;
        let wildcard = (host_step::other_wildcard(own), ports.clients);
        let used = used.chain((!host.other_addresses.is_empty()).then_some(wildcard));
        let addresses = Vec::from_iter(used.map(|address| SocketAddr::from(address).to_string()));
        let step = Vec::from_iter(["listen"].into_iter().chain(addresses.iter().map(String::as_str)));
        let outcome = host.session.try_run(&step, &[])?;
        if !outcome.has_succeeded {
            let remedy = match &outcome.errors {
                cause if cause.contains("in use") => {
                    "stop the program that `sudo ss -ltnp` shows there".to_owned()
                }
                cause if cause.contains("assign") => {
                    format!("name one of the host's own addresses, as in {}=ADDRESS", host.name())
                }
                cause => return Err(host.failure(&format!("cannot check its ports: {cause}"))),
            };
            return Err(host.failure(&format!("a node could not listen ({}); {remedy}", outcome.errors)));
        }
    }
    let targets =
        |hosts: &[&mut RemoteHost]| Vec::from_iter(hosts.iter().map(|host| host.address.at(ports.members)));
    let (new_targets, all_targets) = (targets(new), [targets(new), targets(running)].concat());
    new.iter_mut().try_for_each(|host| reach(host, &all_targets, programs))?;
    running.iter_mut().try_for_each(|host| reach(host, &new_targets, programs))?;
    for host in new {
        if let Some(closed) = public
            .map(|port| host.address.at(port))
            .iter()
            .find(|address| host_step::connect(address).is_err())
        {
            let problem = format!("this computer cannot reach {closed}");
            match host.ssh.has_jump_host() {
                true => {
                    warn(&format!("{problem}, so use the dashboard and the sensors from the hosts' network"));
                }
                false => return Err(host.failure(&format!("{problem}; open that port in the firewall"))),
            }
        }
        host.session.run("release the ports", &["stop_listening"], &[])?;
    }
    Ok(())
}

fn reach(host: &mut RemoteHost, targets: &[Address], programs: &mut ClusterBinaries) -> Result<(), Failure> {
    let own = host.address.clone();
    for target in targets.iter().filter(|target| target.host() != own) {
        programs.provide_host_steps(host)?;
        let outcome = host.session.try_run(&["host_step", "connect", &target.to_string()], &[])?;
        if !outcome.has_succeeded {
            return Err(host.failure(&format!(
                "it cannot reach {target}: {}; check the address, and open that port in the firewall",
                outcome.errors
            )));
        }
    }
    Ok(())
}
