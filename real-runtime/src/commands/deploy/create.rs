//! `quorate deploy`: turns empty hosts into a running cluster.
//!
//! All nodes are installed before the first one starts. So an empty host beside a node with data has lost its disk,
//! and must not become a founder again.

use super::host::RemoteHost;
use super::lab::{CONFIG_FILE, DeploymentDir, HostSpec};
use super::node_file::NodeFile;
use super::program::ClusterBinaries;
use super::restoring::{self, Backup};
use super::{BinaryOptions, SudoOptions, addresses, checks, plan, rebuild, wait_until};
use crate::commands::admin::confirm::ConfirmFlag;
use crate::commands::admin::render::{fields, table};
use crate::commands::output::print_line;
use crate::commands::prepare::{self, DEFAULT_PORTS};
use broker_core::TopicFilter;
use broker_core::internal::archive::can_record;
use clap::Args;
use quorate_common::address::Host;
use quorate_common::admin_types::archive::{ArchiveStatus, ReadingsDeleted};
use quorate_common::config::{Config, ConfigSource};
use quorate_common::duration;
use quorate_common::error::Failure;
use quorate_common::noun::counted;
use quorate_common::quantity::format_bytes;
use quorate_common::{retention, text_file};
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

const AFTER_HELP: &str = "\
    The hosts need Linux with systemd, and SSH as root or as a user with sudo. After an interruption, repeat the \
    command.\n\n\
    Examples:\n  quorate deploy lab lab-1 lab-2 lab-3\n  quorate deploy lab pi@192.168.1.5 --keep 2y\n  \
    quorate deploy lab lab-1 lab-2 lab-3 --restore backups/quorate-20270108T031207.415Z.backup";
const FILE_BYTES_MAX: u64 = 64 << 20;
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(60);

/// Install and start a secured cluster on hosts that you can reach with ssh
#[derive(Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct CreateOptions {
    /// A directory for the cluster's keys and tokens on this computer, or one from `quorate prepare`
    #[arg(value_name = "DIR")]
    folder: PathBuf,
    /// One host, or at least three, as for ssh; HOST=ADDRESS chooses the address for sensors and other nodes
    #[arg(value_name = "HOST", required = true)]
    hosts: Vec<HostSpec>,
    /// The topics that the cluster archives
    #[arg(long, value_name = "FILTER", default_value = "#", value_parser = parse_filter)]
    archive: String,
    /// Delete archived readings at this age, such as 90d or 2y [default: never]
    #[arg(long, value_name = "TIME", value_parser = duration::parse_age)]
    keep: Option<u32>,
    /// Rebuild a lost cluster from this backup, with the CA, the tokens and the options in DIR
    #[arg(long, value_name = "FILE", conflicts_with_all = ["archive", "keep"])]
    restore: Option<PathBuf>,
    /// Restore without the readings of the archive, which are in a second file beside the backup
    #[arg(long, requires = "restore")]
    no_archive: bool,
    #[command(flatten)]
    binaries: BinaryOptions,
    #[command(flatten)]
    access: SudoOptions,
    #[command(flatten)]
    confirmation: ConfirmFlag,
}

/// A host, and the part of the work that it still needs.
struct InitialHost {
    host: RemoteHost,
    is_installed: bool,
    version: String,
}

impl InitialHost {
    fn has_started(&self) -> bool {
        self.host.facts.data_directory.is_some()
    }
}

