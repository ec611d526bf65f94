//! Replaces a damaged file with a new one that has its readable rows.
//!
//! The damaged file is first renamed, so that an interrupted salvage continues at the next start. Its blocks are moved,
//! not copied: the old file gives up their space as soon as the new one has them.

use super::error::FileError;
use super::intact_rows::{SuspectFile, block_rows, ignore_damage};
use super::part_scan::{find_blocks, release_page};
use super::schema::PAGE_BYTES;
use super::store::{Insertion, Store, SyncMode};
use crate::sqlite_files::with_suffix;
use broker_core::internal::archive::{ArrivalPeriod, CopyState, Row, RowPage};
use rusqlite::{Connection, ErrorCode};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

/// The suffixes of a database's files. The journals come first, so that a new file never gets them.
const SUFFIXES: [&str; 4] = ["-wal", "-shm", "-journal", ""];

/// The name that the damaged file has after its salvage.
pub fn damaged_path(path: &Path) -> PathBuf {
    path.with_extension("damaged")
}

/// Whether there is a file at `path`, or an unfinished salvage of one.
pub(super) fn exists(path: &Path) -> bool {
    path.exists() || source_path(path).exists()
}

/// The name that the damaged file has during its salvage.
fn source_path(path: &Path) -> PathBuf {
    path.with_extension("salvaging")
}

/// Moves the damaged file at `path` aside, for [`open_or_salvage`]. It must not be open.
///
/// # Errors
/// If it cannot be renamed.
pub fn set_aside(path: &Path) -> Result<(), FileError> {
    rename(path, &source_path(path))
}

/// Opens the file at `path`, and gives it schema 2 if it `may_compress`. If it is damaged or was
/// [set aside](set_aside), creates a new one from its readable rows. `budget` returns the current limit for a file with
/// the given size.
///
/// # Errors
/// If the file is newer, or a file cannot be written. After [`FileError::OverBudget`], the next call continues.
pub fn open_or_salvage(
    path: &Path,
    (durability, may_compress): (SyncMode, bool),
    budget: &dyn Fn(u64) -> u64,
    now_ms: i64,
) -> Result<Store, FileError> {
    let open = || {
        let mut store = Store::open(path, durability)?;
        store.upgrade_if(may_compress).map(|()| store)
    };
    let mut store = match open() {
        Err(FileError::Damaged(_)) => set_aside(path).and_then(|()| open())?,
        result => result?,
    };
    let source = source_path(path);
    if source.exists() {
        // The state is the last part of a salvage.
        if store.state().synced_ms == 0 {
            // The new file must outlast a power loss, once it has the only copy of a block.
            File::open(std::path::absolute(path)?.with_file_name(""))?.sync_all()?;
            Salvage { store: &mut store, budget }.run(&source, now_ms)?;
        }
        rename(&source, &damaged_path(path))?;
    }
    Ok(store)
}

struct Salvage<'a> {
    store: &'a mut Store,
    budget: &'a dyn Fn(u64) -> u64,
}

/// The parts of the old file that the new one gets last.
struct Remainder {
    state: Option<CopyState>,
    staged: Vec<Row>,
    lost: Vec<ArrivalPeriod>,
}

