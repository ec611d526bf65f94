//! Runs futures from the synchronous code of a command.

use super::runtime;
use quorate_common::error::Failure;
use tokio::runtime::Runtime;

/// Calls `work` with a new runtime, and then shuts that down without waiting for a DNS lookup that may still
/// be running.
pub(super) fn with_runtime<T>(work: impl FnOnce(&Runtime) -> Result<T, Failure>) -> Result<T, Failure> {
    let runtime = runtime::current_thread()?;
    let result = work(&runtime);
    runtime.shutdown_background();
    result
}
