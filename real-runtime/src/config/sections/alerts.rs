//! The `[alerts]` section: alert thresholds and the webhook.

use crate::config::Config;
use crate::config::bounds::{complaint, within};
use crate::config::file::InvalidOption;
use crate::config::webhook_url::WebhookUrl;
use serde::{Deserialize, Serialize};

/// The `[alerts]` section.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AlertOptions {
    /// The URL to which each alert is posted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub webhook: Option<String>,
    /// Alert when the percentage of free disk space falls below this value.
    pub disk_free_percent_min: u8,
    /// Alert when a session's queue is fuller than this percentage.
    pub queue_percent_max: u8,
    /// Alert when a replica lags by more than this many log entries.
    pub replica_behind_max: u32,
    /// Alert when the node's certificate expires in fewer than this many days.
    pub certificate_days_min: u16,
    /// Alert when there are more failed logins per minute than this.
    pub failed_logins_a_minute_max: u32,
}

impl Default for AlertOptions {
    fn default() -> Self {
        AlertOptions {
            webhook: None,
            disk_free_percent_min: 10,
            queue_percent_max: 80,
            replica_behind_max: 10_000,
            certificate_days_min: 14,
            failed_logins_a_minute_max: 30,
        }
    }
}

/// Validates the `[alerts]` section.
pub(in crate::config) fn check(config: &Config) -> Result<(), InvalidOption> {
    let alerts = &config.alerts;
    within("alerts.disk_free_percent_min", u64::from(alerts.disk_free_percent_min), 0..=100)?;
    within("alerts.queue_percent_max", u64::from(alerts.queue_percent_max), 0..=100)?;
    match alerts.webhook.as_deref().map(WebhookUrl::from_option) {
        Some(Err(sentence)) => Err(complaint("alerts.webhook", sentence)),
        Some(Ok(_)) | None => Ok(()),
    }
}
