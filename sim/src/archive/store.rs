//! A node's store for the archive, in memory and with its faults. It behaves like one file on a disk of its own.
//!
//! A job takes effect at once. [`JobQueue`](super::JobQueue) decides when it runs.

use super::file::{ArchiveFile, RowCondition, row_bytes};
use super::query::RunningQuery;
use crate::history::{ArchivedReading, FaultId, FileClaim, RowChange};
use crate::scenario::StoreFault;
use broker_core::internal::archive::{
    DiskSample, OpenRequest, QueryChunk, ReadJob, Row, StoreError, StoreJob, StoreReply, StoreResult,
    StoreUsage, WriteJob, WriteReply,
};
use broker_core::time::Duration;
use sans_io_sim::rng::RngStream;
use std::collections::BTreeMap;
use std::rc::Rc;

/// The size of the disk, which no scenario fills.
const DISK_BYTES: u64 = 256 << 20;
/// Its size during a [`StoreFault::Fill`]. A copy then stops at 8 KiB of free space and discards readings at 2 KiB,
/// so that the few readings of a scenario can cross both.
const FILLED_DISK_BYTES: u64 = 64 << 10;

/// The file of a store at one moment, or its absence.
#[derive(Clone, Debug, Default)]
pub(crate) struct FileCopy(Option<Rc<ArchiveFile>>);

/// The file that the process has open.
enum Handle {
    Closed,
    Current,
    /// The file was deleted or replaced. As on Unix, it stays readable.
    Unlinked(Rc<ArchiveFile>),
}

enum ActiveFault {
    Slow(Duration),
    Hang,
    Fail,
    /// The space that the store's files may take.
    Fill(u64),
    /// The file that a power loss leaves.
    LoseSyncs(FileCopy),
    OlderCopy(FileCopy),
}

pub(crate) struct SimStore {
    file: Option<Rc<ArchiveFile>>,
    /// The size of the damaged file that a salvage has left.
    damaged_bytes: u64,
    handle: Handle,
    queries: BTreeMap<u64, RunningQuery>,
    /// The active faults, the oldest first.
    faults: Vec<(FaultId, ActiveFault)>,
    pub(crate) rng: RngStream,
    /// The changes of rows that are not in the history yet. Some may be empty.
    pub(crate) changes: Vec<(RowChange, Vec<ArchivedReading>)>,
    /// The commands for which a query has produced output, until the operator is told.
    pub(crate) served: Vec<u32>,
}

impl SimStore {
    pub(crate) fn new(rng: RngStream) -> Self {
        SimStore {
            file: None,
            damaged_bytes: 0,
            handle: Handle::Closed,
            queries: BTreeMap::new(),
            faults: Vec::new(),
            rng,
            changes: Vec::new(),
            served: Vec::new(),
        }
    }

    /// Draws the duration of a job that starts now.
    pub(crate) fn job_time(&mut self) -> Duration {
        let usual = Duration::from_micros(200 + self.rng.below(2_800));
        self.faults.iter().fold(usual, |time, (_, fault)| match fault {
            ActiveFault::Slow(extra) => time + *extra,
            _ => time,
        })
    }

    pub(crate) fn is_hung(&self) -> bool {
        self.faults.iter().any(|(_, fault)| matches!(fault, ActiveFault::Hang))
    }

    pub(crate) fn run(&mut self, job: StoreJob) -> StoreResult {
        let is_write = !matches!(job, StoreJob::Read(_));
        let is_failing = self.faults.iter().any(|(_, fault)| matches!(fault, ActiveFault::Fail));
        let result = if is_failing {
            if is_write && self.rng.percent(50) {
                self.execute(job).ok();
            }
            Err(StoreError::Other("input/output error".to_owned()))
        } else {
            self.execute(job)
        };
        if is_write && result.is_err() {
            self.close();
        }
        result
    }

    /// The process has ended during the write `unfinished`.
    pub(crate) fn on_stopped(&mut self, unfinished: Option<StoreJob>, is_power_loss: bool) {
        if let Some(job) = unfinished.filter(|_| self.rng.percent(50)) {
            self.run(job).ok();
        }
        self.close();
        let synced = self.faults.iter().find_map(|(_, fault)| match fault {
            ActiveFault::LoseSyncs(copy) if is_power_loss => Some(copy.clone()),
            _ => None,
        });
        if let Some(copy) = synced {
            self.restore(&copy);
        }
    }

