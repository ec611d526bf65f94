//! The disks of the nodes: their contents, free space and pending writes.

use super::{DiskContents, MemoryDisk, NodeScheduling, Testbed};
use broker_core::ids::{Lsn, NodeId, WriteId};
use broker_core::time::{Duration, Instant};
use broker_core::wal::{DataDirId, DiskSpace, Recovered, Snapshot, Wal, WalOptions, WalRecord};
use broker_core::{Broker, Input};
use std::collections::VecDeque;

#[derive(Default)]
pub(super) struct TestDisk {
    /// The contents under [`DiskContents::Records`].
    log: Recovered,
    /// The contents under [`DiskContents::Files`]. While the node runs, `wal` owns them.
    files: MemoryDisk,
    pub(super) wal: Option<Wal<MemoryDisk>>,
    /// The writes that are already in `log` or `files`, but not yet reported to the node as durable.
    pending: VecDeque<PendingWrite>,
}

struct PendingWrite {
    id: WriteId,
    first: Option<Lsn>,
    is_urgent: bool,
    started: Instant,
}

impl TestDisk {
    pub(super) fn open(&mut self, node: NodeId, storage: DiskContents) -> Recovered {
        if storage == DiskContents::Records {
            return self.log.clone();
        }
        let options = WalOptions { node, data_id: DataDirId(node.0.into()), segment_bytes: 64 << 10 };
        let (wal, recovered) = Wal::open(std::mem::take(&mut self.files), options).expect("the WAL opens");
        self.wal = Some(wal);
        recovered
    }

    pub(super) fn close(&mut self) {
        self.pending.clear();
        if let Some(wal) = self.wal.take() {
            self.files = wal.into_disk();
        }
    }

    /// Removes the pending writes up to the last matching one, and returns the identifier of that write.
    fn take_writes_through(&mut self, matches: impl Fn(&PendingWrite) -> bool) -> Option<WriteId> {
        let last = self.pending.iter().rposition(matches)?;
        self.pending.drain(..=last).next_back().map(|write| write.id)
    }
}

impl Testbed {
    /// The disk of a node under [`DiskContents::Files`].
    pub fn files(&mut self, node: u32) -> &mut MemoryDisk {
        let disk = &mut self.host(node).disk;
        disk.wal.as_mut().map_or(&mut disk.files, Wal::disk_mut)
    }

    /// Kills a node, and removes its files.
    pub fn take_files(&mut self, node: u32) -> MemoryDisk {
        self.kill(node);
        std::mem::take(self.files(node))
    }

    /// The disk of a node under [`DiskContents::Records`].
    pub fn log(&mut self, node: u32) -> &mut Recovered {
        &mut self.host(node).disk.log
    }

    /// Kills a node, and discards its pending writes. Needs [`DiskContents::Records`].
    pub fn power_off(&mut self, node: u32) {
        assert_eq!(self.config.storage, DiskContents::Records, "every write to a file is durable at once");
        let disk = &mut self.host(node).disk;
        if let Some(first_lost) = disk.pending.iter().find_map(|write| write.first) {
            disk.log.records.retain(|record| record.lsn < first_lost);
        }
        self.kill(node);
    }

    /// Reports `bytes` of free disk space to all nodes, and waits for a second.
    pub fn set_free_space(&mut self, bytes: u64) {
        self.set_disk_space(&self.running(), DiskSpace { bytes, reserve: 0 });
    }

    /// Reports the disk space to `nodes`, and waits for a second.
    pub fn set_disk_space(&mut self, nodes: &[u32], space: DiskSpace) {
        let now = self.now;
        nodes.iter().for_each(|node| self.node_mut(*node).set_room(now, space));
        self.advance(Duration::from_secs(1));
    }

    /// Whether a node waits for a WAL write.
    pub fn has_pending_writes(&self, node: u32) -> bool {
        !self.hosts[node as usize - 1].disk.pending.is_empty()
    }

    /// Completes the writes of a slow disk until none is pending.
    pub fn sync(&mut self, node: u32) {
        while self.sync_through(node, |_| true) {}
    }

    /// Completes the pending writes up to the last urgent one. Returns false if none is urgent.
    pub fn sync_if_urgent(&mut self, node: u32) -> bool {
        self.sync_through(node, |write| write.is_urgent)
    }

    fn sync_through(&mut self, node: u32, matches: fn(&PendingWrite) -> bool) -> bool {
        let Some(write) = self.host(node).disk.take_writes_through(matches) else { return false };
        self.input(node, Input::Persisted { write });
        self.settle();
        true
    }

    pub(super) fn complete_due_writes(&mut self, node: u32) {
        let host = &mut self.hosts[node as usize - 1];
        let Some(oldest) = host.disk.pending.front() else { return };
        let latency = self.write_latency.get(&node).copied().unwrap_or_default();
        let is_due = |write: &PendingWrite| self.now.saturating_since(write.started) >= latency;
        // Checking the oldest write first avoids a scan of a stalled disk's writes in every turn.
        if is_due(oldest)
            && (self.now >= oldest.started + self.sync_delay
                || host.disk.pending.iter().any(|write| write.is_urgent))
        {
            *self.syncs.entry(node).or_default() += 1;
            host.inputs.extend(host.disk.take_writes_through(is_due).map(|write| Input::Persisted { write }));
        }
    }

    pub(super) fn persist(&mut self, node: u32, id: WriteId, records: Vec<WalRecord>, is_urgent: bool) {
        self.work.records += records.len() as u64;
        self.work.record_bytes += records.iter().map(|record| record.body.len() as u64).sum::<u64>();
        let (first, started) = (records.first().map(|record| record.lsn), self.now);
        let disk = &mut self.host(node).disk;
        disk.pending.push_back(PendingWrite { id, first, is_urgent, started });
        match &mut disk.wal {
            Some(wal) => wal.append(&records).and_then(|()| wal.sync()).expect("the disk works"),
            None => disk.log.records.extend(records),
        }
        if is_urgent || self.config.schedule == NodeScheduling::Stepwise {
            self.complete_due_writes(node);
        }
    }

    pub(super) fn store_snapshot(&mut self, node: u32, snapshot: Snapshot) {
        self.work.record_bytes += snapshot.chunks.iter().map(|chunk| chunk.len() as u64).sum::<u64>();
        let host = self.host(node);
        host.inputs.push_back(Input::SnapshotStored { upto: snapshot.upto });
        if let Some(wal) = &mut host.disk.wal {
            wal.store_snapshot(&snapshot).expect("the disk works");
        } else {
            host.disk.log.records.retain(|record| record.lsn > snapshot.upto);
            host.disk.log.snapshot = Some(snapshot);
        }
    }

    pub(super) fn execute_segment_requests(&mut self, node: u32) {
        let host = self.host(node);
        let port = host.node.as_mut().and_then(Broker::segment_port).expect("a node has a port");
        if !port.requests.is_empty() {
            let wal = host.disk.wal.as_mut().expect("the node has files");
            let execute = |request| wal.execute(request).expect("the disk works");
            port.completions.extend(port.requests.drain(..).filter_map(execute));
        }
        if !port.completions.is_empty() {
            host.inputs.push_back(Input::Wake);
        }
    }
}
