//! Writes a large file without stalling a node that has its log on the same device.
//!
//! A device has one queue, so the sync of the log waits for all bytes that were submitted before it.

use std::io::{self, Seek, SeekFrom, Write};

/// The most unsynced bytes. A commit can wait for one slice at each of its syncs: 13 ms at 10 MB/s.
const SLICE_BYTES: usize = 128 << 10;

/// Calls `sync` after each slice that it has written to `out`. The caller syncs the last, partial slice.
#[derive(Debug)]
pub struct PeriodicSyncWriter<W, S> {
    out: W,
    sync: S,
    unsynced_bytes: usize,
}

impl<W: Write, S: FnMut() -> io::Result<()>> PeriodicSyncWriter<W, S> {
    /// `out` must not buffer, or `sync` would miss its bytes.
    pub fn new(out: W, sync: S) -> Self {
        PeriodicSyncWriter { out, sync, unsynced_bytes: 0 }
    }
}

impl<W: Write, S: FnMut() -> io::Result<()>> Write for PeriodicSyncWriter<W, S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.unsynced_bytes == SLICE_BYTES {
            (self.sync)()?;
            self.unsynced_bytes = 0;
        }
        let written = self.out.write(&bytes[..bytes.len().min(SLICE_BYTES - self.unsynced_bytes)])?;
        self.unsynced_bytes += written;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

impl<W: Seek, S> Seek for PeriodicSyncWriter<W, S> {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        self.out.seek(position)
    }
}

#[cfg(test)]
mod tests {
    use super::{PeriodicSyncWriter, SLICE_BYTES, Write as _, io};

    #[test]
    fn each_slice_is_synced_before_the_next_is_written() {
        let file = tempfile::tempfile().expect("a temporary file");
        let mut synced = Vec::new();
        let mut out = PeriodicSyncWriter::new(&file, || file.metadata().map(|file| synced.push(file.len())));
        for len in [100, 3 * SLICE_BYTES, 7] {
            out.write_all(&vec![1; len]).expect("the file is writable");
        }
        assert_eq!(synced, [1, 2, 3].map(|slices| slices * SLICE_BYTES as u64));
        assert_eq!(file.metadata().expect("the file is open").len(), 3 * SLICE_BYTES as u64 + 107);
    }

    #[test]
    fn failed_sync_fails_the_write() {
        let mut out = PeriodicSyncWriter::new(io::sink(), || Err(io::Error::other("injected fault")));
        assert!(out.write_all(&vec![1; SLICE_BYTES + 1]).is_err());
    }
}