    pub(crate) fn claim(&self) -> FileClaim {
        let Some(file) = &self.file else { return FileClaim::default() };
        let gaps = file.state.gaps.iter().copied().filter(|gap| gap.is_reported());
        FileClaim { synced_ms: file.state.synced_ms, gaps: gaps.collect() }
    }

    pub(crate) fn copy(&self) -> FileCopy {
        FileCopy(self.file.clone())
    }

    /// Replaces the content of the disk with `copy`, durably.
    pub(crate) fn restore(&mut self, copy: &FileCopy) {
        self.replace(copy.0.clone());
        self.damaged_bytes = 0;
        for (_, fault) in &mut self.faults {
            if let ActiveFault::LoseSyncs(synced) = fault {
                synced.clone_from(copy);
            }
        }
    }

    pub(crate) fn begin_fault(&mut self, id: FaultId, fault: StoreFault) {
        let active = match fault {
            StoreFault::Slow { extra_ms } => ActiveFault::Slow(Duration::from_millis(extra_ms)),
            StoreFault::Hang => ActiveFault::Hang,
            StoreFault::Fail => ActiveFault::Fail,
            StoreFault::Fill { bytes } => ActiveFault::Fill(
                self.used_bytes() + (FILLED_DISK_BYTES / 8).saturating_add_signed(bytes.into()),
            ),
            StoreFault::LoseSyncs => ActiveFault::LoseSyncs(self.copy()),
            StoreFault::OlderCopy => ActiveFault::OlderCopy(self.copy()),
            StoreFault::DamageRows(rows) => return self.corrupt(RowCondition::Damaged, rows, |_| true),
            StoreFault::HideRows(rows) => return self.corrupt(RowCondition::Hidden, rows, |_| true),
            StoreFault::Vanish => return self.replace(None),
        };
        self.faults.push((id, active));
    }

    pub(crate) fn end_fault(&mut self, id: FaultId) {
        let Some(index) = self.faults.iter().position(|(active, _)| *active == id) else { return };
        if let (_, ActiveFault::OlderCopy(FileCopy(Some(file)))) = self.faults.remove(index) {
            self.replace(Some(file));
        }
    }

    /// Gives `condition` to some of the merged rows that are `eligible`.
    pub(super) fn corrupt(&mut self, condition: RowCondition, rows: u8, eligible: impl Fn(&Row) -> bool) {
        let Some(file) = self.file.as_mut().map(Rc::make_mut) else { return };
        let readings = (0..rows).filter_map(|_| file.corrupt(condition, &eligible, &mut self.rng)).collect();
        let change = if condition == RowCondition::Hidden { RowChange::Hidden } else { RowChange::Damaged };
        self.changes.push((change, readings));
    }

    fn execute(&mut self, job: StoreJob) -> StoreResult {
        match job {
            StoreJob::Open(request) => self.open(request),
            StoreJob::Write(job) => self.write(job).map(StoreReply::Written),
            StoreJob::Read(job) => self.read(job),
        }
    }

    fn open(&mut self, request: OpenRequest) -> StoreResult {
        self.close();
        // The store has space for one file, so that of an earlier data set gives way.
        let file = match self.file.clone().filter(|file| file.data_set == request.data_set) {
            Some(file) if !request.is_damaged => file,
            None if !request.create => return Ok(StoreReply::Absent),
            found => {
                self.reserve(&[])?;
                let file = Rc::new(match found {
                    Some(damaged) => {
                        let salvaged = damaged.salvage(request.now_ms);
                        self.damaged_bytes = damaged.bytes - salvaged.bytes;
                        salvaged
                    }
                    None => ArchiveFile::new(request.data_set),
                });
                self.replace(Some(file.clone()));
                file
            }
        };
        self.handle = Handle::Current;
        Ok(StoreReply::Opened(Box::new(file.state.clone()), self.usage()))
    }

