//! A replacement for [`std::fs`] on a simulated [`Disk`](crate::disk::Disk). A program changes one import:
//!
//! ```
//! #[cfg(test)]
//! use sans_io_sim::fs;
//! #[cfg(not(test))]
//! use std::fs;
//! ```
//!
//! Cargo sets `cfg(test)` only for a library's unit tests. For tests in `tests/`, use a cargo feature.
//!
//! This store syncs its new file, but not the directory that holds the rename:
//!
//! ```
//! use sans_io_sim::fs;
//! use sans_io_sim::storage::CrashTest;
//! use std::io::Write;
//!
//! fn save(version: u64) -> std::io::Result<()> {
//!     let mut file = fs::File::create("data/new")?;
//!     write!(file, "{version}")?;
//!     file.sync_all()?;
//!     fs::rename("data/new", "data/state")
//!     // Missing: fs::File::open("data")?.sync_all()
//! }
//!
//! let test = CrashTest::new(
//!     |process| Ok(save(1).map(|()| process.acknowledge(1))?),
//!     |process| {
//!         assert!(process.acknowledged().is_empty() || fs::read_to_string("data/state")? == "1");
//!         Ok(())
//!     },
//! );
//! let report = test.setup(|_| Ok(fs::create_dir("data")?)).try_run();
//! let lost = &report.failures[0].crashes[0].lost;
//! assert_eq!(lost, &["undid the unsynced rename of 'data/new' to 'data/state'"]);
//! ```
//!
//! # Which disk is used
//!
//! | caller | disk |
//! |---|---|
//! | a closure of a [`CrashTest`](crate::storage::CrashTest) | that of its process |
//! | a [`Machine`](crate::Machine), in a method that has an [`Io`](crate::Io) | that of its node |
//! | a task under `Campaign::turmoil` | that of its host |
//! | any other code, such as a unit test or a spawned thread | the one given to [`with_disk`] |
//!
//! Without a disk, a call that takes a path panics. An open [`File`] works on any thread. Calls fail with the
//! errors of Linux, and also when the simulator injects a fault. An injected error has a kind, but no number.
//!
//! # Differences from `std::fs`
//!
//! - **[`Path::exists`](std::path::Path::exists), `is_dir`, `is_file` and the like still read the real file
//!   system.** Replace them with [`exists`] and [`metadata`]. Dependencies also keep their real files. A
//!   [`CrashTest`](crate::storage#tests-that-check-nothing) fails if it sees a sign of either.
//! - The working directory is `/`, which begins empty. Paths must be UTF-8.
//! - [`read_dir`] lists the entries in the order of their names. A directory has the length 0.
//! - There are no links, permissions, timestamps, file descriptors, memory maps or async functions, and no
//!   `DirBuilder`.
//!
//! To let Clippy find the methods of `Path` that bypass this module, copy `disallowed-methods.toml` of this crate into your
//! `clippy.toml`:
//!
//! ```toml
#![doc = include_str!("../../disallowed-methods.toml")]
//! ```

mod current;
mod directory;
mod error;
mod file;
mod metadata;
mod options;
mod path;

pub(crate) use current::calls_without_disk;
#[cfg(feature = "turmoil")]
pub(crate) use current::with_selected_disk;
pub use current::{current_disk, with_disk};
pub use directory::{
    DirEntry, ReadDir, create_dir, create_dir_all, read_dir, remove_dir, remove_dir_all, remove_file, rename,
    sync_dir,
};
pub use file::{File, copy, read, read_to_string, write};
pub use metadata::{FileType, Metadata, canonicalize, exists, metadata, metadata as symlink_metadata};
pub use options::OpenOptions;
#[doc(no_inline)]
pub use std::fs::TryLockError;
