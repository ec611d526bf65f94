//! The `[alerts]` section: alert thresholds and the webhook.

use crate::config::Config;
use crate::config::invalid_option::{InvalidOption, check_range, invalid};
use crate::config::schema::section;
use crate::config::webhook_url::WebhookUrl;
use serde::{Deserialize, Serialize};

section! {
    name = "alerts";

    /// Alert thresholds and delivery. An alert is reported when its condition begins, when it becomes
    /// worse, and when it ends. Alerts are logged, shown in the dashboard, and published under `$SYS/alerts/`.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    pub struct AlertOptions {
        /// A URL to which each alert is posted as JSON, with a `text` field for chat applications
        /// to display.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[example = "\"https://chat.example/hook\""]
        pub webhook: Option<String> = None,
        /// Alert when free space on the data disk is below this percentage.
        pub disk_free_percent_min: u8 = 10,
        /// Alert when a session's queue usage exceeds this percentage.
        pub queue_percent_max: u8 = 80,
        /// Alert when a replica lags by more than this many entries for 30 s.
        pub replica_behind_max: u32 = 10_000,
        /// Alert when a server certificate of the node, a CA or a required CRL expires in fewer than this many
        /// days.
        pub certificate_days_min: u16 = 14,
        /// Alert when failed logins (wrong user name or password) per minute exceed this number.
        pub failed_logins_a_minute_max: u32 = 30,
    }
}

/// Validates the `[alerts]` section.
pub(in crate::config) fn check(config: &Config) -> Result<(), InvalidOption> {
    let alerts = &config.alerts;
    check_range("alerts.disk_free_percent_min", u64::from(alerts.disk_free_percent_min), 0..=100)?;
    check_range("alerts.queue_percent_max", u64::from(alerts.queue_percent_max), 0..=100)?;
    match alerts.webhook.as_deref().map(WebhookUrl::from_option) {
        Some(Err(error)) => Err(invalid("alerts.webhook", error.to_string())),
        Some(Ok(_)) | None => Ok(()),
    }
}