/// Runs the subcommand with its parsed arguments.
pub(in crate::commands) fn execute(options: &CreateOptions) -> Result<(), Failure> {
    prepare::check_directory(&options.folder)?;
    if options.hosts.len() == 2 {
        return Err(Failure::usage(format!(
            "two hosts tolerate no failure; name one host or at least three, after the directory ({})",
            options.folder.display()
        )));
    }
    let mut lab = DeploymentDir::read(&options.folder)?;
    if options.restore.is_some() && !lab.is_prepared() {
        return Err(Failure::usage(format!(
            "{} is not the directory of a cluster, and --restore needs the CA that the sensors trust; check the \
             name. If the directory is lost, run `quorate deploy` without --restore, then `quorate restore`, and \
             give every sensor the new ca.crt (docs/guide/recovery.md#all-machines-are-lost)",
            lab.folder.display()
        )));
    }
    let mut programs = ClusterBinaries::new(&options.binaries.binary)?;
    let backup =
        options.restore.as_ref().map(|path| Backup::verify(path, !options.no_archive, &lab)).transpose()?;
    let mut founders = inspect(options, &lab, &mut programs)?;
    let addresses = Vec::from_iter(founders.iter().map(|founder| founder.host.address.clone()));
    let prepared = if lab.is_prepared() { lab.founders()? } else { Vec::new() };
    let ports = prepared.first().map_or(DEFAULT_PORTS, |(_, ports)| *ports);
    let prepared = Vec::from_iter(prepared.into_iter().map(|(address, _)| address));
    let rebuilt = match check_founders(&lab, &founders, &prepared, backup.as_ref())? {
        Directory::Fits => None,
        Directory::NeedsRebuild => {
            rebuild::check_is_lost(&lab, &addresses, ports, &mut founders[0].host, &mut programs)?;
            Some(rebuild::configurations(&lab, &addresses)?)
        }
    };
    check_hosts(&mut founders, ports, &mut programs, backup.as_ref())?;
    if backup.is_some() || !founders.iter().all(InitialHost::has_started) {
        let path = lab.founder_directory(1).join(CONFIG_FILE);
        let text = match &rebuilt {
            Some(files) => files[0].to_string(),
            None if lab.is_prepared() => NodeFile::read(&path)?.to_string(),
            None => prepare::default_configurations(&addresses).remove(0),
        };
        let config = ConfigSource::from_text(&path, text).for_admin_command().parse()?;
        print_line(&describe(options, &lab, &config, &founders, backup.as_ref())?)?;
        options.confirmation.ask(&format!("set up {}", counted(founders.len() as u64, "host")))?;
    }

    if let Some(files) = &rebuilt {
        print_line(&format!("creating the new nodes' files in {}", lab.folder.display()))?;
        rebuild::write(&mut lab, &addresses, files, ports)?;
    } else if !lab.is_prepared() {
        print_line(&format!("creating the keys and tokens in {}", lab.folder.display()))?;
        prepare::create_default(&lab.folder, &addresses)?;
    }
    if backup.is_some() || !founders.iter().any(InitialHost::has_started) {
        lab.hosts.restored = backup.as_ref().map(|backup| backup.id.clone());
    }
    lab.hosts.ssh.extend(founders.iter().map(|it| (it.host.address.to_string(), it.host.name().to_owned())));
    lab.save()?;
    let mut hosts = start_nodes(&lab, founders, backup.is_some())?;
    if let Some(backup) = &backup {
        backup.restore(&mut hosts[0])?;
        hosts.iter_mut().try_for_each(restoring::finish)?;
    }
    hosts.iter_mut().try_for_each(RemoteHost::await_ready)?;
    let archive_id = match backup.and_then(|backup| backup.archive_id) {
        None => start_archive(options, &mut hosts)?,
        restored => restored,
    };
    lab.hosts.archives.extend(archive_id);
    lab.save()?;
    hosts[0].report("taking the first backup")?;
    hosts[0].session.run("take a backup", &["run_backup_service"], &[])?;
    let (folder, dashboard) = (lab.folder.display(), addresses[0].at(ports.monitoring));
    print_line(&format!(
        "\nThe cluster runs. Keep {folder} safe: it has the only key of the CA.\n{}",
        fields([
            ("dashboard", format!("https://{dashboard}/")),
            (
                "",
                format!(
                    "import {folder}/certs/ca.crt into your browser, and log in with {folder}/admin-token"
                )
            ),
            ("commands", format!("export QUORATE_CONNECTION={}", absolute(&lab.connection_file()).display())),
            ("next", format!("quorate add-sensor {folder} NAME")),
        ])
        .trim_end()
    ))
}

