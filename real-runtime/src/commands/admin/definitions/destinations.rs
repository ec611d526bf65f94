//! `quorate alerts destinations`: lists, sets, removes and tests the destinations of a running cluster.

use super::options::{apply_flags, require_variables, source_path};
use crate::commands::admin::access::shared::{name_of, print_change};
use crate::commands::admin::api::{AdminOptions, with_query};
use crate::commands::admin::render::{OutputFormat, print_result, table};
use crate::commands::args::one_of;
use clap::{Args, Subcommand};
use quorate_admin::alerts::AlertTestReport;
use quorate_common::admin_types::v1::definitions::AlertDestination;
use quorate_common::config::ConfigSource;
use quorate_common::config::definitions::{
    DestinationDefinition, DestinationKind, DestinationOptions, OptionMap, extract_files, option_map,
};
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use quorate_common::text_file;
use serde::Serialize;
use std::path::{Path, PathBuf};

const URL_BYTES_MAX: u64 = 65_535;
const WEBHOOK_KINDS: [(&str, DestinationKind); 6] = [
    ("webhook", DestinationKind::Webhook),
    ("slack", DestinationKind::Slack),
    ("discord", DestinationKind::Discord),
    ("teams", DestinationKind::Teams),
    ("ntfy", DestinationKind::Ntfy),
    ("alertmanager", DestinationKind::Alertmanager),
];

/// List the destinations of alerts, or set, remove and test them
#[derive(Args)]
pub(crate) struct DestinationsOptions {
    #[command(flatten)]
    admin: AdminOptions,
    #[command(subcommand)]
    action: Option<DestinationsCommand>,
}

#[derive(Subcommand)]
enum DestinationsCommand {
    /// Add or replace a destination on all nodes
    Set(Box<SetOptions>),
    /// Remove a destination from all nodes
    Remove {
        /// The name of the destination
        name: String,
    },
    /// Make the node send a test alert to each of its destinations
    Test,
}

#[derive(Args)]
struct SetOptions {
    /// The name of the destination
    name: String,
    /// Start from the destination NAME in this file, such as webhooks.slack or email [default without a URL
    /// or --server: that of --config]
    #[arg(long, value_name = "FILE")]
    from_file: Option<PathBuf>,
    /// Post alerts to this URL, which other users of this host can see
    #[arg(long, value_name = "URL")]
    webhook: Option<String>,
    /// Post alerts to the URL on the first line of this file
    #[arg(long, value_name = "FILE", conflicts_with = "webhook")]
    webhook_file: Option<String>,
    /// The service behind the URL [default: webhook]
    #[arg(long, value_parser = one_of(WEBHOOK_KINDS))]
    kind: Option<DestinationKind>,
    #[command(flatten)]
    email: EmailFlags,
}

/// The flags that override the options for e-mail. Each is serialized under the name of its option.
#[derive(Args, Serialize)]
struct EmailFlags {
    /// Send e-mail through this SMTP server
    #[arg(long, value_name = "HOST:PORT")]
    server: Option<String>,
    /// The encryption of SMTP: starttls, tls or none [default: starttls]
    #[arg(long, value_name = "MODE")]
    encryption: Option<String>,
    /// The certificate authorities for the SMTP server, instead of the system's
    #[arg(long, value_name = "FILE")]
    ca: Option<String>,
    /// The user name at the SMTP server
    #[arg(long)]
    user: Option<String>,
    /// A file whose first line is the SMTP password
    #[arg(long, value_name = "FILE")]
    password_file: Option<String>,
    /// The sender of the e-mail
    #[arg(long, value_name = "ADDRESS")]
    from: Option<String>,
    /// A recipient of the e-mail; repeatable
    #[arg(long, value_name = "ADDRESS")]
    to: Option<Vec<String>>,
}

/// Runs the subcommand with its parsed arguments.
pub(in crate::commands::admin) fn execute(
    DestinationsOptions { admin, action }: &DestinationsOptions,
) -> Result<(), Failure> {
    let path = |name: &str| with_query("/alerts/destination", &[("name", name)]);
    match action {
        None => list(admin),
        Some(DestinationsCommand::Set(set)) => {
            let definition = definition(admin, set)?;
            let changed = admin.connect()?.put(&path(&set.name), &definition)?;
            print_change(admin.format, &changed, &format!("set the destination {}", set.name))
        }
        Some(DestinationsCommand::Remove { name }) => {
            let changed = admin.connect()?.delete(&path(name))?;
            print_change(admin.format, &changed, &format!("removed the destination {name}"))
        }
        Some(DestinationsCommand::Test) => test(admin),
    }
}

