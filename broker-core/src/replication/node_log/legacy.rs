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
    pub(super) life: u64,
    pub(super) directory: Option<Directory>,
    pub(super) given_up: BTreeMap<ShardId, HardState>,
    pub(super) folder: Option<u64>,
    pub(super) met: BTreeMap<NodeId, Introduction>,
    pub(super) groups: Vec<SnapshotGroup>,
}

impl SnapshotHeaderV7 {
    pub(super) fn into_header(self) -> SnapshotHeader {
        let SnapshotHeaderV7 { life, directory, given_up, folder, met, groups } = self;
        let directory = directory.as_ref().map(Directory::encode);
        SnapshotHeader { life, directory, given_up, folder, met, groups, clocks: BTreeMap::new() }
    }
}
