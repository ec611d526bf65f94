//! Runs a long campaign in pieces of 1,000 runs, and saves each finished piece in a directory. An
//! interruption loses at most one piece.

use super::checkpoints::{Checkpoints, PIECE_RUNS};
use super::manifest::Manifest;
use super::{Summary, Task};
use crate::check::trial::Trial;
use crate::explain::account;
use std::io;
use std::path::Path;

/// Makes all runs like [`super::run`], except those of pieces that are already in `folder`. Calls
/// `found` with the number of runs in each of these pieces. Saves a piece only if all its runs pass.
///
/// # Errors
/// If the folder cannot be read or written, or if a piece is damaged, holds other runs, or was
/// written by another executable.
pub fn run(
    folder: &Path,
    tasks: &[Task],
    jobs: usize,
    done: impl FnMut(&Trial),
    found: impl FnMut(usize),
) -> io::Result<Summary> {
    run_while(folder, tasks, jobs, || true, done, found)
}

/// Like [`run`], but no new run begins once `goes_on` returns false. An incomplete piece is not
/// saved.
///
/// # Errors
/// As for [`run`].
pub fn run_while(
    folder: &Path,
    tasks: &[Task],
    jobs: usize,
    goes_on: impl Fn() -> bool + Sync,
    done: impl FnMut(&Trial),
    mut found: impl FnMut(usize),
) -> io::Result<Summary> {
    let manifest = &Manifest::of_this_build()?;
    let checkpoints =
        Checkpoints { directory: folder, piece_runs: PIECE_RUNS, manifest, saves_failures: false };
    let perform = |task: &Task| account::run(task.story, task.seed, None);
    checkpoints.run(tasks, jobs, perform, goes_on, done, |piece| found(piece.runs))
}