fn inspect(
    options: &CreateOptions,
    lab: &DeploymentDir,
    programs: &mut ClusterBinaries,
) -> Result<Vec<InitialHost>, Failure> {
    let (mut sudo, mut founders) = (options.access.sudo()?, Vec::<InitialHost>::new());
    for (index, target) in options.hosts.iter().enumerate() {
        if options.hosts[..index].iter().any(|other| other.destination == target.destination) {
            return Err(Failure::usage(format!(
                "{} is named twice; each node needs its own host",
                target.destination
            )));
        }
        print_line(&format!("{}: checking the host", target.destination))?;
        let target = lab.complete(target);
        let mut host = RemoteHost::connect(&target, &mut sudo)?;
        addresses::choose(&mut host, &target, programs)?;
        if let Some(other) = founders.iter().find(|other| other.host.address == host.address) {
            return Err(host.failure(&format!(
                "it has the address of {}, {}",
                other.host.name(),
                host.address
            )));
        }
        let version =
            host.facts.version.as_deref().unwrap_or_default().trim_start_matches("quorate ").to_owned();
        founders.push(InitialHost { is_installed: host.has_node_of(lab)?, host, version });
    }
    Ok(founders)
}

/// How the directory relates to the hosts.
enum Directory {
    /// It is new, or has the files for these hosts.
    Fits,
    /// It belongs to a lost cluster.
    NeedsRebuild,
}

/// Checks that the hosts may become founders. `prepared` has the addresses in the directory, if any.
fn check_founders(
    lab: &DeploymentDir,
    founders: &[InitialHost],
    prepared: &[Host],
    backup: Option<&Backup>,
) -> Result<Directory, Failure> {
    let (folder, is_restoring) = (lab.folder.display(), backup.is_some());
    let is_repeated = backup.is_some_and(|backup| lab.hosts.restored.as_ref() == Some(&backup.id));
    let empty = founders.iter().find(|it| !it.is_installed);
    if let Some(InitialHost { host, .. }) = empty
        && founders.iter().any(InitialHost::has_started)
    {
        let name = host.name();
        return Err(host.failure(&format!(
            "it has no node, but the cluster exists; run `quorate replace-host {folder} {name}` if it has lost its \
             disk, or `quorate add-host {folder} {name}` if it is new. If a majority is lost, see \
             docs/guide/recovery.md#rescue-the-last-survivor"
        )));
    }
    for founder in founders.iter().filter(|it| it.is_installed) {
        let problem = match (is_restoring, restoring::is_awaited(&founder.host)) {
            (true, false) if !founder.has_started() => {
                "it still has the configuration of the lost node; stop the service, and move /etc/quorate away"
            }
            (true, false) if !is_repeated => {
                let state = if founder.host.facts.running.is_some() { "runs" } else { "has its data" };
                &format!(
                    "the cluster of {folder} still {state} here, and --restore is only for a lost one; for a failed \
                     host or damaged data, see docs/guide/recovery.md. If the cluster is new and empty, use \
                     `quorate restore`"
                )
            }
            (false, true) => {
                "its node waits for a backup (`admin.await_restore`); repeat the command with --restore"
            }
            _ => continue,
        };
        return Err(founder.host.failure(problem));
    }
    let are_the_hosts = |list: &[Host]| {
        list.len() == founders.len() && founders.iter().all(|it| list.contains(&it.host.address))
    };
    let is_fresh = founders.iter().all(|it| !it.is_installed);
    let is_same = are_the_hosts(prepared);
    if is_fresh && lab.is_prepared() && (is_restoring || !is_same && are_the_hosts(&lab.known_addresses()?)) {
        return Ok(Directory::NeedsRebuild);
    }
    if empty.is_some() && !is_same && (lab.is_prepared() || !is_fresh) {
        let addresses = Vec::from_iter(prepared.iter().map(Host::to_string)).join(", ");
        return Err(Failure::run(format!(
            "{folder} has the files for other hosts ({addresses}); name exactly those, with HOST=ADDRESS if needed. To \
             rebuild a lost cluster on these hosts, add --restore BACKUP. To extend a running one, use `quorate add-host`"
        )));
    }
    Ok(Directory::Fits)
}

