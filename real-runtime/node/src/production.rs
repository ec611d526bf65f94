//! The node of `quorate serve`: the generic node, with real sockets, files and threads.
//!
//! These functions are not generic, so the event loop and the WAL are compiled once, in this crate.

use crate::node::SharedNode;
use crate::node::run::{NodeHandles, RunError, run_with_policies};
use crate::os::shutdown::ShutdownSignal;
use crate::simulation;
use crate::storage::file_disk::FileDisk;
use crate::storage::{DiskQueueLimits, DiskThread, SimulatedLatencyStorage, Storage};
use crate::transport::{Net, SecureNet, TokioNet};
use broker_core::wal::{Recovered, ScannedWal, Wal, WalError, WalOptions};
use futures_util::future::LocalBoxFuture;
use quorate_common::config::LoginPolicy;
use std::{io, thread};

/// The network of `quorate serve`.
pub type ProductionNet = SecureNet<TokioNet>;
/// The node of `quorate serve`.
pub type ProductionNode = SharedNode<<ProductionNet as Net>::Stream>;

/// [`Wal::read`] on a data directory.
#[inline(never)]
pub fn read_wal(disk: FileDisk, options: WalOptions) -> Result<(ScannedWal<FileDisk>, Recovered), WalError> {
    Wal::read(disk, options)
}

/// [`DiskThread::start`] on a data directory. A simulated host has no disk thread.
#[inline(never)]
pub fn start_storage(
    mut wal: Wal<FileDisk>,
    limits: DiskQueueLimits,
) -> io::Result<(Box<dyn Storage>, Option<DiskThread>)> {
    if let Some(host) = simulation::host() {
        return Ok((Box::new(SimulatedLatencyStorage::new(wal, limits, move || host.sync_latency())), None));
    }
    let inventory = wal.disk_mut().start_inventory()?;
    let (queue, thread) = DiskThread::start_in(wal, limits, Some(inventory))?;
    Ok((Box::new(queue), Some(thread)))
}

/// Offloads TLS and busy sockets to I/O threads if the host has spare cores, and parks idle sockets.
#[inline(never)]
pub fn start_socket_tasks(net: &ProductionNet, node: &ProductionNode, io_threads_max: usize) {
    let spare_cores = thread::available_parallelism().map_or(0, |cores| cores.get() - 1);
    let io_threads = spare_cores.min(io_threads_max);
    if io_threads > 0 {
        let now = node.borrow().now();
        net.io_threads().enable(io_threads, now);
        node.borrow_mut().set_offload_pool(Box::new(net.io_threads().clone()));
    }
    // Parking is optional: without it, idle clients merely use more memory.
    #[cfg(any(target_os = "linux", target_os = "android"))]
    if let Ok(idle_sockets) = crate::transport::idle_sockets::epoll::EpollIdleSockets::new() {
        tokio::task::spawn_local(crate::node::ParkingTask::new(node.clone(), Box::new(idle_sockets)));
    }
}

/// Like [`run_node`](crate::node::run::run_node), with the login policy of each listener in `handles`.
#[inline(never)]
pub fn run<'a>(
    net: &'a ProductionNet,
    handles: NodeHandles<ProductionNet>,
    logins: &'a [LoginPolicy],
    signals: &'a mut dyn ShutdownSignal,
) -> LocalBoxFuture<'a, Result<(), RunError>> {
    Box::pin(run_with_policies(net, handles, logins, signals))
}
