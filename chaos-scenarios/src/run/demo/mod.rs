//! `chaos demo`: two clusters of real processes under the same faults, and a page that controls them.
//!
//! ```text
//!   page ──► http ──► state ──► side (twice) ──┬─► three nodes, linked by relays
//!                       │                      └─► sensors and a logger ──► ledger
//!                    controls
//! ```
//! The relays are those of the `process` engine. The clients are not: the engine's clients follow a finite
//! script and keep their whole history, whereas a demonstration has no end.

mod clients;
mod controls;
mod http;
mod ledger;
mod scratch_dir;
mod side;
mod state;

use quorate_common::config::ArchitectureOption;
use quorate_node::transport::{Net as _, TokioNet};
use scratch_dir::ScratchDir;
use state::DemoState;
use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::rc::Rc;
use std::task::Poll;
use tokio::runtime::{Builder, LocalOptions};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::task::spawn_local;

/// A step of the start. Each is reported once.
#[derive(Clone, Copy, Debug)]
pub(crate) enum StartupProgress {
    /// The page is served at this address.
    Listening(SocketAddr),
    /// The sensors of both clusters have begun to take readings.
    Ready,
}

/// Runs the demonstration until SIGINT, SIGTERM or SIGHUP. When it returns, the nodes have exited and their
/// files are deleted.
///
/// # Errors
/// If `port` is taken, a cluster does not start, a file or process operation fails, or `report` fails.
pub(crate) fn run(
    quorate: &Path,
    architectures: [ArchitectureOption; 2],
    port: u16,
    report: &dyn Fn(StartupProgress) -> Result<(), String>,
) -> Result<(), String> {
    let runtime = Builder::new_current_thread().enable_all().build_local(LocalOptions::default());
    let report = |progress| report(progress).map_err(io::Error::other);
    runtime
        .and_then(|runtime| runtime.block_on(serve(quorate, architectures, port, &report)))
        .map_err(|error| error.to_string())
}

async fn serve(
    quorate: &Path,
    [left, right]: [ArchitectureOption; 2],
    port: u16,
    report: &dyn Fn(StartupProgress) -> io::Result<()>,
) -> io::Result<()> {
    let mut signals =
        [signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?, signal(SignalKind::hangup())?];
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let listener = TokioNet.bind(address).await.map_err(|error| {
        io::Error::other(format!(
            "cannot listen on {address}: {error}; choose another port with --port; 0 takes a free one"
        ))
    })?;
    let directory = ScratchDir::create()?;
    let sides = [
        side::DemoCluster::new(left, quorate, &directory.path().join("left")).await?,
        side::DemoCluster::new(right, quorate, &directory.path().join("right")).await?,
    ];
    let demo = Rc::new(RefCell::new(DemoState::new(sides)));
    report(StartupProgress::Listening(listener.local_addr()?))?;
    let server = spawn_local(http::serve(listener, demo.clone()));
    let result = drive(&demo, &mut signals, report).await;
    server.abort();
    let stopped = demo.borrow_mut().stop();
    result.and(stopped)
}

/// Advances the demonstration until a signal arrives or an error occurs.
async fn drive(
    demo: &RefCell<DemoState>,
    signals: &mut [Signal],
    report: &dyn Fn(StartupProgress) -> io::Result<()>,
) -> io::Result<()> {
    let mut has_reported = false;
    poll_fn(|context| {
        if signals.iter_mut().any(|signal| signal.poll_recv(context).is_ready()) {
            return Poll::Ready(Ok(()));
        }
        let mut demo = demo.borrow_mut();
        demo.poll(context)?;
        if demo.is_running() && !std::mem::replace(&mut has_reported, true) {
            report(StartupProgress::Ready)?;
        }
        Poll::Pending
    })
    .await
}
