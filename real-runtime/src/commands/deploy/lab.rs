//! The cluster's directory on the workstation: the files of `quorate prepare`, and `hosts.toml`.

use crate::commands::prepare::Ports;
use crate::commands::saved_connection::{self, SavedConnection};
use crate::commands::{certs, invite};
use quorate_admin::admin_api::client::HttpClient;
use quorate_common::address::{Address, Host};
use quorate_common::config::{Config, ConfigSource};
use quorate_common::error::Failure;
use quorate_common::text_file;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::str::FromStr;

pub(super) const CONFIG_FILE: &str = "quorate.toml";
pub(super) const HOSTS_FILE: &str = "hosts.toml";
const FILE_BYTES_MAX: u64 = 16 << 20;
pub(super) const LOST_ADVICE: &str = "if that directory is lost, see docs/guide/deploy.md#a-lost-directory";

/// A host on the command line: `[USER@]HOST[=ADDRESS]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct HostSpec {
    /// The name for `ssh`, which can be an alias.
    pub(super) destination: String,
    /// The address at which devices and other nodes reach the host.
    pub(super) address: Option<Host>,
}

impl FromStr for HostSpec {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (destination, address) =
            text.split_once('=').map_or((text, None), |(first, second)| (first, Some(second)));
        if destination.is_empty() || destination.starts_with('-') || destination.contains(char::is_whitespace)
        {
            return Err("write a host as you would for ssh, such as pi@lab-1 or lab-1=192.0.2.1".to_owned());
        }
        let address = address.map(str::parse::<Host>).transpose().map_err(|error| error.to_string())?;
        Ok(HostSpec { destination: destination.to_owned(), address })
    }
}

/// The contents of `hosts.toml`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct HostsFile {
    /// The address of a host that has not returned from a reboot yet.
    pub(super) rebooting: Option<String>,
    /// An unfinished replacement.
    pub(super) replacing: Option<HostReplacement>,
    /// The ID of the backup from which the current cluster was rebuilt, or is being rebuilt.
    pub(super) restored: Option<String>,
    /// The IDs of the archives that this directory's clusters have had. A rebuild keeps the ID, so it identifies
    /// their backups.
    pub(super) archives: BTreeSet<String>,
    /// The SSH destination of each address.
    pub(super) ssh: BTreeMap<String, String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct HostReplacement {
    /// The argument that has named the old member.
    pub(super) name: String,
    pub(super) node: u32,
    pub(super) address: String,
}

/// A node's certificate and key, in PEM.
pub(super) struct IssuedCertificate {
    pub(super) certificate: String,
    pub(super) key: String,
}

pub(super) struct DeploymentDir {
    pub(super) folder: PathBuf,
    pub(super) hosts: HostsFile,
}

impl DeploymentDir {
    /// Reads the directory, which may not exist yet.
    pub(super) fn read(folder: &Path) -> Result<Self, Failure> {
        let path = folder.join(HOSTS_FILE);
        let unusable =
            |error: &dyn std::fmt::Display| Failure::run(format!("cannot use {}: {error}", path.display()));
        let hosts = match text_file::read(&path, FILE_BYTES_MAX) {
            Err(error) if error.kind() == ErrorKind::NotFound => HostsFile::default(),
            text => toml::from_str(&text.map_err(|error| unusable(&error))?)
                .map_err(|error| unusable(&error.message()))?,
        };
        Ok(DeploymentDir { folder: folder.to_owned(), hosts })
    }

    /// Like [`Self::read`], for a cluster that exists. `names` add to the SSH destinations.
    pub(super) fn open(folder: &Path, names: &[HostSpec]) -> Result<Self, Failure> {
        let mut lab = Self::read(folder)?;
        for HostSpec { destination, address } in names {
            let host = destination.rsplit('@').next().unwrap_or_default();
            let address = address.as_ref().map_or_else(|| host.to_owned(), Host::to_string);
            lab.hosts.ssh.insert(address, destination.clone());
        }
        if lab.hosts.ssh.is_empty() && !lab.is_prepared() {
            return Err(Failure::usage(format!(
                "{} is not the directory of `quorate deploy` or `quorate prepare`; {LOST_ADVICE}",
                folder.display()
            )));
        }
        Ok(lab)
    }

    /// Whether all files of `quorate prepare` exist. It writes the connection file last.
    pub(super) fn is_prepared(&self) -> bool {
        self.connection_file().exists()
    }

    pub(super) fn connection_file(&self) -> PathBuf {
        self.folder.join(saved_connection::FILE_NAME)
    }

    pub(super) fn save(&self) -> Result<(), Failure> {
        let path = self.folder.join(HOSTS_FILE);
        let table = toml::to_string(&self.hosts).expect("the hosts are representable as TOML");
        let text =
            format!("# How `quorate deploy` and its relatives reach each node's address with ssh.\n{table}");
        let written =
            std::fs::create_dir_all(&self.folder).and_then(|()| text_file::replace(&path, &text, 0o600));
        written.map_err(|error| Failure::run(format!("cannot write {}: {error}", path.display())))
    }

