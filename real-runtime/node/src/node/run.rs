//! Runs a node until it shuts down. Used by both the `quorate` command and the simulations.

pub use crate::os::shutdown::ShutdownSignal;

use crate::node::accept_loop::accept_clients;
use crate::node::{MemberConfig, Node, SharedNode, TurnTask};
use crate::storage::StorageError;
use crate::transport::{Net, Stream};
use crate::util::tasks::unconstrained;
use quorate_common::config::LoginPolicy;
use std::future::{Future as _, poll_fn};
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;
use tokio::task::{JoinError, JoinHandle, spawn_local};

/// A node and its listeners, ready to run.
pub struct NodeHandles<N: Net> {
    /// The node.
    pub node: SharedNode<N::Stream>,
    /// The listeners for clients.
    pub listeners: Vec<N::Listener>,
    /// The listener for peers and the cluster settings of the node. `None` for a standalone node.
    pub peers: Option<(N::Listener, MemberConfig)>,
    /// Time limit for a graceful shutdown.
    pub shutdown_timeout: Duration,
}

/// The reason why a node did not shut down gracefully.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The disk failed, so nothing more could be acknowledged.
    #[error("the disk failed: {0}")]
    Disk(StorageError),
    /// The task that runs the node's event loop panicked or was cancelled.
    #[error("the event loop failed: {0}; please report this bug")]
    Bug(JoinError),
    /// A second shutdown request arrived.
    #[error("stopped immediately by a second signal")]
    AtOnce,
}

/// Serves until `stop` requests a shutdown, then shuts down gracefully: stops accepting
/// connections, notifies the clients, and flushes their pending output within the shutdown timeout.
/// On return the storage is intact but still has to be closed. Peer links stay up until their tasks
/// are dropped.
///
/// Must run where `spawn_local` is available. Clients and peers can connect once the first poll of
/// this future has returned.
///
/// # Errors
/// If the disk fails, the event loop panics, or a second shutdown request arrives.
pub async fn run_node<N>(
    net: &N,
    handles: NodeHandles<N>,
    stop: &mut impl ShutdownSignal,
) -> Result<(), RunError>
where
    N: Net + Clone + 'static,
{
    run_with_policies(net, handles, &[], stop).await
}

/// Like [`run_node`], with the login policy of each listener in `handles`, in the same order.
pub(crate) async fn run_with_policies<N: Net + Clone + 'static>(
    net: &N,
    handles: NodeHandles<N>,
    logins: &[LoginPolicy],
    stop: &mut dyn ShutdownSignal,
) -> Result<(), RunError> {
    let NodeHandles { node, listeners, peers, shutdown_timeout } = handles;
    let accept = |(index, listener): (usize, _)| {
        spawn_local(accept_clients(listener, node.clone(), logins.get(index).copied()))
    };
    let accepting: Vec<_> = listeners.into_iter().enumerate().map(accept).collect();
    if let Some((listener, membership)) = peers {
        Node::join(&node, net, listener, membership);
    }
    // One event-loop turn may write to more connections than tokio's cooperative budget allows.
    let mut turns = spawn_local(unconstrained(TurnTask::new(node.clone())));
    let requested = poll_fn(|context| match Pin::new(&mut turns).poll(context) {
        Poll::Ready(ended) => Poll::Ready(Err(ended)),
        Poll::Pending => stop.poll_next(context).map(Ok),
    });
    match requested.await {
        Ok(name) => tracing::info!(
            name: "stopping", target: "node",
            signal = name, "stopping"
        ),
        Err(ended) => return event_loop_result(ended),
    }
    accepting.iter().for_each(JoinHandle::abort);
    node.borrow_mut().shut_down();
    until_stopped(&node, turns, shutdown_timeout, stop).await
}

async fn until_stopped<S: Stream>(
    node: &SharedNode<S>,
    mut turns: JoinHandle<Result<(), StorageError>>,
    timeout: Duration,
    stop: &mut dyn ShutdownSignal,
) -> Result<(), RunError> {
    let mut deadline = pin!(tokio::time::sleep(timeout));
    poll_fn(|context| {
        if let Poll::Ready(ended) = Pin::new(&mut turns).poll(context) {
            return Poll::Ready(event_loop_result(ended));
        }
        if stop.poll_next(context).is_ready() {
            return Poll::Ready(Err(RunError::AtOnce));
        }
        if deadline.as_mut().poll(context).is_ready() {
            let connections = node.borrow().connections();
            tracing::warn!(
                name: "closed_unsent", target: "clients",
                connections, "closed connections with unsent data because the shutdown timed out; to wait longer, raise `net.shutdown_timeout_ms`"
            );
            return Poll::Ready(Ok(()));
        }
        Poll::Pending
    })
    .await
}

fn event_loop_result(ended: Result<Result<(), StorageError>, JoinError>) -> Result<(), RunError> {
    ended.map_err(RunError::Bug)?.map_err(RunError::Disk)
}

#[cfg(test)]
mod tests;
