//! The identity file of a data directory, which records the cluster and node that own the data. The
//! WAL alone does not hold all of this information. Data written under one shard placement must not
//! be read under another.

use crate::storage::file_disk::FileDisk;
use broker_core::ids::NodeId;
use broker_core::view::health::replacement_advice;
use broker_core::wal::disk::Disk as _;
use quorate_common::config::{ArchitectureOption, ClusterOptions, Config, configured_id};
use quorate_common::error::Failure;
use quorate_common::text_file;
use serde::{Deserialize, Serialize};
use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// Name of the identity file. The data directory of a standalone node has none.
const NAME: &str = super::IDENTITY_FILE;
const TEMPORARY: &str = "member.toml.new";
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Latest format version of the identity file. Version 1 has no `version` key. Version 2 adds the
/// `architecture` key; a file that does not need that key is still written as version 1.
const VERSION: u16 = 2;

/// The version field of the identity file, which can be parsed in every format version.
#[derive(Deserialize)]
struct VersionField {
    #[serde(default = "first_version")]
    version: u16,
}

fn first_version() -> u16 {
    1
}

/// The contents of the identity file: settings that are fixed for the lifetime of the data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct DataDirIdentity {
    cluster: String,
    node: u32,
    /// The founding members of the cluster. Empty if this node joined later.
    members: Vec<u32>,
    shards: u16,
    /// The replica count at the first start. Never compared, because a running cluster can change
    /// it.
    replicas: u8,
    /// The cluster architecture. Recorded only for federated architectures, in which shards are not
    /// replicated; otherwise `None`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    architecture: Option<ArchitectureOption>,
}

/// The file format from version 2 on.
#[derive(Serialize)]
struct VersionedIdentity<'a> {
    version: u16,
    #[serde(flatten)]
    identity: &'a DataDirIdentity,
}

impl DataDirIdentity {
    fn from_options(options: &ClusterOptions) -> Self {
        // For a joining node, `members` only lists the nodes to contact. They are not part of its
        // identity.
        let founders = options.members.iter().filter(|_| !options.joins);
        let mut members: Vec<u32> = founders.map(|member| member.node).collect();
        members.sort_unstable();
        DataDirIdentity {
            cluster: options.name.clone(),
            node: options.node,
            members,
            shards: options.effective_shards(),
            replicas: options.replicas,
            architecture: options.federation().map(|_| options.architecture),
        }
    }

    /// The first setting that differs: its name, its configured value, and its value on disk.
    fn difference(&self, on_disk: &DataDirIdentity) -> Option<(&'static str, String, String)> {
        let architecture = |identity: &DataDirIdentity| identity.architecture.unwrap_or_default().name();
        // In a federated architecture each node holds all of its own state, so the member list may
        // change.
        let is_federated = self.architecture.is_some() && self.architecture == on_disk.architecture;
        let texts = |identity: &DataDirIdentity| {
            [
                ("cluster.name", format!("{:?}", identity.cluster)),
                ("cluster.node", identity.node.to_string()),
                ("cluster.architecture", format!("{:?}", architecture(identity))),
                ("cluster.joins", identity.members.is_empty().to_string()),
                ("the nodes of cluster.members", format!("{:?}", identity.members)),
                ("cluster.shards", identity.shards.to_string()),
            ]
        };
        let compared = if is_federated { 2 } else { usize::MAX };
        let mut pairs = texts(self).into_iter().zip(texts(on_disk)).take(compared);
        let ((key, configured), (_, found)) = pairs.find(|(ours, theirs)| ours != theirs)?;
        Some((key, configured, found))
    }
}

/// The identity file that must be written to a new data directory before anything else. Empty if
/// none is needed, for example because the directory already has one.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "a data directory without an identity file is treated as a standalone node's"]
pub struct PendingIdentity(Option<DataDirIdentity>);

/// Verifies that the data on `disk` belongs to a node with this configuration. Writes the identity
/// file if the directory is new to the cluster.
///
/// # Errors
/// If the data belongs to another node or configuration; the directory is then unchanged. Also if
/// the identity file cannot be read or written.
pub fn check(disk: &mut FileDisk, cluster: Option<&ClusterOptions>) -> Result<(), Failure> {
    verify(disk, cluster)?.write(disk)
}

