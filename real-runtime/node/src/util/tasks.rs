//! The task functions that differ between tokio and madsim, the simulator that replaces tokio in
//! simulations (`ci/madsim.toml`). The network and the clock differ too. All other code that a
//! simulation runs is the same under both.

use crate::simulation;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::sleep;

pub(crate) use imp::unconstrained;

#[cfg(test)]
pub(crate) use imp::{run, run_in_virtual_time};

/// Runs `work` on a blocking thread. A simulated host runs it in a task, between two random delays.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    let Some(host) = simulation::host() else { return imp::spawn_blocking(work) };
    spawn_local(async move {
        sleep(host.blocking_latency()).await;
        let result = work();
        sleep(host.blocking_latency()).await;
        result
    })
}

/// Like [`spawn_blocking`], on a new thread that yields the processor to the node's other threads.
///
/// # Errors
/// If the thread cannot be started.
pub fn spawn_background(name: &str, work: impl FnOnce() + Send + 'static) -> std::io::Result<()> {
    if simulation::is_active() {
        drop(spawn_blocking(work));
        return Ok(());
    }
    let lower_priority_and_work = || {
        // Linux applies this to the calling thread. If a sandbox forbids it, the work merely competes.
        #[cfg(target_os = "linux")]
        let _ = rustix::process::setpriority_process(None, 19);
        work();
    };
    std::thread::Builder::new().name(name.to_owned()).spawn(lower_priority_and_work).map(drop)
}

#[cfg(not(madsim))]
mod imp {
    pub(crate) use tokio::task::{spawn_blocking, unconstrained};

    /// Runs a test on a single-threaded runtime.
    #[cfg(test)]
    pub(crate) fn run<T>(test: impl Future<Output = T>) -> T {
        run_on(tokio::runtime::Builder::new_current_thread().enable_all(), test)
    }

    /// Runs a test in virtual time, which advances to the next timer whenever the runtime is idle.
    #[cfg(test)]
    pub(crate) fn run_in_virtual_time<T>(test: impl Future<Output = T>) -> T {
        run_on(tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true), test)
    }

    #[cfg(test)]
    fn run_on<T>(builder: &mut tokio::runtime::Builder, test: impl Future<Output = T>) -> T {
        builder.build_local(tokio::runtime::LocalOptions::default()).expect("a runtime").block_on(test)
    }
}

#[cfg(madsim)]
mod imp {
    use tokio::task::{JoinHandle, spawn};

    /// Runs `work` in an ordinary task. A simulation is single-threaded, and blocking takes no
    /// virtual time.
    pub(crate) fn spawn_blocking<T: Send + 'static>(
        work: impl FnOnce() -> T + Send + 'static,
    ) -> JoinHandle<T> {
        spawn(async { work() })
    }

    /// Returns `future` unchanged, because madsim has no cooperative scheduling budget.
    pub(crate) fn unconstrained<F>(future: F) -> F {
        future
    }

    #[cfg(test)]
    pub(crate) fn run<T>(test: impl Future<Output = T>) -> T {
        madsim::runtime::Runtime::new().block_on(test)
    }

    #[cfg(test)]
    pub(crate) use run as run_in_virtual_time;
}
