//! Adapts the directory of a lost cluster to new hosts. The CA, the tokens and the options stay.
//!
//! The new founders get a new cluster secret, so a lost node that returns cannot reach them.

use super::host::RemoteHost;
use super::lab::{CONFIG_FILE, DeploymentDir, HostsFile};
use super::node_file::NodeFile;
use super::program::ClusterBinaries;
use crate::commands::prepare::{self, Ports};
use crate::commands::saved_connection;
use quorate_common::address::Host;
use quorate_common::config::replica_count;
use quorate_common::error::Failure;
use quorate_common::secret::new_secret;
use quorate_common::text_file;
use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::{io, mem};
use toml_edit::{Item, value};

const FILE_BYTES_MAX: u64 = 16 << 20;

/// Fails if a node of the old cluster answers the new `host`. Its directory must not be changed then.
pub(super) fn check_is_lost(
    lab: &DeploymentDir,
    addresses: &[Host],
    ports: Ports,
    host: &mut RemoteHost,
    programs: &mut ClusterBinaries,
) -> Result<(), Failure> {
    lab.check_ca_key()?;
    programs.provide_host_steps(host)?;
    for old in lab.known_addresses()?.iter().filter(|old| !addresses.contains(old)) {
        let step = ["host_step", "connect", &old.at(ports.monitoring).to_string()];
        if host.session.try_run(&step, &[])?.has_succeeded {
            return Err(Failure::run(format!(
                "a node of {} still runs at {old}; if a majority runs, use `quorate replace-host`, and otherwise see \
                 docs/guide/recovery.md#rescue-the-last-survivor",
                lab.folder.display()
            )));
        }
    }
    Ok(())
}

/// The configurations of the founders at `addresses`. Each has the options of the old founder with its number, or
/// else of the first one.
pub(super) fn configurations(lab: &DeploymentDir, addresses: &[Host]) -> Result<Vec<NodeFile>, Failure> {
    let old = Vec::from_iter(lab.founders()?.into_iter().map(|(address, _)| address));
    let adapt = |(index, default): (usize, String)| {
        let number = if index < old.len() { index + 1 } else { 1 };
        let mut file = NodeFile::read(&lab.founder_directory(number).join(CONFIG_FILE))?;
        let default = NodeFile::parse(&default, &"the default configuration")?;
        file.move_listeners(&old, &addresses[index]);
        let port = file
            .get("cluster.listen")
            .and_then(Item::as_str)
            .and_then(|it| it.rsplit(':').next()?.parse().ok());
        match port.filter(|_| addresses.len() > 1) {
            Some(port) => {
                file.set("cluster.node", default.get("cluster.node").cloned())?;
                file.set("cluster.joins", None)?;
                file.set("cluster.members", Some(value(members(addresses, port))))?;
                if addresses.len() != old.len() {
                    let replicas = replica_count::default_for(addresses.len());
                    file.set("cluster.replicas", Some(value(i64::from(replicas))))?;
                }
            }
            None => file.set("cluster", default.get("cluster").cloned())?,
        }
        // A file that was copied from a host names the directory of its old node ID.
        if file.get("data").and_then(Item::as_str).is_some_and(|it| it.starts_with("/var/lib/quorate/")) {
            file.set("data", default.get("data").cloned())?;
        }
        Ok(file)
    };
    prepare::default_configurations(addresses).into_iter().enumerate().map(adapt).collect()
}

fn members(addresses: &[Host], port: u16) -> toml_edit::Array {
    let member = |(host, node): (&Host, i64)| {
        let address = host.at(port).to_string();
        toml_edit::InlineTable::from_iter([
            ("node", toml_edit::Value::from(node)),
            ("address", address.into()),
        ])
    };
    addresses.iter().zip(1..).map(member).collect()
}

