//! The disk to which the paths of this thread refer.

use crate::disk::Disk;
use std::cell::RefCell;
use std::sync::atomic::{AtomicU64, Ordering};

static CALLS_WITHOUT_DISK: AtomicU64 = AtomicU64::new(0);

enum DiskSource {
    Fixed(Disk),
    /// Several hosts take turns on this thread.
    #[cfg(feature = "turmoil")]
    Selected(Box<dyn Fn() -> Option<Disk>>),
}

thread_local! {
    static SOURCE: RefCell<Option<DiskSource>> = const { RefCell::new(None) };
}

/// Runs `code` with `disk` as this thread's file system.
///
/// ```
/// use sans_io_sim::{Rng, disk::Disk, fs};
///
/// fs::with_disk(&Disk::new(Rng::from_seed(0)), || {
///     // A new thread does not inherit the disk.
///     let disk = fs::current_disk();
///     let writer = std::thread::spawn(move || fs::with_disk(&disk, || fs::write("a", "text")));
///     writer.join().unwrap().unwrap();
///     assert_eq!(fs::read("a").unwrap(), b"text");
/// });
/// ```
pub fn with_disk<T>(disk: &Disk, code: impl FnOnce() -> T) -> T {
    let _restore = RestoreGuard(SOURCE.replace(Some(DiskSource::Fixed(disk.clone()))));
    code()
}

/// Like [`with_disk`], but each file call gets its disk from `select`.
#[cfg(feature = "turmoil")]
pub(crate) fn with_selected_disk<T>(select: Box<dyn Fn() -> Option<Disk>>, code: impl FnOnce() -> T) -> T {
    let _restore = RestoreGuard(SOURCE.replace(Some(DiskSource::Selected(select))));
    code()
}

/// This thread's disk, to pass to [`with_disk`] on another thread.
///
/// # Panics
/// If the thread has none. The code under test could mistake an error for a missing file.
pub fn current_disk() -> Disk {
    let disk = SOURCE.with_borrow(|source| match source.as_ref()? {
        DiskSource::Fixed(disk) => Some(disk.clone()),
        #[cfg(feature = "turmoil")]
        DiskSource::Selected(select) => select(),
    });
    if disk.is_none() {
        CALLS_WITHOUT_DISK.fetch_add(1, Ordering::Relaxed);
    }
    disk.expect(
        "this thread has no simulated disk; use `sans_io_sim::fs` in a `CrashTest` or a `Campaign`, or \
         wrap the thread's code in `fs::with_disk`",
    )
}

/// The number of file calls in this process that have panicked, because their thread had no disk.
pub(crate) fn calls_without_disk() -> u64 {
    CALLS_WITHOUT_DISK.load(Ordering::Relaxed)
}

/// Reinstates the previous source, also after a panic.
struct RestoreGuard(Option<DiskSource>);

impl Drop for RestoreGuard {
    fn drop(&mut self) {
        SOURCE.set(self.0.take());
    }
}