/// Gives `config` the node ID in its data directory, if the configured member has rejoined under that ID.
/// [`verify`] reports an unreadable file, and every other difference.
pub fn adopt_rejoined_id(config: &mut Config) {
    if let Some(cluster) = &mut config.cluster
        && let Ok(Some(found)) = read(&config.data)
        && found.members.is_empty()
        && found.node != cluster.node
        && configured_id(NodeId(found.node)).0 == cluster.node
    {
        cluster.rejoin_as(NodeId(found.node));
    }
}

impl PendingIdentity {
    /// Whether the data directory is new to the cluster.
    pub fn is_new(&self) -> bool {
        self.0.is_some()
    }

    /// Writes the identity file, if one is needed.
    ///
    /// # Errors
    /// If the directory is not writable or another process is using it.
    pub fn write(&self, disk: &mut FileDisk) -> Result<(), Failure> {
        let Some(identity) = &self.0 else { return Ok(()) };
        disk.prepare_for_writes().map_err(|error| Failure::run(error.to_string()))?;
        let dir = disk.path();
        write_file(dir, identity).map_err(|error| {
            Failure::run(format!("cannot write {NAME} to the data directory {}: {error}", dir.display()))
        })
    }
}

/// Verifies the identity like [`check`], but writes nothing. The caller must call `write` on the
/// returned value before using the directory.
///
/// # Errors
/// If the data belongs to another node or configuration, or cannot be read.
pub fn verify(disk: &mut FileDisk, cluster: Option<&ClusterOptions>) -> Result<PendingIdentity, Failure> {
    let dir = disk.path().to_owned();
    let shown = dir.display();
    let is_used =
        disk.list().map_err(|error| Failure::run(format!("cannot use the data in {shown}: {error}")))?;
    let is_used = is_used.iter().any(|name| name != NAME && name != TEMPORARY);
    let on_disk = read(&dir).map_err(|error| {
        let member = cluster.filter(|cluster| cluster.federation().is_none());
        let advice = member.map(|cluster| format!(", or, {}", replacement_advice(NodeId(cluster.node))));
        Failure::run(format!(
            "cannot use the data in {shown}: {NAME}: {error}; restore that file{}",
            advice.unwrap_or_default()
        ))
    })?;
    match (cluster.map(DataDirIdentity::from_options), on_disk) {
        (None, None) => Ok(PendingIdentity(None)),
        (None, Some(found)) => Err(Failure::run(format!(
            "the data in {shown} belongs to node {} of the cluster {:?}; start with the [cluster] section of that \
             node, or choose another directory with --data or `data`",
            found.node, found.cluster
        ))),
        (Some(configured), Some(found)) => match configured.difference(&found) {
            None => Ok(PendingIdentity(None)),
            Some((key, ours, theirs)) => Err(Failure::run(format!(
                "the data in {shown} was written with {key} = {theirs}, but the configuration says {ours}; this setting \
                 cannot change for existing data: correct the configuration, or choose another directory with \
 --data or `data`"
            ))),
        },
        (Some(configured), None) if is_used && configured.architecture.is_none() => {
            Err(Failure::run(format!(
                "the data in {shown} belongs to a standalone node and cannot be used by a cluster member; \
                 remove the [cluster] section, or choose another directory with --data or `data`"
            )))
        }
        (Some(configured), None) => Ok(PendingIdentity(Some(configured))),
    }
}

/// The identity of a running member, without whose file the log cannot be opened again.
#[derive(Debug)]
pub(super) struct IdentityFileBackup {
    dir: PathBuf,
    identity: DataDirIdentity,
}

impl IdentityFileBackup {
    /// Reads the file that startup has verified. `None` for a standalone node.
    pub(super) fn read(dir: &Path) -> Option<Self> {
        Some(IdentityFileBackup { dir: dir.to_owned(), identity: read(dir).ok()?? })
    }

