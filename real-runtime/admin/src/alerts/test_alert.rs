//! Sends a test alert, for `quorate alerts test` and its API route.

use super::destination::{Destination, DestinationError};
use super::notification::SendError;
use quorate_common::admin_types::node::{Alert, AlertState};
use quorate_common::config::{Config, ExtraOptions};
use quorate_node::util::clock;
use schemars::JsonSchema;
use serde::Serialize;

/// The outcome of a test alert.
#[derive(Debug, Serialize, JsonSchema)]
pub struct AlertTestReport {
    /// One result for each configured destination.
    pub results: Vec<AlertTestResult>,
}

/// The outcome of a test alert at one destination.
#[derive(Debug, Serialize, JsonSchema)]
pub struct AlertTestResult {
    /// The option or section that configures the destination, such as `webhooks.slack` or `email`.
    pub destination: &'static str,
    /// The cause of the failure, or null if the destination accepted the alert.
    pub error: Option<String>,
}

/// Sends a test alert to all destinations concurrently, without retries.
///
/// # Errors
/// If a destination's configuration is unusable. Nothing is sent then.
pub async fn send_test_alert(
    config: &Config,
    extra: &ExtraOptions,
) -> Result<AlertTestReport, DestinationError> {
    let alert = Alert {
        alert: "test".to_owned(),
        about: String::new(),
        state: AlertState::Active,
        text: "this is a test alert; no action is needed".to_owned(),
        since_ms: clock::wall().as_millis(),
    };
    let destinations = Destination::all(config, extra)?;
    let attempts: Vec<_> =
        destinations.iter().map(|destination| (destination.name(), destination.send(&alert, None))).collect();
    let mut results = Vec::new();
    for (destination, attempt) in attempts {
        let error = attempt
            .await
            .err()
            .map(|(SendError::Permanent(cause) | SendError::Temporary { cause, .. })| cause);
        results.push(AlertTestResult { destination, error });
    }
    Ok(AlertTestReport { results })
}
