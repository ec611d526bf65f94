//! Runs the startup sequence up to its first disk write, and reports the findings.

use super::probe_net::DryRunNet;
use super::runtime;
use super::startup::{PreparedStartup, StartupMode, prepare};
use broker_core::ids::NodeId;
use broker_core::membership::ClusterMetadata;
use quorate_admin::admin_client::OperatorClient;
use quorate_common::config::Config;
use quorate_common::error::Failure;
use quorate_node::auth::Passwords;
use quorate_node::storage::dir_lock::{DataDirError, DirLock};
use quorate_node::transport::HANDSHAKES_MAX;
use std::fmt::{self, Write as _};
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;
use tokio::time::timeout;
use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};

/// Timeout for fetching the cluster metadata from a running member.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// The result of a successful dry run.
#[derive(Debug, Default)]
pub struct DryRunReport {
    /// How many users the password file has, if there is one.
    pub users: Option<usize>,
    /// Whether a running node holds the data directory, in which case the log was not read.
    pub is_running: bool,
    /// Whether startup would wait for an address that the host does not have.
    pub lacks_address: bool,
    /// The members and their replicas, if this node knows them.
    pub metadata: Option<ClusterMetadata>,
    /// The warnings that startup would log.
    pub warnings: Vec<String>,
}

/// Performs all startup steps for `config` that precede the first disk write.
///
/// # Errors
/// The failure that would abort startup, or the first error that it would log.
pub fn dry_run(config: &Config) -> Result<DryRunReport, Failure> {
    let (sender, logged) = channel();
    let subscriber = tracing_subscriber::registry().with(WarningCollector(sender));
    let runtime = runtime(config)?;
    let report = tracing::subscriber::with_default(subscriber, || runtime.block_on(run_startup(config)));
    // Do not wait for a running DNS lookup, whose result is no longer needed.
    runtime.shutdown_background();
    let mut report = report?;
    for (level, line) in logged.try_iter() {
        if level == Level::ERROR {
            return Err(Failure::run(line));
        }
        if !report.warnings.contains(&line) {
            report.warnings.push(line);
        }
    }
    Ok(report)
}

async fn run_startup(config: &Config) -> Result<DryRunReport, Failure> {
    // Test the data directory's lock to detect a running node. The lock is released at once, so
    // that a node can start while this dry run reads a long write-ahead log.
    let is_running = match config.data.is_dir().then(|| DirLock::lock_existing(&config.data).map(drop)) {
        None | Some(Ok(())) => false,
        Some(Err(DataDirError::InUse { .. })) => true,
        Some(Err(error)) => return Err(Failure::run(error.to_string())),
    };
    let prepared =
        prepare(DryRunNet::new(is_running), config, HANDSHAKES_MAX, StartupMode::Check { is_running })
            .await?;
    let metadata = match &prepared.data {
        Some(data) => data.metadata().cloned(),
        None => fetch_directory(config, &prepared).await,
    };
    Ok(DryRunReport {
        users: prepared.passwords.as_ref().map(Passwords::users),
        is_running,
        lacks_address: prepared.listeners.is_none(),
        metadata: metadata.filter(|metadata| metadata.version() > 0),
        warnings: Vec::new(),
    })
}

/// Fetches the cluster metadata from the running member that holds the data directory. `None` if
/// it does not answer, for example because the configuration has a new secret or address.
async fn fetch_directory(config: &Config, prepared: &PreparedStartup<DryRunNet>) -> Option<ClusterMetadata> {
    let cluster = config.cluster.as_ref().filter(|cluster| cluster.federation().is_none())?;
    let node = NodeId(cluster.node);
    let address = cluster.member_addresses().remove(&node).unwrap_or_else(|| cluster.listen.clone());
    let client = OperatorClient::new(prepared.net.clone(), cluster, prepared.secret.clone());
    timeout(RESPONSE_TIMEOUT, client.for_one(node, address).metadata()).await.ok()?.ok()
}

/// A tracing layer that collects warnings and errors instead of logging them.
struct WarningCollector(Sender<(Level, String)>);

impl<S: Subscriber> Layer<S> for WarningCollector {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let level = *event.metadata().level();
        if level > Level::WARN {
            return;
        }
        let (mut message, mut fields) = (String::new(), String::new());
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            let written = match field.name() {
                "message" => write!(message, "{value:?}"),
                name => write!(fields, " {name}={value:?}"),
            };
            written.expect("writing to a String cannot fail");
        });
        self.0.send((level, message + &fields)).expect("the receiver outlives the dry run");
    }
}
