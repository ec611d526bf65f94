//! Legacy formats, written by earlier releases and by clusters at feature level 1.
//!
//! This module and `snapshot` import each other: the legacy format converts into the current one,
//! and the snapshot decoder must handle both.

use super::snapshot::{SnapshotGroup, SnapshotHeader};
use crate::base::ids::{NodeId, ShardId};
use crate::membership::{Directory, Introduction};
use crate::replication::replica::HardState;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The header chunk of a node snapshot in format version 7.
#[derive(Serialize, Deserialize)]
pub(super) struct SnapshotHeaderV7 {
    pub(super) boot_epoch: u64,
    pub(super) directory: Option<Directory>,
    pub(super) removed_replicas: BTreeMap<ShardId, HardState>,
    pub(super) data_dir_id: Option<u64>,
    pub(super) introductions: BTreeMap<NodeId, Introduction>,
    pub(super) groups: Vec<SnapshotGroup>,
}

impl SnapshotHeaderV7 {
    pub(super) fn into_header(self) -> SnapshotHeader {
        let SnapshotHeaderV7 { boot_epoch, directory, removed_replicas, data_dir_id, introductions, groups } =
            self;
        let directory = directory.as_ref().map(Directory::encode);
        SnapshotHeader {
            boot_epoch,
            directory,
            removed_replicas,
            data_dir_id,
            introductions,
            groups,
            clocks: BTreeMap::new(),
        }
    }
}
