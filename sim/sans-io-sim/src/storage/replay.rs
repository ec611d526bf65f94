//! Saves the disks of a failure, and runs the recovery on them again.
//!
//! A replay uses the disks and not the workload, whose calls may differ between runs if it has threads.

use super::process::{Process, ProcessFn};
use crate::campaign::{command, folder, name_of_the_test};
use crate::disk::{Disk, DiskError};
use crate::rng::Rng;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::error::Error;
use std::fmt;
use std::path::Path;

/// The disk that a crash left, and the operations that were acknowledged before the crash.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct CrashImage {
    /// For each name, the file's length and its first bytes. All further bytes are zero.
    pub(super) files: BTreeMap<String, (u64, Vec<u8>)>,
    pub(super) acknowledged: Vec<u64>,
}

impl CrashImage {
    pub(super) fn disk(&self) -> Result<Disk, DiskError> {
        let disk = Disk::new(Rng::from_seed(0));
        for (name, (len, bytes)) in &self.files {
            disk.create(name, *len)?;
            disk.write_at(name, 0, bytes)?;
        }
        disk.lose(&[]);
        Ok(disk)
    }
}

impl fmt::Debug for CrashImage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.files.keys()).finish()
    }
}

/// Saves the disks of failure `number`. Returns the command that replays them, or the reason why none does.
pub(super) fn save(images: &[CrashImage], number: usize) -> Option<String> {
    let test = name_of_the_test();
    let file = folder().join(format!("{test}-{number}.crash"));
    let write = || -> Result<(), Box<dyn Error>> {
        std::fs::create_dir_all(folder())?;
        Ok(std::fs::write(&file, serde_json::to_vec(&(&test, images))?)?)
    };
    (!images.is_empty()).then(|| match write() {
        Ok(()) => command("SIM_CRASH", &file.display().to_string()),
        Err(error) => format!("cannot write {}: {error}", file.display()),
    })
}

/// Runs the recovery on each disk in `file`. Panics are not caught, so that they show their backtrace.
pub(super) fn run_file(recover: &ProcessFn<'_>, file: &Path) {
    let load = || -> Result<(String, Vec<CrashImage>), Box<dyn Error>> {
        Ok(serde_json::from_slice(&std::fs::read(file)?)?)
    };
    let (test, images) = load().unwrap_or_else(|error| {
        panic!("SIM_CRASH: {}: {error}; set it to the .crash file that a report names", file.display())
    });
    if test != name_of_the_test() {
        return println!("not run: SIM_CRASH is a failure of {}", test.escape_debug());
    }
    for (index, image) in images.into_iter().enumerate() {
        println!("recovery after crash {}", index + 1);
        let disk = image.disk().expect("an empty disk without faults accepts all files");
        if let Err(error) = Process::new(disk, image.acknowledged).with_call_limit().run(recover) {
            panic!("the recovery after crash {} fails: {}", index + 1, error.0);
        }
    }
}