fn check_hosts(
    founders: &mut [InitialHost],
    ports: prepare::Ports,
    programs: &mut ClusterBinaries,
    backup: Option<&Backup>,
) -> Result<(), Failure> {
    for (index, founder) in founders.iter_mut().enumerate().filter(|(_, founder)| !founder.has_started()) {
        // The first host also holds the backup's files for a while.
        let restored_kib = backup.map_or(0, |backup| backup.bytes >> 10) * if index == 0 { 2 } else { 1 };
        checks::resources(&mut founder.host, checks::NEW_NODE_KIB + restored_kib)?;
    }
    let (mut new, mut running) = (Vec::new(), Vec::new());
    for founder in founders.iter_mut() {
        let is_running = founder.has_started() && founder.host.facts.running.is_some();
        if is_running { &mut running } else { &mut new }.push(&mut founder.host);
    }
    checks::network(&mut new, &mut running, ports, programs)?;
    for founder in founders.iter_mut().filter(|founder| !founder.is_installed) {
        founder.version = programs.stage(&mut founder.host)?.version;
    }
    Ok(())
}

fn describe(
    options: &CreateOptions,
    lab: &DeploymentDir,
    config: &Config,
    founders: &[InitialHost],
    backup: Option<&Backup>,
) -> Result<String, Failure> {
    let row = |founder: &InitialHost| {
        let (host, facts) = (&founder.host, &founder.host.facts);
        let action = match (founder.is_installed, founder.has_started()) {
            (false, _) => "install",
            (true, false) => "start",
            (true, true) => "keep",
        };
        let others = String::from_iter(host.other_addresses.iter().map(|other| format!(", {other}")));
        let (memory, disk) = (format_bytes(facts.memory_kib << 10), format_bytes(facts.data_free_kib << 10));
        [
            host.name().to_owned(),
            host.address.to_string() + &others,
            memory,
            disk,
            format!("{action} {}", founder.version),
        ]
    };
    let topics = if options.archive == "#" { "all topics" } else { &options.archive };
    let archive = match backup {
        Some(backup) if backup.archive_id.is_some() => "the topics of the lost cluster".to_owned(),
        _ => format!("{topics}, kept {}", retention::describe(options.keep)),
    };
    let restored = backup.map(|backup| backup.description.clone());
    let settings = plan::settings(config, &lab.folder.join("certs"), &archive, restored)?;
    Ok(format!(
        "\n{}\n{settings}",
        table(["host", "address", "memory", "free disk", "action"], founders.iter().map(row))
    ))
}

/// Installs the missing nodes, and starts all.
fn start_nodes(
    lab: &DeploymentDir,
    mut founders: Vec<InitialHost>,
    is_restoring: bool,
) -> Result<Vec<RemoteHost>, Failure> {
    let prepared = lab.founders()?;
    for InitialHost { host, .. } in founders.iter_mut().filter(|founder| !founder.is_installed) {
        let index = prepared.iter().position(|(address, _)| *address == host.address);
        install(host, lab, index.expect("the addresses are checked") + 1, is_restoring)?;
    }
    for founder in &mut founders {
        // The package's empty node may still run.
        let action = if founder.has_started() { "start" } else { "restart" };
        founder.host.report("starting the node")?;
        founder.host.session.run("start the node", &["enable_node", action], &[])?;
    }
    Ok(founders.into_iter().map(|founder| founder.host).collect())
}