impl Salvage<'_> {
    fn run(&mut self, source: &Path, now_ms: i64) -> Result<(), FileError> {
        let file = File::options().read(true).write(true).open(source)?;
        let mut rest = self.move_rows(source, &file)?;
        let mut own_page = [0; PAGE_BYTES];
        if (rest.state.is_none() || !rest.lost.is_empty()) && file.read_exact_at(&mut own_page, 0).is_ok() {
            // The damage may be in the first page, which has the header and the schema.
            file.write_all_at(&first_page(&source.with_extension("new"))?, 0)?;
            let second = self.move_rows(source, &file);
            file.write_all_at(&own_page, 0)?;
            rest = Some(second?).filter(|second| second.state.is_some()).unwrap_or(rest);
        }
        self.store.append(&rest.staged, CopyState::salvaged(rest.state, &rest.lost, now_ms))
    }

    fn move_rows(&mut self, source: &Path, file: &File) -> Result<Remainder, FileError> {
        let connection = Connection::open(source)?;
        // The scan for blocks does not read SQLite's log. A damaged header can also forbid the checkpoint.
        match connection.execute_batch("PRAGMA writable_schema = ON; PRAGMA wal_checkpoint(TRUNCATE)") {
            Err(error) if error.sqlite_error_code() == Some(ErrorCode::ReadOnly) => {}
            result => ignore_damage(result.map_err(FileError::from))?,
        }
        let old = SuspectFile::new(connection)?;
        self.store.upgrade_if(old.has_blocks())?;
        self.move_blocks(file)?;
        old.read_unsealed(&mut |rows| self.add(&rows))?;
        let (staged, has_all_staged) = old.staged();
        Ok(Remainder {
            state: old.state().ok(),
            staged,
            lost: old.lost_periods(self.store.hours(), has_all_staged),
        })
    }

    fn move_blocks(&mut self, file: &File) -> Result<(), FileError> {
        let (mut rows, mut bytes) = (Vec::new(), 0);
        // The pages of the blocks in `rows`, and those of damaged blocks.
        let (mut moved, mut kept) = (BTreeSet::new(), BTreeSet::new());
        let mut blocks = find_blocks(file)?.peekable();
        while let Some(block) = blocks.next() {
            if let Some(found) = block_rows(&block.bytes) {
                self.store.upgrade_if(true)?;
                bytes += found.iter().map(Row::bytes).sum::<usize>();
                rows.extend(found);
                moved.extend(block.pages);
            } else {
                kept.extend(block.pages);
            }
            let next_page = blocks.peek().map(|next| next.pages[0]);
            if bytes >= RowPage::BYTES || next_page.is_none() {
                self.add(&rows)?;
                (rows, bytes) = (Vec::new(), 0);
                moved.retain(|page| Some(*page) != next_page && !kept.contains(page));
                std::mem::take(&mut moved).into_iter().for_each(|page| release_page(file, page));
            }
        }
        Ok(())
    }

    /// Commits `rows`, and keeps SQLite's log short. Without space, the salvage waits rather than drop readings.
    fn add(&mut self, rows: &[Row]) -> Result<(), FileError> {
        if self.store.bytes() >= (self.budget)(self.store.bytes()) {
            return Err(FileError::OverBudget);
        }
        self.store.write(|store| store.add_rows(rows, Insertion::Seal))?;
        self.store.checkpoint(true)
    }
}

/// A first page that fits every archive, because each table has the same root page in all of them.
fn first_page(scratch: &Path) -> Result<Vec<u8>, FileError> {
    /// The number of pages. If it is 0, SQLite takes the size of the file.
    const PAGE_COUNT: Range<usize> = 28..32;
    File::create(scratch)?;
    Store::open(scratch, SyncMode::Temporary)?.upgrade_if(true)?;
    let mut page = vec![0; PAGE_BYTES];
    File::open(scratch)?.read_exact_at(&mut page, 0)?;
    fs::remove_file(scratch)?;
    page[PAGE_COUNT].fill(0);
    Ok(page)
}

/// Deletes the file that a salvage of `path` has left, and returns whether there was one.
pub(super) fn remove_damaged(path: &Path) -> io::Result<bool> {
    let mut was_found = false;
    for suffix in SUFFIXES {
        was_found |= was_present(fs::remove_file(with_suffix(&damaged_path(path), suffix)))?;
    }
    Ok(was_found)
}

/// Renames a database with its journals.
fn rename(from: &Path, to: &Path) -> Result<(), FileError> {
    for suffix in SUFFIXES {
        was_present(fs::rename(with_suffix(from, suffix), with_suffix(to, suffix)))?;
    }
    Ok(())
}

fn was_present(result: io::Result<()>) -> io::Result<bool> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        result => result.map(|()| true),
    }
}
