//! `quorate add-host` and `quorate replace-host`: bring a new node into the cluster.

use super::cluster::{self, DeployedCluster};
use super::host::RemoteHost;
use super::lab::{HostReplacement, HostSpec};
use super::program::ClusterBinaries;
use super::ssh_config::SshConfig;
use super::{BinaryOptions, DeployedClusterArgs, addresses, checks, common_options, outdated, warn};
use crate::commands::invite;
use crate::commands::output::print_line;
use crate::commands::prepare::DEFAULT_PORTS;
use crate::commands::saved_connection;
use clap::Args;
use quorate_common::address::Host;
use quorate_common::error::Failure;

/// Add a node on a further host
#[derive(Args)]
#[command(after_help = "Example:\n  quorate add-host lab lab-4")]
pub(crate) struct AddOptions {
    #[command(flatten)]
    existing: DeployedClusterArgs,
    /// The new host, as for ssh; HOST=ADDRESS chooses the address for sensors and other nodes
    #[arg(value_name = "HOST")]
    host: HostSpec,
    #[command(flatten)]
    binaries: BinaryOptions,
}

const REPLACE_HELP: &str = "\
    Examples:\n  quorate replace-host lab lab-2          after a new disk or a new installation\n  \
    quorate replace-host lab lab-2 lab-4    with another machine";

/// Replace the node of a failed host
#[derive(Args)]
#[command(after_help = REPLACE_HELP)]
pub(crate) struct ReplaceOptions {
    #[command(flatten)]
    existing: DeployedClusterArgs,
    /// The failed host, by its SSH name or its address
    #[arg(value_name = "OLD")]
    old: HostSpec,
    /// The host of the new node [default: OLD]
    #[arg(value_name = "NEW")]
    new: Option<HostSpec>,
    /// Proceed even if no other member has a complete copy of the archive
    #[arg(long)]
    lose_archive: bool,
    #[command(flatten)]
    binaries: BinaryOptions,
}

/// Runs `quorate add-host`.
pub(in crate::commands) fn add(AddOptions { existing, host, binaries }: &AddOptions) -> Result<(), Failure> {
    let mut programs = ClusterBinaries::new(&binaries.binary)?;
    let lab = existing.lab()?;
    let target = lab.complete(host);
    let mut cluster = DeployedCluster::find(lab, existing.access.sudo()?, None)?;
    check_joinable(&cluster)?;
    let mut host = connect(&mut cluster, &target, &mut programs)?;
    cluster.lock_all(Some(&host.address))?;
    outdated::check(&mut cluster.hosts, &cluster.lab.folder)?;
    let member =
        cluster.members.iter().find(|member| member.address == host.address).map(|member| member.node);
    match (host.has_node_of(&cluster.lab)?, member) {
        (true, None) => {
            return Err(host.failure(
                "its node has left the cluster; stop it, and move /etc/quorate and /var/lib/quorate away",
            ));
        }
        (true, Some(_)) => {}
        (false, Some(node)) if !host.facts.is_joining => {
            return Err(host.failure(&format!("it has lost node {node}; use `quorate replace-host` instead")));
        }
        (false, _) => {
            let version = check_new(&mut cluster, &mut host, &mut programs)?;
            existing.confirmation.ask(&format!(
                "add a node with {version} on {}, at {}",
                host.name(),
                host.address
            ))?;
            join(&mut cluster, &mut host, &[])?;
        }
    }
    finish(&mut cluster, &mut host, existing)?;
    print_line(&format!(
        "{} is a member; sensors can now also use its address, {}",
        host.name(),
        host.address
    ))
}

/// Runs `quorate replace-host`.
pub(in crate::commands) fn replace(options: &ReplaceOptions) -> Result<(), Failure> {
    let ReplaceOptions { existing, old, new, lose_archive, binaries } = options;
    let (mut programs, lab) = (ClusterBinaries::new(&binaries.binary)?, existing.lab()?);
    let pending = lab.hosts.replacing.clone().filter(|pending| pending.name == old.destination);
    let (name, old) = (old.destination.clone(), lab.complete(old));
    let address = pending.as_ref().and_then(|it| it.address.parse().ok()).or_else(|| old.address.clone());
    let address: Host = address
        .map_or_else(|| SshConfig::read(&name)?.host_name().parse().map_err(|_| unknown(&name)), Ok)?;
    let target =
        new.as_ref().map_or(HostSpec { address: Some(address.clone()), ..old }, |new| lab.complete(new));
    let mut cluster = DeployedCluster::find(lab, existing.access.sudo()?, Some(&address))?;
    check_joinable(&cluster)?;
    let member = cluster.members.iter().find(|member| member.address == address);
    if member.is_none()
        && pending.is_none()
        && cluster.members.iter().any(|it| Some(&it.address) == target.address.as_ref())
    {
        return print_line(&format!(
            "{name} is no longer a member, and {} is one; nothing remains to do",
            target.destination
        ));
    }
    let node = pending
        .map(|pending| pending.node)
        .or(member.map(|member| member.node))
        .ok_or_else(|| unknown(&name))?;
    if member.is_some_and(|member| member.node == node && member.is_live) {
        return Err(Failure::run(format!(
            "node {node} on {name} is running, so it is not replaced; to retire that host, use `quorate add-host`, and \
             then `quorate members leave {node}`"
        )));
    }
    let mut host = connect(&mut cluster, &target, &mut programs)?;
    cluster.members.retain(|member| member.address != address && member.address != host.address);
    cluster.lock_all(None)?;
    outdated::check(&mut cluster.hosts, &cluster.lab.folder)?;
    let has_node = host.has_node_of(&cluster.lab)?;
    let is_replaced = !cluster::has_member(&mut cluster.hosts[0], node)?;
    let is_in_place =
        has_node && host.option("cluster.node").and_then(toml::Value::as_integer) == Some(node.into());
    if has_node && !is_in_place && !is_replaced {
        return Err(host.failure("it has another node of the cluster; choose an empty host"));
    }
    if is_in_place || !has_node {
        let version = match is_in_place {
            true => checks::resources(&mut host, checks::RESTART_KIB).map(|()| "its program".to_owned())?,
            false => check_new(&mut cluster, &mut host, &mut programs)?,
        };
        let action = format!("replace node {node} for good, by a new node with {version} on {}", host.name());
        existing.confirmation.ask(&action)?;
        cluster.lab.hosts.replacing = Some(HostReplacement { name, node, address: address.to_string() });
        cluster.lab.save()?;
        let node = node.to_string();
        if is_in_place {
            host.report("joining with a new node ID")?;
            host.session.run("replace the node", &["replace_in_place", &node], &[])?;
        } else {
            join(
                &mut cluster,
                &mut host,
                &Vec::from_iter(
                    ["--replace", &node].into_iter().chain(lose_archive.then_some("--lose-archive")),
                ),
            )?;
        }
    }
    finish(&mut cluster, &mut host, existing)?;
    if host.address != address {
        cluster.lab.hosts.ssh.remove(&address.to_string());
        saved_connection::remove_host(&cluster.lab.folder, &address)?;
        warn(&format!(
            "the sensors know the address {address}, but not {}; repeat `quorate add-sensor` for each",
            host.address
        ));
    }
    cluster.lab.hosts.replacing = None;
    cluster.lab.hosts.rebooting.take_if(|rebooting| *rebooting == address.to_string());
    cluster.lab.save()?;
    print_line(&format!("the node on {} has replaced node {node}", host.name()))
}

