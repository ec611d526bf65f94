//! Measures how soon devices with generated passwords publish again after all three nodes were killed.
//!
//! Each device has TLS, a replicated user, a durable session and a subscription. The time runs from the
//! start of the processes to the device's PUBACK. Unlike in a real power cut, the page cache survives.

use super::brokers::{Brokers, commands};
use super::{failed, failure, generated_by};
use broker_core::auth::Password;
use broker_core::codec::QoS;
use broker_core::codec::packet::Publish;
use futures_util::future::join_all;
use hyper::Method;
use quorate_admin::admin_api::client::HttpClient;
use quorate_common::error::Failure;
use quorate_loadgen::report::markdown::{header, median_and_range, row};
use quorate_loadgen::{ClientEvent, ClientTiming, ConnectionError, WorkloadClient};
use quorate_process::loopback::free_hosts;
use quorate_process::succeed;
use serde_json::json;
use std::fs::File;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// Devices that have not published by then are left out, so that slow hashes do not prolong the run.
const PHASE_TIME: Duration = Duration::from_secs(20);
const SETUP_TIMEOUT: Duration = Duration::from_secs(60);
const TIMING: ClientTiming = ClientTiming::new(PHASE_TIME, Duration::from_secs(1));
const RULES: &str = "[[acl]]\nanonymous = false\naccess = 'allow'\naction = 'all'\nfilter = 'lab/%u/#'\n";
const TITLES: [&str; 4] =
    ["devices that published", "resumed sessions", "time to PUBACK, s", "failed attempts"];

/// The result of one device in one phase.
struct DeviceOutcome {
    /// Keeps the connection open until the end of the phase.
    _client: WorkloadClient,
    /// Whether the session was resumed, and the time of the PUBACK.
    published: Option<(bool, Duration)>,
    errors: Vec<ConnectionError>,
}

/// Returns a Markdown table. Fails if a device does not publish, except with a `baseline`.
pub(super) async fn run(devices: usize, baseline: Option<&Path>) -> Result<String, Failure> {
    let mut nodes = Brokers::quorate(baseline)?;
    nodes.write("rules.toml", RULES).map_err(failure)?;
    nodes.prepare(".", "--acl rules.toml", &free_hosts::<3>().map_err(failure)?)?;
    nodes.start_stopped().await?;
    // A new cluster accepts settings only once it has raised its feature level.
    commands::run_until_accepted(&nodes[0], "limits unset bytes_per_second_max").await?;
    let password = add_users(&nodes, devices).await.map_err(|error| failed("add the users", error))?;
    let first = run_devices(&nodes, devices, &password, Instant::now()).await;
    nodes.kill_all().map_err(failure)?;
    let mut out = generated_by(&format!("bench --power-cut {devices}"));
    out += &header("", TITLES);
    let mut is_complete = report("first logins", first, &mut out);

    let started = Instant::now();
    nodes.start_all().map_err(failure)?;
    let second = run_devices(&nodes, devices, &password, started).await;
    nodes.check_running().map_err(failure)?;
    is_complete &= report("power cut", second, &mut out);
    if !is_complete && baseline.is_none() {
        return Err(Failure::run(format!("not all devices published within {PHASE_TIME:?}\n{out}")));
    }
    Ok(out)
}

