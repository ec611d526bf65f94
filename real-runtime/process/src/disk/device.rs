//! A block device with a volatile write cache. Each request blocks for its service time.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use std::{io, mem, thread};

/// The largest write that a power cut cannot tear.
const BLOCK_BYTES: usize = 4096;

/// The speed of a disk. It serves one request at a time, in the order of their arrival.
#[derive(Clone, Copy, Debug)]
pub struct DiskModel {
    /// The time to flush the write cache. A sync needs one flush, or two if it commits ext4's journal.
    pub flush_time: Duration,
    /// The speed of reads and writes.
    pub bytes_per_second: u32,
}

impl DiskModel {
    /// An SD card of class 10.
    pub const SD_CARD: DiskModel =
        DiskModel { flush_time: Duration::from_millis(3), bytes_per_second: 10_000_000 };
}

/// The requests that have reached a disk.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskUsage {
    /// The bytes that were read past the page cache.
    pub read_bytes: u64,
    /// The bytes that were written, including the file system's metadata.
    pub written_bytes: u64,
    /// The number of flushes of the write cache.
    pub flushes: u64,
}

#[derive(Debug)]
pub(super) struct BlockDevice {
    /// The persisted blocks.
    image: File,
    model: DiskModel,
    state: Mutex<DeviceState>,
}

#[derive(Debug, Default)]
struct DeviceState {
    /// The offset and the data of each block that was written since the last flush, oldest first.
    cache: Vec<(u64, Vec<u8>)>,
    is_off: bool,
    usage: DiskUsage,
}

impl BlockDevice {
    pub(super) fn new(image: File, model: DiskModel) -> Self {
        BlockDevice { image, model, state: Mutex::default() }
    }

    pub(super) fn read(&self, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        let mut state = self.occupy(self.transfer_time(length));
        state.usage.read_bytes += length as u64;
        let mut data = vec![0; length];
        self.image.read_exact_at(&mut data, offset)?;
        for (at, block) in &state.cache {
            let start = offset.max(*at);
            let end = (offset + length as u64).min(at + block.len() as u64);
            if start < end {
                let overlap = |base: u64| (start - base) as usize..(end - base) as usize;
                data[overlap(offset)].copy_from_slice(&block[overlap(*at)]);
            }
        }
        Ok(data)
    }

    pub(super) fn write(&self, offset: u64, data: &[u8]) {
        let mut state = self.occupy(self.transfer_time(data.len()));
        state.usage.written_bytes += data.len() as u64;
        state.cache.extend((offset..).step_by(BLOCK_BYTES).zip(data.chunks(BLOCK_BYTES).map(Vec::from)));
    }

    pub(super) fn flush(&self) -> io::Result<()> {
        let mut state = self.occupy(self.model.flush_time);
        state.usage.flushes += 1;
        if state.is_off {
            return Ok(());
        }
        state.cache.drain(..).try_for_each(|(at, block)| self.image.write_all_at(&block, at))
    }

    /// Persists each cached block for which `survives` returns true, and nothing afterwards.
    ///
    /// Later requests still succeed, so that the file system can be unmounted. The caller must therefore
    /// first kill the processes that use it.
    pub(super) fn power_off(&self, survives: &mut dyn FnMut() -> bool) -> io::Result<()> {
        let mut state = self.state();
        if mem::replace(&mut state.is_off, true) {
            return Ok(());
        }
        let mut survivors = state.cache.iter().filter(|_| survives());
        survivors.try_for_each(|(at, block)| self.image.write_all_at(block, *at))
    }

    pub(super) fn take_usage(&self) -> DiskUsage {
        mem::take(&mut self.state().usage)
    }

    fn transfer_time(&self, bytes: usize) -> Duration {
        Duration::from_secs(bytes as u64) / self.model.bytes_per_second
    }

    /// Waits without the lock, so that the power can fail before the request takes effect.
    fn occupy(&self, time: Duration) -> MutexGuard<'_, DeviceState> {
        if !self.state().is_off {
            thread::sleep(time);
        }
        self.state()
    }

    fn state(&self) -> MutexGuard<'_, DeviceState> {
        self.state.lock().expect("the mutex is not poisoned")
    }
}

#[cfg(test)]
mod tests {
    use super::{BLOCK_BYTES, BlockDevice, DiskModel};

    #[test]
    fn power_cut_keeps_only_flushed_and_surviving_blocks() {
        let image = tempfile::tempfile().unwrap();
        let [before, after] =
            [(); 2].map(|()| BlockDevice::new(image.try_clone().unwrap(), DiskModel::SD_CARD));
        let blocks = |values: &[u8]| Vec::from_iter(values.iter().flat_map(|value| [*value; BLOCK_BYTES]));
        before.write(0, &blocks(&[1, 1, 1]));
        before.flush().unwrap();
        before.write(BLOCK_BYTES as u64, &blocks(&[2, 3]));
        assert_eq!(before.read(BLOCK_BYTES as u64 - 1, 2).unwrap(), [1, 2]);

        let mut survivors = [false, true].into_iter();
        before.power_off(&mut || survivors.next().unwrap()).unwrap();
        before.write(0, &blocks(&[4]));
        before.flush().unwrap();
        assert_eq!(after.read(0, 3 * BLOCK_BYTES).unwrap(), blocks(&[1, 1, 3]));
    }
}