    fn write(&mut self, job: WriteJob) -> Result<WriteReply, StoreError> {
        match self.handle {
            Handle::Closed => return Err(StoreError::Closed),
            Handle::Unlinked(_) => return Err(StoreError::Moved),
            Handle::Current => {}
        }
        if let WriteJob::Append { rows, .. } | WriteJob::Insert { rows, .. } = &job {
            self.reserve(rows)?;
        }
        let file = Rc::make_mut(self.file.as_mut().expect("the open file exists"));
        let (mut added, mut purge_from, mut has_next_step) = (0, None, false);
        match job {
            WriteJob::Append { rows, state } => {
                file.state = *state;
                self.changes.push((RowChange::Recorded, file.stage(rows)));
            }
            WriteJob::Insert { rows, skips_recorded } => {
                let readings = file.insert(rows, skips_recorded);
                added = readings.len() as u64;
                self.changes.push((RowChange::Inserted, readings));
            }
            WriteJob::Merge => file.merge(),
            WriteJob::Compact { .. } => {
                file.merge();
                has_next_step = self.rng.percent(25);
            }
            WriteJob::Purge { exclusions, from } => {
                let (readings, next) = file.purge(&exclusions, from);
                purge_from = next;
                self.changes.push((RowChange::Purged, readings));
            }
            WriteJob::RemoveDamaged => {
                file.merge();
                self.damaged_bytes = 0;
            }
        }
        Ok(WriteReply { usage: self.usage(), added, purge_from, has_next_step })
    }

    fn read(&mut self, job: ReadJob) -> StoreResult {
        let file = match (&self.handle, &self.file) {
            (Handle::Unlinked(file), _) | (Handle::Current, Some(file)) => file,
            _ => return Err(StoreError::Closed),
        };
        match job {
            ReadJob::Page(range) => file.page(&range).map(StoreReply::Page),
            ReadJob::Tails(request) => file.tails(&request).map(StoreReply::Tails),
            ReadJob::Verify(hours) => file.verify(&hours).map(|()| StoreReply::Done),
            ReadJob::Count { excluded, except } => Ok(StoreReply::Count(file.count(&excluded, &except))),
            ReadJob::StartQuery { query, request } => {
                self.queries.insert(query, RunningQuery::start(file, request));
                Ok(StoreReply::Done)
            }
            ReadJob::NextChunk(query) => {
                let ended = || StoreError::Other("the query has ended".to_owned());
                let query = self.queries.get_mut(&query).ok_or_else(ended)?;
                let chunk = query.next_chunk(&mut self.rng);
                if !matches!(chunk, QueryChunk::Failed(_)) {
                    self.served.push(query.command);
                }
                Ok(StoreReply::Chunk(chunk))
            }
            ReadJob::EndQuery(query) => {
                self.queries.remove(&query);
                Ok(StoreReply::Done)
            }
        }
    }

    fn close(&mut self) {
        self.handle = Handle::Closed;
        self.queries.clear();
    }

    /// Puts another file in the place of the current one, which may be open.
    fn replace(&mut self, file: Option<Rc<ArchiveFile>>) {
        let old = std::mem::replace(&mut self.file, file).unwrap_or_default();
        self.changes.extend(old.changes_to(&self.file.clone().unwrap_or_default()));
        if matches!(self.handle, Handle::Current) {
            self.handle = Handle::Unlinked(old);
        }
    }

    /// Fails unless the disk has space for a commit with `rows`.
    fn reserve(&self, rows: &[Row]) -> Result<(), StoreError> {
        match self.disk().free_bytes > rows.iter().map(row_bytes).sum::<u64>() {
            true => Ok(()),
            false => Err(StoreError::Other("the disk is full".to_owned())),
        }
    }

    fn used_bytes(&self) -> u64 {
        self.damaged_bytes + self.file.as_ref().map_or(0, |file| file.bytes)
    }

    fn disk(&self) -> DiskSample {
        let capacities = self.faults.iter().filter_map(|(_, fault)| match fault {
            ActiveFault::Fill(bytes) => Some(*bytes),
            _ => None,
        });
        let (total_bytes, capacity) =
            capacities.min().map_or((DISK_BYTES, DISK_BYTES), |bytes| (FILLED_DISK_BYTES, bytes));
        DiskSample { total_bytes, free_bytes: capacity.saturating_sub(self.used_bytes()), has_log: false }
    }

    fn usage(&self) -> StoreUsage {
        let file = self.file.as_ref().expect("the open file exists");
        StoreUsage {
            hours: file.hours.clone(),
            staged_rows: file.staged.len() as u64,
            first_staged_ms: file.staged.values().map(|row| row.arrived_ms).min(),
            bytes: file.bytes,
            sealed: None,
            disk: self.disk(),
        }
    }
}
