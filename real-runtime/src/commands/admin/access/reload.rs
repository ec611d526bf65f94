//! `quorate config reload`: makes every member reload its own files.

use crate::commands::admin::api::AdminOptions;
use crate::commands::admin::render::print_result;
use clap::Args;
use quorate_common::admin_types::v1::access::{NodeReload, ReloadEffect, ReloadReport};
use quorate_common::error::Failure;
use quorate_common::escape::plain;

/// Make every node reload its files, and report the effect of each changed option
#[derive(Args)]
pub(crate) struct ReloadOptions {
    #[command(flatten)]
    admin: AdminOptions,
}

/// Runs the subcommand with its parsed arguments.
pub(in crate::commands) fn execute(ReloadOptions { admin }: &ReloadOptions) -> Result<(), Failure> {
    let report: ReloadReport = admin.connect()?.post("/config/reload", &())?;
    print_result(admin.format, &report, |report| {
        report.nodes.iter().flat_map(lines).collect::<Vec<_>>().join("\n")
    })?;
    match report.nodes.iter().filter(|node| !node.errors.is_empty()).count() {
        0 => Ok(()),
        failed => Err(Failure::run(format!(
            "the reload failed on {failed} of {} nodes; correct the errors, and reload again",
            report.nodes.len()
        ))),
    }
}

fn lines(report: &NodeReload) -> Vec<String> {
    let mut lines: Vec<String> =
        report.reloaded.iter().map(|files| format!("reloaded the {files}")).collect();
    lines.extend(report.changes.iter().map(|change| {
        let effect = match change.effect {
            ReloadEffect::Applied => "took effect",
            ReloadEffect::NeedsRestart => "needs a restart",
            ReloadEffect::Overridden => "is overridden; see `quorate limits list`",
            ReloadEffect::Failed => "was not applied",
        };
        format!("{} {effect}", change.option)
    }));
    lines.extend(report.warnings.iter().map(|warning| format!("warning: {warning}")));
    lines.extend(report.errors.iter().map(|error| format!("error: {error}")));
    if report.changes.is_empty() && report.errors.is_empty() {
        lines.push("no option has changed".to_owned());
    }
    lines.iter().map(|line| format!("node {}: {}", report.node, plain(line))).collect()
}
