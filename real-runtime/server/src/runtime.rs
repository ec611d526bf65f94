//! Creates the tokio runtime for a subcommand.

use quorate_common::error::Failure;
use std::io;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use tokio::runtime::{Builder, Runtime};

/// A single-threaded runtime with I/O and timers.
pub fn current_thread() -> Result<Runtime, Failure> {
    Builder::new_current_thread().enable_all().build().map_err(|error| start_failure(&error))
}

/// The error for a runtime that cannot be created.
pub fn start_failure(error: &io::Error) -> Failure {
    Failure::run(format!("cannot start the async runtime: {error}; check the resource limits (ulimit -a)"))
}

/// The error for signal handlers that cannot be installed.
pub fn signals_failure(error: &io::Error) -> Failure {
    Failure::run(format!("cannot install signal handlers: {error}; check the resource limits (ulimit -a)"))
}

/// Runs a future that blocks instead of waiting, and therefore needs no runtime.
pub fn complete<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(value) => value,
        Poll::Pending => unreachable!("the future blocks instead of waiting"),
    }
}
