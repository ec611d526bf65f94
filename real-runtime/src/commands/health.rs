//! `quorate health`: a readiness probe for service managers and container runtimes.

use crate::commands::admin::api::AdminOptions;
use crate::commands::admin::render::print_verdict;
use crate::commands::node_selector;
use clap::Args;
use hyper::StatusCode;
use quorate_admin::admin_api::client::{ClientError, HttpResponse};
use quorate_admin::admin_api::failover::FailoverClient;
use quorate_common::admin_types::v1::Role;
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use std::time::{Duration, Instant};
use tokio::runtime::Builder;

/// Request timeout. A node that takes longer to respond cannot serve clients either.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(2_500);
/// The time for choosing among several nodes, and for that choice together with the request.
const CHOICE_TIMEOUT: Duration = Duration::from_secs(2);
const TOTAL_TIMEOUT: Duration = Duration::from_millis(2_800);

const AFTER_HELP: &str = "\
    Takes at most 3 seconds, so a container or supervisor can use it as a health check.\n\
    With a saved connection, one ready node suffices; add --url to check a particular node.";

/// Check whether a node can serve clients: exit status 0 if it can, 1 if not
#[derive(Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct HealthOptions {
    #[command(flatten)]
    admin: AdminOptions,
}

/// Runs the subcommand with its parsed arguments.
pub(super) fn execute(HealthOptions { admin }: &HealthOptions) -> Result<(), Failure> {
    // The probe needs no token, so any local listener will do.
    let is_selected = node_selector::has_options(&admin.connection)
        || node_selector::connection_file(&admin.connection).is_some();
    let local = if is_selected { None } else { node_selector::local_listener() };
    let nodes = local.map_or_else(|| node_selector::find(&admin.connection, Role::Monitor), Ok);
    let nodes = nodes.map_err(|error| Failure::run(error.to_string()));
    print_verdict(admin.format, "is_ready", "ready", nodes.and_then(|nodes| run(&nodes)))
}

/// Requests `/ready` from `nodes`, and succeeds if one of them can serve clients.
///
/// # Errors
/// If the node is not ready or does not respond. The exit status is then 1, the only failure status
/// that Docker defines for health checks.
fn run(nodes: &FailoverClient) -> Result<(), Failure> {
    let runtime = Builder::new_current_thread().enable_all().build().map_err(|error| {
        Failure::run(format!(
            "cannot start the async runtime: {error}; check the resource limits of this process"
        ))
    })?;
    let result = runtime.block_on(async {
        let started = Instant::now();
        let client = nodes.choose(CHOICE_TIMEOUT).await?;
        let timeout = REQUEST_TIMEOUT.min(TOTAL_TIMEOUT.saturating_sub(started.elapsed()));
        check_ready(client.address(), &client.get("/ready", timeout).await?)
    });
    // Do not wait for a DNS lookup that may still be running.
    runtime.shutdown_background();
    result.map_err(|error| Failure::run(format!("not ready: {error}")))
}

/// The reason why a node counts as not ready.
#[derive(Debug, thiserror::Error)]
enum NotReady {
    #[error(transparent)]
    NoResponse(#[from] ClientError),
    /// The reason that the node gave, with control characters escaped.
    #[error("{0}")]
    Reported(String),
    #[error("{address} returned 503 without a reason; check the node's log")]
    NoReason { address: String },
    #[error("{address} returned {status} for /ready; is that the address of `monitoring.listen`?")]
    UnexpectedStatus { address: String, status: u16 },
}

fn check_ready(address: String, response: &HttpResponse) -> Result<(), NotReady> {
    let text = String::from_utf8_lossy(&response.body);
    let reason = plain(text.lines().next().unwrap_or_default().trim());
    match response.status {
        StatusCode::OK => Ok(()),
        StatusCode::SERVICE_UNAVAILABLE if !reason.is_empty() => Err(NotReady::Reported(reason.into_owned())),
        StatusCode::SERVICE_UNAVAILABLE => Err(NotReady::NoReason { address }),
        status => Err(NotReady::UnexpectedStatus { address, status: status.as_u16() }),
    }
}