    /// Writes the file again if it is missing or has changed, and then returns its name and its damage.
    pub(super) fn restore_if_damaged(&self) -> Option<(&'static str, String)> {
        let damage = match read(&self.dir) {
            Ok(Some(found)) if found == self.identity => return None,
            Ok(None) => "the file is missing",
            Ok(Some(_)) | Err(_) => "the file has changed or is unreadable",
        };
        Some(match write_file(&self.dir, &self.identity) {
            Ok(()) => (NAME, damage.to_owned()),
            Err(error) => (NAME, format!("{damage}, and cannot be written: {error}")),
        })
    }
}

fn read(dir: &Path) -> io::Result<Option<DataDirIdentity>> {
    match text_file::read(&dir.join(NAME), FILE_BYTES_MAX) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
        Ok(text) => parse(&text).map(Some),
    }
}

fn parse(text: &str) -> io::Result<DataDirIdentity> {
    // The parser's message may span several lines, but a `Failure` is a single line.
    let one_line = |error: toml::de::Error| {
        io::Error::other(error.message().split_whitespace().collect::<Vec<_>>().join(" "))
    };
    let VersionField { version } = toml::from_str(text).map_err(one_line)?;
    if version > VERSION {
        return Err(io::Error::other(format!(
            "the file has format version {version}, but this binary reads up to version {VERSION}; run the newer binary, or"
        )));
    }
    let mut table: toml::Table = toml::from_str(text).map_err(one_line)?;
    table.remove("version");
    table.try_into().map_err(one_line)
}

