//! `[alerts]`: when an administrator is told, and how.

use super::Config;
use super::bounds::{complaint, within};
use super::file::Complaint;
use crate::webhook_url::WebhookUrl;
use serde::{Deserialize, Serialize};

/// `[alerts]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AlertOptions {
    /// The URL to which each alert is posted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub webhook: Option<String>,
    /// The disk is nearly full when less than this is free.
    pub disk_free_percent_min: u8,
    /// A queue is nearly full when more than this is used.
    pub queue_percent_max: u8,
    /// A replica is behind when it lacks more entries than this.
    pub replica_behind_max: u32,
    /// A certificate is near its end when it is valid for fewer days.
    pub certificate_days_min: u16,
    /// How many clients with a wrong password in a minute are too many.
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

/// Refuses settings that make no sense.
pub(super) fn check(config: &Config) -> Result<(), Complaint> {
    let alerts = &config.alerts;
    within("alerts.disk_free_percent_min", u64::from(alerts.disk_free_percent_min), 0..=100)?;
    within("alerts.queue_percent_max", u64::from(alerts.queue_percent_max), 0..=100)?;
    match alerts.webhook.as_deref().map(WebhookUrl::from_option) {
        Some(Err(sentence)) => Err(complaint("alerts.webhook", sentence)),
        Some(Ok(_)) | None => Ok(()),
    }
}
