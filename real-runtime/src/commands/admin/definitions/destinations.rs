//! `quorate alerts destinations`: lists, sets, removes and tests the destinations of a running cluster.

use super::options::{apply_flags, apply_list, from_file_arg, require_variables, source_path};
use crate::commands::admin::access::shared::{group, name_of, option, positional, print_change};
use crate::commands::admin::api::{Api, with_query};
use crate::commands::admin::render::{print_result, table};
use crate::commands::args::value;
use clap::{ArgAction, ArgMatches, Command};
use quorate_admin::alerts::AlertTestReport;
use quorate_common::admin_types::v1::definitions::AlertDestination;
use quorate_common::config::Source;
use quorate_common::config::definitions::{
    DestinationDefinition, DestinationKind, DestinationOptions, OptionMap, extract_files, option_map,
};
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use quorate_common::text_file;
use std::path::Path;

const URL_BYTES_MAX: u64 = 65_535;
const WEBHOOK_KINDS: [&str; 6] = ["webhook", "slack", "discord", "teams", "ntfy", "alertmanager"];

/// The flags for e-mail that take one string value, with their value names and help.
const EMAIL_FLAGS: [(&str, &str, &str); 6] = [
    ("server", "HOST:PORT", "Send e-mail through this SMTP server"),
    ("encryption", "MODE", "The encryption of SMTP: starttls, tls or none [default: starttls]"),
    ("ca", "FILE", "The certificate authorities for the SMTP server, instead of the system's"),
    ("user", "USER", "The user name at the SMTP server"),
    ("password-file", "FILE", "A file whose first line is the SMTP password"),
    ("from", "ADDRESS", "The sender of the e-mail"),
];

/// Defines the subcommand.
pub(in crate::commands::admin) fn command() -> Command {
    let with_name = |name, about: &'static str| {
        Command::new(name).about(about).arg(positional("name", "NAME", "The name of the destination"))
    };
    let set = with_name("set", "Add or replace a destination on all nodes").args([
        from_file_arg(
            "Start from the destination NAME in this file, such as webhooks.slack or email [default without a \
             URL or --server: that of --config]",
        ),
        option("webhook", "URL", "Post alerts to this URL, which other users of this host can see"),
        option("webhook-file", "FILE", "Post alerts to the URL on the first line of this file").conflicts_with("webhook"),
        option("kind", "KIND", "The service behind the URL [default: webhook]").value_parser(WEBHOOK_KINDS),
    ]);
    let set = set
        .args(EMAIL_FLAGS.map(|(name, value_name, help)| option(name, value_name, help)))
        .arg(option("to", "ADDRESS", "A recipient of the e-mail; repeatable").action(ArgAction::Append));
    group("destinations", "List the destinations of alerts, or set, remove and test them")
        .subcommand_required(false)
        .subcommands([
            set,
            with_name("remove", "Remove a destination from all nodes"),
            Command::new("test").about("Make the node send a test alert to each of its destinations"),
        ])
}

/// Runs the subcommand with its parsed arguments.
pub(in crate::commands::admin) fn execute(matches: &ArgMatches) -> Result<(), Failure> {
    let Some((action, matches)) = matches.subcommand() else { return list(matches) };
    if action == "test" {
        return test(matches);
    }
    let name: String = value(matches, "name");
    let path = with_query("/alerts/destination", &[("name", &name)]);
    match action {
        "set" => {
            let definition = definition(matches, &name)?;
            let changed = Api::connect(matches)?.put(&path, &definition)?;
            print_change(matches, &changed, &format!("set the destination {name}"))
        }
        "remove" => print_change(
            matches,
            &Api::connect(matches)?.delete(&path)?,
            &format!("removed the destination {name}"),
        ),
        _ => unreachable!("`alerts destinations {action}` is defined but not dispatched"),
    }
}

/// Makes a running node send a test alert to its destinations.
pub(in crate::commands::admin) fn test(matches: &ArgMatches) -> Result<(), Failure> {
    let report: AlertTestReport = Api::connect(matches)?.post("/alerts/test", &())?;
    if report.results.is_empty() {
        return Err(Failure::usage(
            "there is no destination; add one with `quorate alerts destinations set`",
        ));
    }
    print_test_report(matches, &report)
}

/// Prints the result of each destination, and fails unless all have accepted the test alert.
pub(in crate::commands::admin) fn print_test_report(
    matches: &ArgMatches,
    report: &AlertTestReport,
) -> Result<(), Failure> {
    print_result(matches, report, |report| {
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

fn list(matches: &ArgMatches) -> Result<(), Failure> {
    let row = |destination: &AlertDestination| {
        let remark = if destination.overrides_file { "; overrides the node's file" } else { "" };
        let kind = destination.kind.map_or_else(|| "unknown".to_owned(), name_of);
        [destination.name.clone(), kind, destination.target.clone(), name_of(destination.source) + remark]
    };
    let list = Api::connect(matches)?.list::<AlertDestination>("/alerts/destinations", None)?;
    print_result(matches, &list, |list| {
        table(["destination", "kind", "target", "source"], list.items.iter().map(row))
    })
}

fn definition(matches: &ArgMatches, name: &str) -> Result<DestinationDefinition, Failure> {
    let mut url = match matches.get_one::<String>("webhook-file") {
        Some(path) => {
            let text = text_file::read(Path::new(path), URL_BYTES_MAX)
                .map_err(|error| Failure::usage(format!("cannot read the URL in {path}: {error}")))?;
            Some(text.lines().next().unwrap_or_default().trim().to_owned())
        }
        None => matches.get_one::<String>("webhook").cloned(),
    };
    let is_email = matches.contains_id("server");
    let mut kind = if is_email { DestinationKind::Email } else { DestinationKind::Webhook };
    let mut options = OptionMap::new();
    if let Some(path) = source_path(matches, is_email || url.is_some()) {
        let destination = find(path, name)?;
        kind = destination.kind();
        match destination {
            DestinationOptions::Webhook(_, found) => url = url.or(Some(found)),
            DestinationOptions::Email(email) => options = option_map(&email).map_err(Failure::usage)?,
        }
    }
    if let Some(given) = matches.get_one::<String>("kind") {
        kind = serde_json::from_value(given.as_str().into()).expect("the parser admits only kinds");
    }
    apply_flags(&mut options, matches, &EMAIL_FLAGS.map(|(flag, ..)| flag));
    apply_list(&mut options, matches, "to", "to");
    let credentials = extract_files(&mut options).map_err(Failure::usage)?;
    Ok(DestinationDefinition { kind, url, options, credentials })
}

/// The destination `name` in the file at `path`.
fn find(path: &Path, name: &str) -> Result<DestinationOptions, Failure> {
    let source = Source::read(path)?;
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
