//! Writes a backup to a pipe.
//!
//! After a failover, a backup discards the part that it was reading and reads it again. A pipe cannot take
//! bytes back, so the latest ones are held in memory.

use std::io::{self, Seek, SeekFrom, Write};

/// The bytes that can be discarded. At most twice as many are held.
const REWIND_BYTES: usize = 8 << 20;

/// Adapts `out` to a writer that can seek backwards a limited distance. Seeking discards the later bytes.
pub(super) struct RewindableWriter<W> {
    out: W,
    /// The number of bytes that `out` has received.
    sent: u64,
    held: Vec<u8>,
}

impl<W: Write> RewindableWriter<W> {
    pub(super) fn new(out: W) -> Self {
        RewindableWriter { out, sent: 0, held: Vec::new() }
    }

    /// Writes the held bytes. Without this call, the output is a truncated backup, which every reader rejects.
    pub(super) fn finish(mut self) -> io::Result<()> {
        self.out.write_all(&self.held)?;
        self.out.flush()
    }
}

impl<W: Write> Write for RewindableWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let taken = bytes.len().min(REWIND_BYTES);
        if self.held.len() + taken > 2 * REWIND_BYTES {
            let oldest = self.held.len() - REWIND_BYTES;
            self.out.write_all(&self.held[..oldest])?;
            self.held.drain(..oldest);
            self.sent += oldest as u64;
        }
        self.held.extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<W> Seek for RewindableWriter<W> {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        let SeekFrom::Start(offset) = position else { return Err(io::ErrorKind::Unsupported.into()) };
        let kept = offset.checked_sub(self.sent).ok_or_else(|| {
            io::Error::other(
                "a shard changed its leader after a part of it was written, and a pipe cannot be rewound",
            )
        })?;
        self.held.truncate(usize::try_from(kept).unwrap_or(usize::MAX));
        Ok(offset)
    }
}

#[cfg(test)]
mod tests {
    use super::{REWIND_BYTES, RewindableWriter, Seek as _, SeekFrom, Write as _};

    #[test]
    fn recent_bytes_can_be_discarded_and_older_ones_cannot() {
        let mut out = Vec::new();
        let mut stream = RewindableWriter::new(&mut out);
        stream.write_all(&vec![1; 3 * REWIND_BYTES]).expect("memory is writable");
        assert!(stream.seek(SeekFrom::Start(0)).is_err());
        stream.seek(SeekFrom::Start(2 * REWIND_BYTES as u64)).expect("these bytes are held");
        stream.write_all(&[2]).and_then(|()| stream.finish()).expect("memory is writable");
        assert_eq!((out.len(), out.last()), (2 * REWIND_BYTES + 1, Some(&2)));
    }
}