    /// The host at `address`, under its recorded SSH name.
    pub(super) fn target(&self, address: &Host) -> HostSpec {
        let destination =
            self.hosts.ssh.get(&address.to_string()).cloned().unwrap_or_else(|| address.to_string());
        HostSpec { destination, address: Some(address.clone()) }
    }

    /// `target` with its recorded address or SSH name, if it has one.
    pub(super) fn complete(&self, target: &HostSpec) -> HostSpec {
        let by_name = self.hosts.ssh.iter().find(|(_, destination)| **destination == target.destination);
        let by_address = self.hosts.ssh.get_key_value(&target.destination);
        match by_name.or(by_address).filter(|_| target.address.is_none()) {
            Some((address, destination)) => {
                HostSpec { destination: destination.clone(), address: address.parse().ok() }
            }
            None => target.clone(),
        }
    }

    /// The addresses that may belong to members.
    pub(super) fn known_addresses(&self) -> Result<Vec<Host>, Failure> {
        let mut addresses = Vec::from_iter(self.hosts.ssh.keys().filter_map(|address| address.parse().ok()));
        let urls = if self.is_prepared() {
            SavedConnection::read(&self.connection_file())?.urls
        } else {
            Vec::new()
        };
        for host in urls
            .iter()
            .filter_map(|url| Some(HttpClient::new(url).ok()?.address().parse::<Address>().ok()?.host()))
        {
            addresses.extend((!addresses.contains(&host)).then_some(host));
        }
        Ok(addresses)
    }

    pub(super) fn founder_directory(&self, number: usize) -> PathBuf {
        self.folder.join(format!("node-{number}"))
    }

    /// The address and the ports of each founder, in the order of their IDs.
    pub(super) fn founders(&self) -> Result<Vec<(Host, Ports)>, Failure> {
        let paths = (1..).map(|number| self.founder_directory(number).join(CONFIG_FILE));
        let founder = |path: PathBuf| {
            let config: Config =
                ConfigSource::read(&path)?.without_resolving_paths().for_admin_command().parse()?;
            let peers = config.cluster.as_ref().map(|cluster| cluster.listen.host());
            let address = peers.or_else(|| Some(config.tls.as_ref()?.listen.first()?.host()));
            let address = address
                .ok_or_else(|| Failure::run(format!("{} names no address of its host", path.display())))?;
            Ok((address, invite::ports(&config)))
        };
        paths.take_while(|path| path.exists()).map(founder).collect()
    }

    pub(super) fn check_ca_key(&self) -> Result<(), Failure> {
        let key = self.folder.join("certs/ca.key");
        match key.is_file() {
            true => Ok(()),
            false => Err(Failure::run(format!(
                "{} is missing, and must sign the nodes' certificates; put it back, or see \
                 docs/guide/deploy.md#a-lost-directory",
                key.display()
            ))),
        }
    }

    /// Issues a certificate, whose files are named after the first of its `names`. An existing one keeps its key and
    /// its other names.
    pub(super) fn issue_certificate(&self, names: &[String]) -> Result<IssuedCertificate, Failure> {
        let folder = self.folder.join("certs");
        let names = Vec::from_iter(names.iter().map(|name| name.trim_end_matches('.')));
        certs::issue_for_node(&folder, names.join(","))?;
        let read = |extension: &str| {
            let path = folder.join(format!("{}.{extension}", names[0]));
            text_file::read(&path, FILE_BYTES_MAX)
                .map_err(|error| Failure::run(format!("cannot read {}: {error}", path.display())))
        };
        Ok(IssuedCertificate { certificate: read("crt")?, key: read("key")? })
    }

    /// Whether the PEM `certificates` of a host include the cluster's CA.
    pub(super) fn has_ca_of(&self, certificates: &str) -> bool {
        let own = text_file::read_bytes(&self.folder.join("certs/ca.crt"), FILE_BYTES_MAX);
        own.is_ok_and(|own| crate::commands::install::share_a_certificate(&own, certificates.as_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::{DeploymentDir, HostSpec};

    #[test]
    fn a_host_is_found_by_its_alias_or_its_address() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let target = |text: &str| text.parse::<HostSpec>().expect(text);
        assert!(DeploymentDir::open(folder.path(), &[]).is_err());
        let lab = DeploymentDir::open(folder.path(), &["one=192.0.2.1", "pi@192.0.2.2"].map(target))
            .expect("hosts are named");
        lab.save().expect("the directory is writable");
        let lab = DeploymentDir::open(folder.path(), &[]).expect("the hosts were saved");
        for (given, expected) in [
            ("one", "one=192.0.2.1"),
            ("192.0.2.1", "one=192.0.2.1"),
            ("192.0.2.2", "pi@192.0.2.2=192.0.2.2"),
            ("one=192.0.2.9", "one=192.0.2.9"),
            ("other", "other"),
        ] {
            assert_eq!(lab.complete(&target(given)), target(expected));
        }
        assert!(
            ["-oProxyCommand=x", "a b", "=192.0.2.1", "a="]
                .iter()
                .all(|text| text.parse::<HostSpec>().is_err())
        );
    }
}
