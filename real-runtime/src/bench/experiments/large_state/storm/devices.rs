//! The devices of one node in a reconnect storm. They run in a worker process, because the limit on open
//! files applies per process.
//!
//! The worker reads an [`WorkerAssignment`] as a line of JSON, and prints a [`WorkerReport`] after each
//! phase:
//!
//! 1. The devices create their sessions and disconnect.
//! 2. After another line of input, they all reconnect.
//! 3. Each device receives a message.

use broker_core::codec::QoS;
use broker_core::codec::packet::Connect;
use futures_util::future::try_join_all;
use quorate_loadgen::{BenchClient, ClientEvent, ClientTiming, EXTRA_FILES, Endpoint, WorkloadClient};
use quorate_node::os::limits::open_files;
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::HashSet;
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

pub(super) const PHASE_TIMEOUT: Duration = Duration::from_secs(120);
/// The number of sessions that are created concurrently.
const SETUP_BATCH: usize = 64;
const TIMING: ClientTiming = ClientTiming::new(Duration::from_secs(30), Duration::from_secs(1));
const POLL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Serialize, Deserialize)]
pub(super) struct WorkerAssignment {
    pub(super) address: SocketAddr,
    pub(super) devices: Vec<u32>,
    /// The topic level after `dev/N/` in each device's topic filter.
    pub(super) last_level: String,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct WorkerReport {
    /// Devices with a connection attempt that ended without a successful CONNACK.
    pub(super) refused: usize,
    /// Devices that lost an accepted connection.
    pub(super) disconnected: usize,
}

/// The devices in each state. A device that retries is counted once.
#[derive(Default)]
struct DevicesByState {
    connected: HashSet<u32>,
    served: HashSet<u32>,
    refused: HashSet<u32>,
    disconnected: HashSet<u32>,
    has_lost_session: bool,
}

/// Runs the worker.
pub(crate) async fn run() -> io::Result<()> {
    let WorkerAssignment { address, devices, last_level } = serde_json::from_str(&read_line()?)?;
    let needed = devices.len() as u64 + EXTRA_FILES;
    if open_files().is_some_and(|limit| limit < needed) {
        return Err(io::Error::other(format!(
            "each worker needs {needed} open files; raise `ulimit -Hn`, or use fewer devices"
        )));
    }
    let endpoint = Endpoint::from(address);
    for batch in devices.chunks(SETUP_BATCH) {
        let sessions = batch.iter().map(|device| create_session(&endpoint, *device, &last_level));
        timeout(PHASE_TIMEOUT, try_join_all(sessions)).await??;
    }
    let fleet = Rc::new(RefCell::new(DevicesByState::default()));
    report(&fleet.borrow())?;
    read_line()?;
    for &device in &devices {
        spawn_local(run_device(endpoint.clone(), device, fleet.clone()));
    }
    finish_phase(&fleet, "are not connected", |fleet| devices.len() - fleet.connected.len()).await?;
    finish_phase(&fleet, "received no message", |fleet| devices.len() - fleet.served.len()).await?;
    // Closing the connections now would disturb the devices of the other workers.
    read_line().map(drop)
}

async fn create_session(endpoint: &Endpoint, device: u32, last_level: &str) -> io::Result<()> {
    let mut client = BenchClient::connect_with(endpoint, connect_packet(endpoint, device)).await?;
    client.subscribe(&format!("dev/{device}/{last_level}"), QoS::AtLeastOnce).await?;
    client.disconnect().await
}

fn connect_packet(endpoint: &Endpoint, device: u32) -> Connect {
    endpoint.connect_packet(format!("dev-{device}"), false)
}

/// Keeps a device connected.
async fn run_device(endpoint: Endpoint, device: u32, fleet: Rc<RefCell<DevicesByState>>) {
    let mut client = WorkloadClient::new(connect_packet(&endpoint, device), vec![endpoint], 0, TIMING);
    loop {
        let (event, fleet) = (client.next_event(None).await, &mut *fleet.borrow_mut());
        match event {
            ClientEvent::Connected { session_present } => {
                fleet.has_lost_session |= !session_present;
                fleet.connected.insert(device);
            }
            ClientEvent::Message(message) if message.topic.starts_with(&format!("dev/{device}/")) => {
                fleet.served.insert(device);
            }
            ClientEvent::ConnectFailed(_) => _ = fleet.refused.insert(device),
            ClientEvent::Disconnected(_) => {
                fleet.connected.remove(&device);
                fleet.disconnected.insert(device);
            }
            _ => {}
        }
    }
}

/// Waits until no device is `pending`, and prints the report.
async fn finish_phase(
    fleet: &RefCell<DevicesByState>,
    problem: &str,
    pending: impl Fn(&DevicesByState) -> usize,
) -> io::Result<()> {
    let started = Instant::now();
    while pending(&fleet.borrow()) > 0 && started.elapsed() < PHASE_TIMEOUT {
        sleep(POLL_INTERVAL).await;
    }
    let fleet = fleet.borrow();
    match pending(&fleet) {
        _ if fleet.has_lost_session => Err(io::Error::other("a durable session was lost")),
        0 => report(&fleet),
        count => Err(io::Error::other(format!(
            "{count} devices {problem} after {} s; {} were refused and {} disconnected",
            PHASE_TIMEOUT.as_secs(),
            fleet.refused.len(),
            fleet.disconnected.len()
        ))),
    }
}

fn report(fleet: &DevicesByState) -> io::Result<()> {
    let report = WorkerReport { refused: fleet.refused.len(), disconnected: fleet.disconnected.len() };
    writeln!(io::stdout(), "{}", serde_json::to_string(&report)?)
}

fn read_line() -> io::Result<String> {
    io::stdin().lines().next().unwrap_or_else(|| Err(io::ErrorKind::UnexpectedEof.into()))
}