/// Lets the program generate and hash one password, and gives it to all users: thousands of slow hashes
/// would take minutes. That saves the nodes no work, because they check and cache each user separately.
async fn add_users(nodes: &Brokers, devices: usize) -> io::Result<Password> {
    nodes.write("node-1/users.csv", "user\nsample\n")?;
    succeed(&mut nodes[0].subcommand("users import users.csv --yes --config quorate.toml"))?;
    let list = nodes.read("node-1/users-passwords.csv")?;
    let password = list.lines().nth(1).and_then(|line| line.split(',').nth(1));
    let password = password.ok_or_else(|| io::Error::other("the import has generated no password"))?;
    nodes.write("password", password)?;
    succeed(nodes.subcommand("passwd --stdin hashes sample").stdin(File::open(nodes.path("password"))?))?;
    let entry = nodes.read("hashes")?;
    let hash = entry.trim_end().trim_start_matches("sample:");
    let users: Vec<_> = (0..devices).map(|device| json!({ "name": name_of(device), "hash": hash })).collect();
    let body = Some(("application/json", json!({ "users": users }).to_string().into()));
    let admin = HttpClient::for_socket(&nodes[0].data_dir());
    let response = admin.send(&mut None, Method::POST, "/api/v1/users/import", body, SETUP_TIMEOUT).await;
    match response.map_err(io::Error::other)? {
        response if response.status.is_success() => Ok(Password::new(password.to_owned())),
        response => Err(io::Error::other(String::from_utf8_lossy(&response.body))),
    }
}

fn name_of(device: usize) -> String {
    format!("device-{device}")
}

/// Connects all devices at once. Each retries at its own node until it has published.
async fn run_devices(
    nodes: &Brokers,
    devices: usize,
    password: &Password,
    started: Instant,
) -> Vec<DeviceOutcome> {
    let run_device = |device: usize| async move {
        let (name, mut errors) = (name_of(device), Vec::new());
        let mut connect = nodes.endpoint().connect_packet(name.clone(), false);
        (connect.user_name, connect.password) = (Some(name.as_str().into()), Some(password.clone()));
        let mut client = WorkloadClient::new(connect, nodes.endpoints.clone(), device % nodes.len(), TIMING);
        let is_resumed = timeout(PHASE_TIME, publish(&mut client, &name, &mut errors)).await.ok();
        DeviceOutcome {
            _client: client,
            published: is_resumed.map(|is_resumed| (is_resumed, started.elapsed())),
            errors,
        }
    };
    join_all((0..devices).map(run_device)).await
}

/// Subscribes and publishes. Returns whether the session was resumed.
async fn publish(client: &mut WorkloadClient, name: &str, errors: &mut Vec<ConnectionError>) -> bool {
    let mut is_resumed = false;
    loop {
        match client.next_event(None).await {
            ClientEvent::Connected { session_present } => {
                is_resumed = session_present;
                client.subscribe(vec![format!("lab/{name}/command")], QoS::AtLeastOnce);
            }
            ClientEvent::Subscribed if client.published() == 0 => {
                let reading = Publish::new(format!("lab/{name}/reading"), "21.5");
                client.publish(Publish { qos: QoS::AtLeastOnce, ..reading });
            }
            ClientEvent::Acknowledged { .. } => return is_resumed,
            ClientEvent::ConnectFailed(error) | ClientEvent::Disconnected(error) => errors.push(error),
            _ => {}
        }
    }
}

/// Appends the row of a phase to `out`, and closes the connections. Returns whether all devices published.
fn report(phase: &str, outcomes: Vec<DeviceOutcome>, out: &mut String) -> bool {
    let devices = outcomes.len();
    let failures: usize = outcomes.iter().map(|outcome| outcome.errors.len()).sum();
    let worst = outcomes.iter().max_by_key(|outcome| outcome.errors.len());
    if let Some(error) = worst.and_then(|outcome| outcome.errors.last()) {
        eprintln!("{phase}: last error of the device with the most attempts: {error}");
    }
    let published: Vec<_> = outcomes.into_iter().filter_map(|outcome| outcome.published).collect();
    let resumed = published.iter().filter(|(is_resumed, _)| *is_resumed).count();
    let times: Vec<f64> = published.iter().map(|(_, time)| time.as_secs_f64()).collect();
    let cells =
        [times.len().to_string(), resumed.to_string(), median_and_range(&times, 1.0), failures.to_string()];
    out.push_str(&row(phase, cells));
    times.len() == devices
}
