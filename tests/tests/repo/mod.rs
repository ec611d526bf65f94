//! Checks of the source tree itself.

mod bounded_reads;
mod ci_jobs;
mod import_cycles;
mod profiles;
mod tidy;
