//! Finds the blocks of a damaged file without SQLite, which needs an intact header and intact interior pages.
//!
//! A block has its topic's name and a checksum, so its parts suffice. They are the only rows that consist of an ID and
//! a BLOB, and they have no overflow pages. See <https://sqlite.org/fileformat.html>.

use super::block_index::PART_BITS;
use super::schema::PAGE_BYTES;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

/// The first byte of a leaf page of a table with row IDs.
const TABLE_LEAF: u8 = 13;
const LEAF_HEADER_BYTES: usize = 8;
/// The serial type of an empty BLOB. Each further byte adds 2.
const EMPTY_BLOB: u64 = 12;

/// The bytes of the parts with one block number, and the offsets of the pages that have them.
#[derive(Default)]
pub(super) struct FoundBlock {
    pub(super) number: i64,
    pub(super) bytes: Vec<u8>,
    pub(super) pages: Vec<u64>,
}

/// The blocks of `file`, in the order of their numbers. A page that cannot be read is skipped like a damaged one.
pub(super) fn find_blocks(file: &File) -> io::Result<impl Iterator<Item = FoundBlock>> {
    let parts_at = move |offset: u64| {
        let mut page = [0; PAGE_BYTES];
        let is_read = file.read_at(&mut page, offset).is_ok();
        Vec::from_iter(parts(&page).filter(|_| is_read).map(|(id, bytes)| (id, bytes.to_vec(), offset)))
    };
    let offsets = (0..file.metadata()?.len()).step_by(PAGE_BYTES);
    let mut pages = Vec::from_iter(offsets.filter_map(|offset| Some((parts_at(offset).first()?.0, offset))));
    pages.sort_unstable();
    let mut parts = pages.into_iter().flat_map(move |(_, offset)| parts_at(offset)).peekable();
    Ok(std::iter::from_fn(move || {
        let mut block = FoundBlock { number: parts.peek()?.0 >> PART_BITS, ..FoundBlock::default() };
        while let Some((_, bytes, offset)) = parts.next_if(|(id, ..)| id >> PART_BITS == block.number) {
            block.bytes.extend(bytes);
            block.pages.push(offset);
        }
        block.pages.dedup();
        Some(block)
    }))
}

/// The ID and the bytes of each part in `page`.
fn parts(page: &[u8; PAGE_BYTES]) -> impl Iterator<Item = (i64, &[u8])> {
    let number = |bytes: &[u8]| usize::from(u16::from_be_bytes([bytes[0], bytes[1]]));
    let cells = if page[0] == TABLE_LEAF { number(&page[3..]) } else { 0 };
    page[LEAF_HEADER_BYTES..].chunks(2).take(cells).filter_map(move |pointer| {
        let mut cell = page.get(number(pointer)..)?;
        let (record_bytes, id) = (varint(&mut cell)?, varint(&mut cell)?);
        let mut record = cell.get(..record_bytes as usize)?;
        // The header has its own length, NULL in place of the ID, and the type of the BLOB.
        let [_, id_type, blob_type] = [(); 3].map(|()| varint(&mut record));
        (id_type? == 0 && blob_type? == EMPTY_BLOB + 2 * record.len() as u64).then_some((id as i64, record))
    })
}

/// Takes one of SQLite's integers of up to eight bytes from the start of `bytes`.
fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let last = bytes.iter().take(8).position(|byte| *byte < 0x80)?;
    Some(bytes.split_off(..=last)?.iter().fold(0, |value, byte| value << 7 | u64::from(byte & 0x7f)))
}

/// Returns the space of the page at `offset` to the file system. One that cannot do that needs room for both files.
#[cfg(target_os = "linux")]
pub(super) fn release_page(file: &File, offset: u64) {
    use rustix::fs::{FallocateFlags, fallocate};
    _ = fallocate(file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, offset, PAGE_BYTES as u64);
}

#[cfg(not(target_os = "linux"))]
pub(super) fn release_page(_: &File, _: u64) {}