/// Writes the identity file atomically and durably.
fn write_file(dir: &Path, identity: &DataDirIdentity) -> io::Result<()> {
    let text = match identity.architecture {
        None => toml::to_string(identity),
        Some(_) => toml::to_string(&VersionedIdentity { version: VERSION, identity }),
    };
    let text = text.map_err(io::Error::other)?;
    let temporary = dir.join(TEMPORARY);
    let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    std::fs::rename(&temporary, dir.join(NAME))?;
    File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::{ArchitectureOption, ClusterOptions, FileDisk, NAME, check};
    use broker_core::wal::disk::Disk as _;
    use std::path::Path;

    fn member(node: u32) -> ClusterOptions {
        let text = format!(
            "name = \"lab\"\nnode = {node}\nlisten = \"127.0.0.1:7001\"\nmembers = [{{ node = 1, address = \
             \"127.0.0.1:7001\" }}, {{ node = 2, address = \"127.0.0.1:7002\" }}]\n"
        );
        toml::from_str(&text).expect("a cluster")
    }

    fn open(dir: &Path, cluster: Option<&ClusterOptions>) -> Result<(), String> {
        let mut disk = FileDisk::open(dir).expect("the directory is usable");
        check(&mut disk, cluster).map_err(|failure| failure.to_string())?;
        if !disk.list().expect("readable").iter().any(|name| name == "wal-1") {
            disk.create("wal-1", 1).expect("writable");
        }
        Ok(())
    }

    #[test]
    fn data_dir_is_bound_to_the_member_that_created_it() {
        let dir = tempfile::tempdir().expect("a temporary folder");
        assert_eq!(open(dir.path(), Some(&member(1))), Ok(()));
        let mut moved = member(1);
        moved.members.reverse();
        moved.members[0].address = "127.0.0.1:9".parse().expect("an address");
        assert_eq!(open(dir.path(), Some(&moved)), Ok(()), "addresses may change");
        let raised = ClusterOptions { replicas: 5, ..member(1) };
        assert_eq!(open(dir.path(), Some(&raised)), Ok(()), "the replica count may change");
        let changed = [
            ("cluster.name = \"lab\"", ClusterOptions { name: "other".to_owned(), ..member(1) }),
            ("cluster.node = 1", member(2)),
            ("cluster.shards = 16", ClusterOptions { shards: 32, ..member(1) }),
        ];
        for (expected, options) in changed {
            let refused = open(dir.path(), Some(&options)).expect_err("the data belongs to another node");
            assert!(refused.contains(expected), "{refused}");
        }
        let mut fewer = member(1);
        fewer.members.pop();
        let refused = open(dir.path(), Some(&fewer)).expect_err("the data belongs to another cluster");
        assert!(
            refused.contains("the nodes of cluster.members = [1, 2], but the configuration says [1]"),
            "{refused}"
        );
    }

    #[test]
    fn joiner_may_change_its_member_list_but_not_the_joins_option() {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let mut joiner = ClusterOptions { joins: true, ..member(4) };
        assert_eq!(open(dir.path(), Some(&joiner)), Ok(()));
        joiner.members.pop();
        assert_eq!(open(dir.path(), Some(&joiner)), Ok(()));
        let refused = open(dir.path(), Some(&member(4))).expect_err("the node joined the cluster later");
        assert!(
            refused.contains("written with cluster.joins = true, but the configuration says false"),
            "{refused}"
        );
    }

    #[test]
    fn version_1_file_with_members_identifies_a_founder() {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let text = "cluster = \"lab\"\nnode = 1\nmembers = [1, 2]\nshards = 16\nreplicas = 3\n";
        std::fs::write(dir.path().join(NAME), text).expect("writable");
        assert_eq!(open(dir.path(), Some(&member(1))), Ok(()));
        let joins = ClusterOptions { joins: true, ..member(1) };
        let refused = open(dir.path(), Some(&joins)).expect_err("the node founded the cluster");
        assert!(refused.contains("written with cluster.joins = false"), "{refused}");
    }

    #[test]
    fn standalone_node_and_member_reject_each_others_data() {
        let dir = tempfile::tempdir().expect("a temporary folder");
        assert_eq!(open(dir.path(), None), Ok(()));
        let refused = open(dir.path(), Some(&member(1))).expect_err("the data belongs to a standalone node");
        assert!(refused.contains("remove the [cluster] section"), "{refused}");
        assert!(!dir.path().join(NAME).exists(), "nothing was changed");

        let dir = tempfile::tempdir().expect("a temporary folder");
        assert_eq!(open(dir.path(), Some(&member(2))), Ok(()));
        let refused = open(dir.path(), None).expect_err("the data belongs to a member");
        assert!(refused.contains("belongs to node 2 of the cluster \"lab\""), "{refused}");
    }

    #[test]
    fn federated_node_may_reuse_standalone_data_and_change_members() {
        let dir = tempfile::tempdir().expect("a temporary folder");
        assert_eq!(open(dir.path(), None), Ok(()));
        let flooding = ClusterOptions { architecture: ArchitectureOption::Flooding, ..member(1) };
        assert_eq!(open(dir.path(), Some(&flooding)), Ok(()));
        let mut fewer = flooding.clone();
        fewer.members.pop();
        assert_eq!(open(dir.path(), Some(&fewer)), Ok(()));
        for other in [ArchitectureOption::Routes, ArchitectureOption::Ownership] {
            let other = ClusterOptions { architecture: other, ..flooding.clone() };
            let refused =
                open(dir.path(), Some(&other)).expect_err("the data belongs to another architecture");
            assert!(refused.contains("written with cluster.architecture = \"flooding\""), "{refused}");
        }
    }

    #[test]
    fn interrupted_first_start_is_retried_and_bad_identity_files_are_rejected() {
        let dir = tempfile::tempdir().expect("a temporary folder");
        for _ in 0..2 {
            let mut disk = FileDisk::open(dir.path()).expect("the directory is usable");
            assert_eq!(check(&mut disk, Some(&member(1))), Ok(()));
        }
        let newer = "version = 3\nanything = true\n";
        std::fs::write(dir.path().join(NAME), newer).expect("writable");
        let refused = open(dir.path(), Some(&member(1))).expect_err("the format is newer");
        assert!(
            refused.contains("member.toml: the file has format version 3") && !refused.contains('\n'),
            "{refused}"
        );
        std::fs::write(dir.path().join(NAME), "half").expect("writable");
        let refused = open(dir.path(), Some(&member(1))).expect_err("the input is malformed");
        assert!(refused.contains("member.toml: ") && !refused.contains('\n'), "{refused}");
    }
}