fn unknown(name: &str) -> Failure {
    Failure::usage(format!("no member runs on {name}; name it by the address that `quorate members` lists"))
}

fn check_joinable(cluster: &DeployedCluster) -> Result<(), Failure> {
    if cluster.hosts.iter().any(|host| host.is_standalone() || cluster::is_federated(host)) {
        return Err(Failure::run(
            "a single or federated node cannot be joined; rebuild the cluster on other hosts with `quorate deploy \
             --restore` (docs/guide/recovery.md#all-machines-are-lost)",
        ));
    }
    cluster.lab.check_ca_key()
}

/// Connects to the host of the new node, which does not count among the cluster's hosts.
fn connect(
    cluster: &mut DeployedCluster,
    target: &HostSpec,
    programs: &mut ClusterBinaries,
) -> Result<RemoteHost, Failure> {
    let is_same = |host: &RemoteHost| {
        host.name() == target.destination || Some(&host.address) == target.address.as_ref()
    };
    if let Some(index) = cluster.hosts.iter().position(is_same) {
        return Ok(cluster.hosts.remove(index));
    }
    print_line(&format!("{}: checking the host", target.destination))?;
    let mut host = RemoteHost::connect(target, &mut cluster.sudo)?;
    addresses::choose(&mut host, target, programs)?;
    Ok(host)
}

/// Checks an empty host, and returns the version that it will get.
fn check_new(
    cluster: &mut DeployedCluster,
    host: &mut RemoteHost,
    programs: &mut ClusterBinaries,
) -> Result<String, Failure> {
    checks::resources(host, checks::NEW_NODE_KIB)?;
    let ports = cluster.lab.founders()?.first().map_or(DEFAULT_PORTS, |(_, ports)| *ports);
    checks::network(&mut [host], &mut Vec::from_iter(&mut cluster.hosts), ports, programs)?;
    let version = programs.stage(host)?.version;
    if let Some(other) =
        cluster.hosts.iter().find(|it| it.facts.version.as_ref().is_some_and(|it| !it.ends_with(&version)))
    {
        warn(&format!("{} runs another version; run `quorate upgrade` afterwards", other.name()));
    }
    Ok(version)
}

fn join(cluster: &mut DeployedCluster, host: &mut RemoteHost, options: &[&str]) -> Result<(), Failure> {
    host.report("joining the cluster")?;
    cluster.lab.hosts.ssh.insert(host.address.to_string(), host.name().to_owned());
    cluster.lab.save()?;
    addresses::extend_certificate(host, &cluster.lab, invite::certificate_name(&host.address))?;
    let token = invite::token(&cluster.lab.folder, &host.address, 1, None)?;
    host.send_units()?;
    let common = common_options::collect(&mut cluster.hosts, &host.address)?;
    host.put("common", "options.toml", toml::to_string(&common).expect("the values are TOML").as_bytes())?;
    // The token lists the founders, which may all have been replaced.
    let via = cluster.hosts[0].address.to_string();
    host.session
        .run("join the cluster", &[&["join", "--via", &via], options].concat(), token.as_bytes())
        .map(drop)
}

fn finish(
    cluster: &mut DeployedCluster,
    host: &mut RemoteHost,
    existing: &DeployedClusterArgs,
) -> Result<(), Failure> {
    cluster.lab.hosts.ssh.insert(host.address.to_string(), host.name().to_owned());
    cluster.lab.save()?;
    host.report("copying the cluster's data")?;
    host.session.run("start the node", &["start", "start"], &[])?;
    host.await_ready()?;
    cluster::await_settled(host, existing.timeout())
}
