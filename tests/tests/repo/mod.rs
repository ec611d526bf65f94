//! Checks of the source tree itself.

mod bounded_reads;
mod ci_jobs;
mod compat;
mod import_cycles;
mod profiles;
mod tidy;
