//! `quorate join --replace NODE --config FILE`: replaces a member on its own host.
//!
//! The host rejoins under a new node ID, with the same configuration file and data path. The steps
//! are ordered so that an interrupted command can be repeated:
//!
//! 1. Write the new configuration to `FILE.asked`, which fixes the new ID.
//! 2. Commit the replacement. The change is idempotent.
//! 3. Move the old data into a subdirectory. Nothing is deleted.
//! 4. Replace `FILE`.

use super::{choose_node_id, pending_node_id};
use crate::commands::members::member_addresses;
use crate::commands::operator_client::client_from_config;
use crate::commands::output::print_line;
use broker_core::ids::NodeId;
use broker_core::internal::base::collect::CollectBTree as _;
use broker_core::membership::{ClusterMetadata, MemberChange};
use quorate_common::address::Address;
use quorate_common::config::{Config, ConfigSource};
use quorate_common::error::Failure;
use quorate_common::text_file;
use quorate_node::storage::dir_lock::{self, DirLock};
use quorate_server::serve;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use tokio::runtime::Runtime;
use tokio::task::LocalSet;
use toml_edit::{Array, DocumentMut, InlineTable, Item, Value, value};

const FILE_BYTES_MAX: u64 = 16 << 20;
/// A shard with fewer replicas has no quorum without the lost replica.
const REPLICAS_MIN: usize = 3;

/// Replaces the member `old`, whose configuration is at `path`.
///
/// # Errors
/// If the file configures another node, the node is running or could not start, or the cluster does
/// not commit the change.
pub(super) fn replace(runtime: &Runtime, old: NodeId, path: &Path) -> Result<(), Failure> {
    let config = ConfigSource::read(path)?.checked()?;
    let mut client = client_from_config(&config, path)?;
    let shown = path.display();
    if config.recovery.rejoin {
        return Err(Failure::usage(format!(
            "{shown} sets `recovery.rejoin`, so the member replaces itself; start it with an empty data directory"
        )));
    }
    if let Some(other) = config.cluster.as_ref().map(|cluster| cluster.node).filter(|node| *node != old.0) {
        return Err(Failure::usage(format!(
            "{shown} configures node {other}, not node {old}; pass the configuration of node {old}, or, if node \
             {other} has already replaced it, run `quorate serve --config {shown}`"
        )));
    }
    let lock = config.data.is_dir().then(|| DirLock::lock_existing(&config.data)).transpose();
    let _lock = lock.map_err(|error| Failure::run(format!("cannot replace node {old}: {error}")))?;
    check_startup(&config)?;

    client.avoid(old);
    // The other members in the file may all have been replaced on their hosts.
    client.accept_successors();
    let tasks = LocalSet::new();
    let metadata = tasks.block_on(runtime, client.metadata())?;
    tasks.block_on(runtime, client.check_joinable())?;
    let configured = client.configured(&metadata);
    let mut addresses: BTreeMap<_, _> = member_addresses(&metadata, &configured).collect_btree();
    let pending = path.with_added_extension("asked");
    let pending_id = pending_node_id(&pending);
    // After an interrupted attempt, the new node ID may already have the address, and `old` may be gone.
    let address = [Some(old), pending_id].into_iter().flatten().find_map(|node| addresses.remove(&node));
    let Some(address) = address.map(|address| address.to_string()) else {
        return Err(Failure::run(format!(
            "node {old} is not a member of the cluster, or is already leaving; `quorate members` lists the members"
        )));
    };
    check_quorum_remains(old, &metadata)?;
    let new = choose_node_id(&address, pending_id, &metadata);
    let cannot = |action: &str, file: &Path, error: io::Error| {
        Failure::run(format!(
            "cannot {action} {}: {error}; fix the cause, and repeat this command",
            file.display()
        ))
    };
    let text = text_file::read(path, FILE_BYTES_MAX).map_err(|error| cannot("read", path, error))?;
    let text = successor_config(&text, new, &addresses)?;
    ConfigSource::from_text(path, text.clone()).checked()?;

    text_file::replace(&pending, &text, 0o600).map_err(|error| cannot("write", &pending, error))?;
    tasks.block_on(runtime, client.decide(&MemberChange::Replace { old, new, address }, print_line))?;
    let kept =
        set_aside(&config.data, old).map_err(|error| cannot("move the files in", &config.data, error))?;
    text_file::replace(path, &text, 0o600).map_err(|error| cannot("write", path, error))?;
    fs::remove_file(&pending)
        .map_err(|error| Failure::run(format!("cannot remove {}: {error}", pending.display())))?;
    if let Some(kept) = kept {
        print_line(&format!("the data of node {old} is kept in {}", kept.display()))?;
    }
    print_line(&format!("node {new} takes the place of node {old}; {shown} now configures node {new}"))
}

