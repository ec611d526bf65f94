//! `quorate upgrade` and `quorate reboot`: restart the nodes one at a time.

use super::cluster::{DeployedCluster, DeployedMember};
use super::host::RemoteHost;
use super::program::{ClusterBinaries, StagedBinary};
use super::session::{SessionError, StepOutcome};
use super::{BinaryOptions, DeployedClusterArgs, checks};
use crate::commands::admin::render::table;
use crate::commands::output::print_line;
use clap::Args;
use quorate_common::error::Failure;
use quorate_common::noun::counted;

/// Install this version on all hosts, one at a time, after a backup
#[derive(Args)]
#[command(after_help = "Example:\n  quorate upgrade lab")]
pub(crate) struct UpgradeOptions {
    #[command(flatten)]
    existing: DeployedClusterArgs,
    #[command(flatten)]
    binaries: BinaryOptions,
}

/// Reboot all hosts, one at a time
#[derive(Args)]
#[command(after_help = "Example:\n  quorate reboot lab")]
pub(crate) struct RebootOptions {
    #[command(flatten)]
    existing: DeployedClusterArgs,
}

/// Locks and checks all hosts. The members that are down come first, because no other one may stop.
pub(super) fn open(
    existing: &DeployedClusterArgs,
) -> Result<(DeployedCluster, Vec<DeployedMember>), Failure> {
    let mut cluster = DeployedCluster::find(existing.lab()?, existing.access.sudo()?, None)?;
    cluster.lock_all(None)?;
    cluster.hosts.iter_mut().try_for_each(|host| checks::resources(host, checks::RESTART_KIB))?;
    let mut members = cluster.members.clone();
    members.sort_by_key(|member| member.is_live);
    Ok((cluster, members))
}

pub(super) fn confirm(
    existing: &DeployedClusterArgs,
    cluster: &DeployedCluster,
    verb: &str,
    count: usize,
) -> Result<(), Failure> {
    let effect = if cluster.is_replicated() { "while the others serve" } else { "while its clients wait" };
    existing.confirmation.ask(&format!("{verb} {}, each {effect}", counted(count as u64, "host")))?;
    cluster.lab.save()
}

/// Runs `quorate upgrade`.
pub(in crate::commands) fn upgrade(
    UpgradeOptions { existing, binaries }: &UpgradeOptions,
) -> Result<(), Failure> {
    let mut programs = ClusterBinaries::new(&binaries.binary)?;
    let (mut cluster, members) = open(existing)?;
    if cluster.members.len() > 1 {
        super::outdated::check(&mut cluster.hosts, &cluster.lab.folder)?;
    }
    let (mut outdated, mut rows) = (Vec::new(), Vec::new());
    for member in members {
        let index = cluster.connect(&member.address)?;
        let host = &mut cluster.hosts[index];
        let StagedBinary { version, checksum } = programs.stage(host)?;
        if host.facts.installed.as_ref() != Some(&checksum) {
            host.session.run("use its configuration with the new version", &["check_staged"], &[])?;
        }
        let is_done = member.is_live && [&host.facts.installed, &host.facts.running] == [&Some(checksum); 2];
        let action = if is_done { "keep".to_owned() } else { format!("install {version}") };
        rows.push([
            host.name().to_owned(),
            member.node.to_string(),
            installed_version(host).to_owned(),
            action,
        ]);
        outdated.extend((!is_done).then_some((index, member, version)));
    }
    print_line(&format!("\n{}", table(["host", "node", "version", "action"], rows)))?;
    if !outdated.is_empty() {
        print_line("Once all nodes run the new version, the old one may refuse their data.")?;
        confirm(existing, &cluster, "upgrade", outdated.len())?;
    }
    // A single node that is down can give no backup, and a repeated run has taken one.
    if let Some((index, ..)) = outdated.iter().find(|(_, member, _)| member.is_live) {
        let host = &mut cluster.hosts[*index];
        let label = installed_version(host).replace(|it: char| !it.is_ascii_alphanumeric() && it != '.', " ");
        let name =
            format!("before-upgrade-from-{}.backup", Vec::from_iter(label.split_whitespace()).join("-"));
        host.report("taking a backup")?;
        let path = host.session.run("take a backup", &["take_backup", &name], &[])?;
        host.report(&format!("the backup is {}", path.trim()))?;
    }
    for (index, member, version) in &outdated {
        cluster.await_safe_to_stop(member.node, existing.timeout())?;
        let host = &mut cluster.hosts[*index];
        host.report(&format!("restarting node {} with {version}", member.node))?;
        let restarted =
            host.session.run("run the new version", &["upgrade"], &[]).and_then(|_| host.await_ready());
        restarted.map_err(|cause| roll_back(host, &cause, "roll_back", "version"))?;
    }
    cluster
        .members
        .clone()
        .iter()
        .take(2)
        .try_for_each(|it| cluster.await_caught_up(it.node, existing.timeout()))?;
    print_line("all nodes run the new version; `quorate members --wide` shows it")
}

fn installed_version(host: &RemoteHost) -> &str {
    host.facts.version.as_deref().unwrap_or_default().trim_start_matches("quorate ")
}

/// Restarts the node with its previous `part` by the given `step`, and describes the state in which the command ends.
pub(super) fn roll_back(host: &mut RemoteHost, cause: &Failure, step: &str, part: &str) -> Failure {
    let action = format!("go back to the previous {part}");
    let restored = host.session.run(&action, &[step], &[]).and_then(|_| host.await_ready());
    Failure::run(match restored {
        Ok(()) => format!("{cause}\nThat node runs its previous {part} again, and the command has stopped."),
        Err(error) => format!("{cause}\n{error}\nThe command has stopped. Fix that node, and repeat it."),
    })
}

/// Runs `quorate reboot`.
pub(in crate::commands) fn reboot(RebootOptions { existing }: &RebootOptions) -> Result<(), Failure> {
    let (mut cluster, members) = open(existing)?;
    confirm(existing, &cluster, "reboot", members.len())?;
    for DeployedMember { node, address, .. } in &members {
        cluster.await_safe_to_stop(*node, existing.timeout())?;
        cluster.lab.hosts.rebooting = Some(address.to_string());
        cluster.lab.save()?;
        let index = cluster.connect(address)?;
        let mut host = cluster.hosts.remove(index);
        host.report("rebooting")?;
        let refusal = match host.session.try_run(&["reboot_host"], &[]) {
            Ok(StepOutcome { has_succeeded: false, errors, .. }) if !errors.is_empty() => {
                Some(host.failure(&format!("cannot reboot: {errors}")))
            }
            // The shutdown can end the step, or its connection.
            Ok(_) | Err(SessionError::Connection(_)) => None,
            Err(SessionError::Other(failure)) => Some(failure),
        };
        drop(host);
        let mut host = RemoteHost::await_reboot(&cluster.lab.target(address), &mut cluster.sudo)?;
        cluster.lab.hosts.rebooting = None;
        cluster.lab.save()?;
        refusal.map_or(Ok(()), Err)?;
        host.session.run("start the node", &["start", "start"], &[])?;
        host.await_ready()?;
        host.report(&format!("node {node} serves again"))?;
        cluster.hosts.push(host);
    }
    members.last().map_or(Ok(()), |last| cluster.await_caught_up(last.node, existing.timeout()))?;
    print_line("all hosts have rebooted")
}