/// Replaces the founders in the directory. It can be repeated after an interruption.
pub(super) fn write(
    lab: &mut DeploymentDir,
    addresses: &[Host],
    files: &[NodeFile],
    ports: Ports,
) -> Result<(), Failure> {
    let (old_count, folder) = (lab.founders()?.len(), lab.folder.clone());
    let failed = |error: io::Error| Failure::run(format!("cannot update {}: {error}", folder.display()));
    let secret = new_secret().map_err(|error| Failure::run(format!("cannot generate a secret: {error}")))?;
    for ((address, file), number) in addresses.iter().zip(files).zip(1..) {
        let directory = lab.founder_directory(number);
        if number > old_count {
            copy_files(&lab.founder_directory(1), &directory).map_err(failed)?;
        }
        let issued = lab.issue_certificate(&[format!("node-{number}"), address.to_string()])?;
        let write = |name: &str, text: &str| text_file::replace(&directory.join(name), text, 0o600);
        // The user may have put the only copy of another key there.
        if text_file::read(&directory.join("node.key"), FILE_BYTES_MAX).is_ok_and(|key| key != issued.key) {
            ["node.crt", "node.key"]
                .into_iter()
                .try_for_each(|name| set_aside(&directory, name))
                .map_err(failed)?;
        }
        write("node.crt", &issued.certificate)
            .and_then(|()| write("node.key", &issued.key))
            .map_err(failed)?;
        if let Some(name) =
            file.get("cluster.secret_file").and_then(Item::as_str).filter(|it| !it.starts_with('/'))
        {
            write(name, &format!("{secret}\n")).map_err(failed)?;
        }
        file.write(&directory.join(CONFIG_FILE))?;
    }
    for number in (addresses.len() + 1..=old_count).rev() {
        set_aside(&lab.founder_directory(number), CONFIG_FILE).map_err(failed)?;
    }
    saved_connection::set_nodes(
        &folder,
        &Vec::from_iter(addresses.iter().map(|it| it.at(ports.monitoring))),
    )?;
    lab.hosts = HostsFile { archives: mem::take(&mut lab.hosts.archives), ..HostsFile::default() };
    Ok(())
}

/// Copies the files that a configuration names, except the node's own certificate.
fn copy_files(from: &Path, to: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(to)?;
    for entry in fs::read_dir(from)? {
        let (name, path) = entry.map(|entry| (entry.file_name(), entry.path()))?;
        if path.is_file() && ![CONFIG_FILE, "node.crt", "node.key"].iter().any(|own| name == *own) {
            fs::copy(path, to.join(name))?;
        }
    }
    Ok(())
}

fn set_aside(directory: &Path, name: &str) -> io::Result<()> {
    match fs::rename(directory.join(name), directory.join(format!("{name}.replaced"))) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::{CONFIG_FILE, DeploymentDir, Host, NodeFile, configurations, fs, prepare, value, write};
    use quorate_common::config::ConfigSource;
    use quorate_server::serve::dry_run;

    #[test]
    fn a_directory_is_rebuilt_for_any_number_of_hosts() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let hosts = |first: u8, count: u8| {
            Vec::from_iter((first..first + count).map(|it| Host::Number([192, 0, 2, it].into())))
        };
        let read = |name: &str| fs::read_to_string(folder.path().join(name)).expect(name);
        prepare::create_default(folder.path(), &hosts(1, 3)).expect("writable");
        for number in 1..=3 {
            let path = folder.path().join(format!("node-{number}/{CONFIG_FILE}"));
            let mut file = NodeFile::read(&path).expect("it was written");
            file.set("limits.receive_max", Some(value(7)))
                .and_then(|()| file.write(&path))
                .expect("writable");
        }
        let kept = || ["certs/ca.crt", "admin-token", "node-1/admin-token"].map(read);
        let (before, secret) = (kept(), read("node-1/cluster-secret"));
        for (addresses, replicas) in
            [(hosts(2, 3), 3), (hosts(11, 5), 5), (hosts(21, 1), 0), (hosts(31, 3), 3)]
        {
            let mut lab = DeploymentDir::read(folder.path()).expect("a directory");
            let files = configurations(&lab, &addresses).expect("the old files are valid");
            write(&mut lab, &addresses, &files, prepare::DEFAULT_PORTS).expect("writable");
            let founders = lab.founders().expect("the new files are valid");
            assert_eq!(Vec::from_iter(founders.into_iter().map(|(address, _)| address)), addresses);
            assert_eq!(lab.known_addresses().expect("a connection file"), addresses);
            for number in 1..=addresses.len() {
                let source = ConfigSource::read(&lab.founder_directory(number).join(CONFIG_FILE));
                let config = source.and_then(|source| source.checked()).expect("a configuration");
                dry_run(&config).expect("the files are complete, and the certificate names the host");
                assert_eq!(config.limits.receive_max, 7);
                assert_eq!(config.cluster.map_or(0, |cluster| cluster.replicas), replicas);
            }
            assert_eq!(kept(), before);
            assert_ne!(read("node-1/cluster-secret"), secret);
        }
    }
}
