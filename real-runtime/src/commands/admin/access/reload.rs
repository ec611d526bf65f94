//! `quorate config reload`: makes every member reload its own files.

use crate::commands::admin::api::{Api, connection_args};
use crate::commands::admin::render::{json_arg, print_result};
use clap::{ArgMatches, Command};
use quorate_common::admin_types::v1::access::{NodeReload, ReloadEffect, ReloadReport};
use quorate_common::error::Failure;
use quorate_common::escape::plain;

/// Defines the subcommand.
pub(in crate::commands) fn command() -> Command {
    Command::new("reload")
        .about("Make every node reload its files, and report the effect of each changed option")
        .args(connection_args())
        .arg(json_arg())
}

/// Runs the subcommand with its parsed arguments.
pub(in crate::commands) fn execute(matches: &ArgMatches) -> Result<(), Failure> {
    let report: ReloadReport = Api::connect(matches)?.post("/config/reload", &())?;
    print_result(matches, &report, |report| {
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