/// Makes a running node send a test alert to its destinations.
pub(in crate::commands::admin) fn test(admin: &AdminOptions) -> Result<(), Failure> {
    let report: AlertTestReport = admin.connect()?.post("/alerts/test", &())?;
    if report.results.is_empty() {
        return Err(Failure::usage(
            "there is no destination; add one with `quorate alerts destinations set`",
        ));
    }
    print_test_report(admin.format, &report)
}

/// Prints the result of each destination, and fails unless all have accepted the test alert.
pub(in crate::commands::admin) fn print_test_report(
    format: OutputFormat,
    report: &AlertTestReport,
) -> Result<(), Failure> {
    print_result(format, report, |report| {
        let lines = report.results.iter().map(|result| {
            let outcome = result
                .error
                .as_ref()
                .map_or_else(|| "delivered".to_owned(), |error| format!("failed: {error}"));
            format!("{}\n", plain(&format!("{}: {outcome}", result.destination)))
        });
        lines.collect()
    })?;
    match report.results.iter().filter(|result| result.error.is_some()).count() {
        0 => Ok(()),
        failed => Err(Failure::run(format!(
            "the test alert did not reach {failed} of {} destinations",
            report.results.len()
        ))),
    }
}

fn list(admin: &AdminOptions) -> Result<(), Failure> {
    let row = |destination: &AlertDestination| {
        let remark = if destination.overrides_file { "; overrides the node's file" } else { "" };
        let kind = destination.kind.map_or_else(|| "unknown".to_owned(), name_of);
        [destination.name.clone(), kind, destination.target.clone(), name_of(destination.source) + remark]
    };
    let list = admin.connect()?.list::<AlertDestination>("/alerts/destinations", None)?;
    print_result(admin.format, &list, |list| {
        table(["destination", "kind", "target", "source"], list.items.iter().map(row))
    })
}

fn definition(admin: &AdminOptions, set: &SetOptions) -> Result<DestinationDefinition, Failure> {
    let mut url = match &set.webhook_file {
        Some(path) => {
            let text = text_file::read(Path::new(path), URL_BYTES_MAX)
                .map_err(|error| Failure::usage(format!("cannot read the URL in {path}: {error}")))?;
            Some(text.lines().next().unwrap_or_default().trim().to_owned())
        }
        None => set.webhook.clone(),
    };
    let is_email = set.email.server.is_some();
    let mut kind = if is_email { DestinationKind::Email } else { DestinationKind::Webhook };
    let mut options = OptionMap::new();
    if let Some(path) = source_path(set.from_file.as_deref(), admin, is_email || url.is_some()) {
        let destination = find(path, &set.name)?;
        kind = destination.kind();
        match destination {
            DestinationOptions::Webhook(_, found) => url = url.or(Some(found)),
            DestinationOptions::Email(email) => options = option_map(&email).map_err(Failure::usage)?,
        }
    }
    apply_flags(&mut options, &set.email);
    let credentials = extract_files(&mut options).map_err(Failure::usage)?;
    Ok(DestinationDefinition { kind: set.kind.unwrap_or(kind), url, options, credentials })
}

/// The destination `name` in the file at `path`.
fn find(path: &Path, name: &str) -> Result<DestinationOptions, Failure> {
    let source = ConfigSource::read(path)?;
    let config = source.parse()?;
    let all = DestinationOptions::in_file(&config);
    let names: Vec<&str> = all.iter().map(|options| options.kind().option()).collect();
    let found = all.into_iter().find(|options| options.kind().option() == name).ok_or_else(|| {
        let others = if names.is_empty() { String::new() } else { format!(", only {}", names.join(", ")) };
        Failure::usage(format!(
            "{} has no destination named {name:?}{others}; pass --webhook, --webhook-file or --server",
            path.display()
        ))
    })?;
    require_variables(&source, name)?;
    Ok(found)
}
