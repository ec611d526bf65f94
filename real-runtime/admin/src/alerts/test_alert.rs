//! Sends a test alert, for `quorate alerts test` and its API route.

use super::destination::{Destination, DestinationError, check_destinations};
use super::notification::{AlertSender, SendError};
use broker_core::internal::admin::Settings;
use quorate_common::admin_types::node::Alert;
use quorate_common::config::Config;
use quorate_common::config::definitions::DestinationOptions;
use quorate_node::access::definitions::{self, EffectiveDefinition};
use quorate_node::util::clock;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The outcome of a test alert.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct AlertTestReport {
    /// One result for each configured destination.
    pub results: Vec<AlertTestResult>,
}

/// The outcome of a test alert at one destination.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct AlertTestResult {
    /// The name of the destination. In a file, its option or section, such as `webhooks.slack` or `email`.
    pub destination: String,
    /// The cause of the failure, or null if the destination accepted the alert.
    pub error: Option<String>,
}

/// Sends a test alert to the destinations of a configuration file.
///
/// # Errors
/// If a destination's configuration is unusable. Nothing is sent then.
pub async fn send_test_alert(config: &Config) -> Result<AlertTestReport, DestinationError> {
    let file = DestinationOptions::in_file(config);
    check_destinations(config, &file)?;
    Ok(test_destinations(config, definitions::destinations(&file, &Settings::default())).await)
}

/// Sends a test alert to all `destinations` concurrently, without retries.
pub(crate) async fn test_destinations(
    config: &Config,
    destinations: Vec<EffectiveDefinition<DestinationOptions>>,
) -> AlertTestReport {
    let alert = Alert {
        alert: "test".to_owned(),
        text: "this is a test alert; no action is needed".to_owned(),
        since_ms: clock::wall().as_millis(),
        ..Alert::default()
    };
    let origin = AlertSender::new(config);
    let start = |EffectiveDefinition { name, options, .. }| {
        let destination = options.and_then(|options| {
            Destination::new(&name, &options, &origin).map_err(|error| error.to_string())
        });
        (name, destination.map(|destination| destination.send(&alert, None)))
    };
    let attempts: Vec<_> = destinations.into_iter().map(start).collect();
    let mut results = Vec::new();
    for (destination, attempt) in attempts {
        let error = match attempt {
            Ok(attempt) => attempt
                .await
                .err()
                .map(|(SendError::Permanent(cause) | SendError::Temporary { cause, .. })| cause),
            Err(unusable) => Some(unusable),
        };
        results.push(AlertTestResult { destination, error });
    }
    AlertTestReport { results }
}