/// Checks that the node could start without its data. A member that never starts would reduce the
/// fault tolerance of its shards.
fn check_startup(config: &Config) -> Result<(), Failure> {
    let empty = tempfile::tempdir()
        .map_err(|error| Failure::run(format!("cannot create a temporary directory: {error}")))?;
    let config = Config { data: empty.path().to_owned(), ..config.clone() };
    match serve::dry_run(&config)?.lacks_address {
        false => Ok(()),
        true => Err(Failure::run(
            "this host does not have all listen addresses of the configuration; run the command on the host \
             of the replaced member",
        )),
    }
}

fn check_quorum_remains(old: NodeId, metadata: &ClusterMetadata) -> Result<(), Failure> {
    let mut groups = metadata.assignments().values().map(|assignment| &assignment.replicas);
    match groups.any(|replicas| replicas.len() < REPLICAS_MIN && replicas.contains(&old)) {
        false => Ok(()),
        true => Err(Failure::run(format!(
            "node {old} holds shards with fewer than {REPLICAS_MIN} replicas, which have no quorum without its \
             data; salvage the remaining directories with `quorate backup --data DIR OUT` (docs/guide/recovery.md)"
        ))),
    }
}

/// Edits the configuration `text` for the joining node `new`, which contacts `members`. Comments
/// and all other options are preserved.
fn successor_config(text: &str, new: NodeId, members: &BTreeMap<NodeId, Address>) -> Result<String, Failure> {
    let mut document: DocumentMut =
        text.parse().map_err(|error| Failure::usage(format!("cannot edit the configuration: {error}")))?;
    let cluster = document.get_mut("cluster").and_then(Item::as_table_like_mut);
    let Some(cluster) = cluster.filter(|cluster| cluster.get("node").is_some_and(Item::is_integer)) else {
        return Err(Failure::usage(
            "the host name or the environment determines `cluster.node`, so this command cannot change it; \
             start a host with a new ID, and run `quorate members replace OLD NEW ADDRESS`",
        ));
    };
    let member = |(node, address): (&NodeId, &Address)| {
        InlineTable::from_iter([
            ("node", Value::from(i64::from(node.0))),
            ("address", address.to_string().into()),
        ])
    };
    *cluster.get_mut("node").expect("checked above") = value(i64::from(new.0));
    *cluster.entry("joins").or_insert(value(true)) = value(true);
    let members = value(members.iter().map(member).collect::<Array>());
    *cluster.entry("members").or_insert(value(true)) = members;
    Ok(document.to_string())
}

/// Moves the files in `data` into a subdirectory, and returns its path if there were files. `data`
/// itself may be a mount point, so it is not renamed.
fn set_aside(data: &Path, old: NodeId) -> io::Result<Option<PathBuf>> {
    if !data.is_dir() {
        return Ok(None);
    }
    let kept = data.join(format!("replaced-node-{old}"));
    for entry in fs::read_dir(data)?.collect::<io::Result<Vec<_>>>()? {
        if entry.file_type()?.is_file() && entry.file_name() != dir_lock::NAME {
            fs::create_dir_all(&kept)?;
            fs::rename(entry.path(), kept.join(entry.file_name()))?;
        }
    }
    if !kept.is_dir() {
        return Ok(None);
    }
    File::open(&kept)?.sync_all()?;
    File::open(data)?.sync_all()?;
    Ok(Some(kept))
}

#[cfg(test)]
mod tests {
    use super::{ConfigSource, NodeId, Path, successor_config};

    #[test]
    fn successor_keeps_comments_and_other_options() {
        let head = "# Rack 2\n[cluster]\nname = 'lab'\n# The ID\nnode = 3\nlisten = '127.0.0.3:1'\n";
        let others = [(NodeId(1), "localhost:1".parse().expect("an address"))].into();
        for members in [
            "members = [{ node = 3, address = '127.0.0.3:1' }]\n",
            "joins = false\n[[cluster.members]]\nnode = 3\naddress = '127.0.0.3:1'\n",
        ] {
            let text = format!("{head}{members}[limits]\nreceive_max = 7\n");
            let text = successor_config(&text, NodeId(4), &others).expect("editable");
            assert!(text.contains("# Rack 2") && text.contains("# The ID"), "{text}");
            let config = ConfigSource::from_text(Path::new("q.toml"), text).checked().expect("valid");
            let cluster = config.cluster.expect("a member");
            assert_eq!((cluster.node, cluster.joins, config.limits.receive_max), (4, true, 7));
            assert_eq!(cluster.member_addresses(), others);
        }
        let shared = successor_config("[cluster]\nnode = 'hostname'", NodeId(4), &others);
        assert!(shared.expect_err("no fixed ID").to_string().contains("members replace"));
    }
}