fn install(
    host: &mut RemoteHost,
    lab: &DeploymentDir,
    number: usize,
    is_restoring: bool,
) -> Result<(), Failure> {
    host.report("installing the node")?;
    addresses::extend_certificate(host, lab, format!("node-{number}"))?;
    let directory = lab.founder_directory(number);
    let unreadable = |error| Failure::run(format!("cannot read {}: {error}", directory.display()));
    for entry in fs::read_dir(&directory).map_err(unreadable)? {
        let path = entry.map_err(unreadable)?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if path.is_file() && name != "ca.key" && name != CONFIG_FILE {
            host.put("node", &name, &text_file::read_bytes(&path, FILE_BYTES_MAX).map_err(unreadable)?)?;
        }
    }
    let mut file = NodeFile::read(&directory.join(CONFIG_FILE))?;
    if is_restoring {
        file.set(restoring::AWAIT_OPTION, Some(toml_edit::value(true)))?;
    }
    host.put("node", CONFIG_FILE, file.to_string().as_bytes())?;
    host.send_units()?;
    host.session.run("install the node", &["install_node"], &[]).map(drop)
}

/// Adds the filter unless the cluster has an archive, and sends a reading from the first node to the last copy.
/// Returns the ID of the archive.
fn start_archive(options: &CreateOptions, hosts: &mut [RemoteHost]) -> Result<Option<String>, Failure> {
    if super::cluster::is_federated(&hosts[0]) {
        print_line("a federated architecture has no archive; record its readings with `quorate recorder`")?;
        return Ok(None);
    }
    print_line("starting the archive")?;
    let keep = options.keep.map(|seconds| format!("--keep={seconds}s"));
    let add = Vec::from_iter(["archive", "add", &options.archive].into_iter().chain(keep.as_deref()));
    let policy = wait_until("the archive does not start", ARCHIVE_TIMEOUT, || {
        Ok(match hosts[0].admin::<ArchiveStatus>(&["archive"])? {
            Ok(ArchiveStatus { policy: None, .. }) => {
                hosts[0].admin::<Value>(&add)?.and(Err("it is new".to_owned()))
            }
            Ok(ArchiveStatus { policy: Some(policy), .. }) if policy.started_ms.is_some() => Ok(policy),
            status => status.and(Err("no copy records yet".to_owned())),
        })
    })?;
    if !policy.filters.iter().any(|it| it.filter == options.archive && it.keep_s == options.keep) {
        print_line("the archive keeps the filters that it has; `quorate archive add` changes them")?;
        return Ok(Some(policy.id));
    }
    let topic = options.archive.replace(['+', '#'], "quorate-deploy");
    print_line(&format!("sending a reading to {topic}, and reading it from the archive"))?;
    let lost = |why| Failure::run(format!("the test reading did not pass: {why}"));
    hosts[0].admin::<Value>(&["publish", &topic, "1", "--qos=1"])?.map_err(lost)?;
    wait_until("the test reading is not in the archive", ARCHIVE_TIMEOUT, || {
        let rows = hosts.last_mut().expect("there is a host").admin::<Vec<Value>>(&["export", &topic])?;
        Ok(rows.and_then(|rows| if rows.is_empty() { Err("it has not arrived".to_owned()) } else { Ok(()) }))
    })?;
    // The reading must not stay in the data set, and neither must the record of its deletion.
    let deleted: ReadingsDeleted = hosts[0].admin(&["archive", "delete", &topic, "--yes"])?.map_err(lost)?;
    if deleted.warnings.is_empty() {
        let id = format!("--id={}", deleted.requested_ms);
        hosts[0].admin::<Value>(&["archive", "undelete", &topic, &id])?.map_err(lost)?;
    }
    Ok(Some(policy.id))
}

fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

fn parse_filter(text: &str) -> Result<String, String> {
    match TopicFilter::parse(&text.into()).map_err(|error| error.to_string())? {
        filter if can_record(&filter) && text.contains(['+', '#']) => Ok(text.to_owned()),
        _ => Err("write a filter for the sensors' topics with a wildcard, such as 'lab/#'".to_owned()),
    }
}
