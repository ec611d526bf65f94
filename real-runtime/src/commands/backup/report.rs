//! Describes the contents of a backup.

use crate::commands::admin::render::{OutputFormat, fields, render_result};
use broker_core::internal::backup::{BackupCounts, Summary};
use quorate_common::calendar::utc_string;
use quorate_common::escape::plain;
use quorate_node::access::transfer::{self, AccessCounts};
use serde::Serialize;

#[derive(Serialize)]
struct BackupReport<'a> {
    created_at: String,
    source: &'a str,
    shards: u16,
    bytes: u64,
    #[serde(flatten)]
    counts: BackupCounts,
    #[serde(flatten)]
    access: AccessCounts,
    warnings: Vec<String>,
}

/// Formats `headline`, the totals of `summary`, its warnings and `notes`.
pub(super) fn render(format: OutputFormat, headline: &str, summary: &Summary, notes: Vec<String>) -> String {
    let report = BackupReport {
        created_at: utc_string(summary.header.created_at),
        source: &summary.header.source,
        shards: summary.header.shards,
        bytes: summary.bytes,
        counts: summary.counts,
        access: transfer::count(&summary.settings),
        warnings: summary.warnings.iter().cloned().chain(notes).collect(),
    };
    render_result(format, &report, |report| {
        let BackupReport { counts, access, .. } = report;
        let totals = fields([
            ("taken", format!("{}, from {}", report.created_at, report.source)),
            ("bytes", report.bytes.to_string()),
            ("sessions", counts.sessions.to_string()),
            ("subscriptions", counts.subscriptions.to_string()),
            ("queued messages", format!("{} ({} in flight)", counts.queued, counts.in_flight)),
            ("awaiting PUBREL", counts.qos2_releases.to_string()),
            ("retained messages", counts.retained.to_string()),
            ("wills", counts.wills.to_string()),
            ("users", access.users.to_string()),
            ("access rules", access.rules.to_string()),
            ("bans", access.bans.to_string()),
            ("revoked keys", access.revocations.to_string()),
            ("limits", access.limits.to_string()),
        ]);
        let warnings: Vec<_> = report.warnings.iter().map(|warning| plain(warning)).collect();
        format!("{}\n{totals}{}", plain(headline), warnings.join("\n"))
    })
}
