//! Writes a converted installation to a new directory, and prints the report.

use super::plan::ImportPlan;
use crate::commands::admin::render::fields;
use crate::commands::output::print;
use crate::commands::prepare;
use broker_core::TopicName;
use broker_core::auth::Action;
use broker_core::internal::backup::Summary;
use broker_core::internal::backup::mosquitto::{ConversionOptions, Database, write_backup};
use quorate_common::address::Host;
use quorate_common::config::permissions;
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use quorate_common::text_file;
use quorate_node::util::clock;
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, BufWriter};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::Path;

const BACKUP_FILE: &str = "mosquitto.backup";
const REPORT_FILE: &str = "report.txt";
/// Every file is readable only by its owner.
const MODE: u32 = 0o600;

const MISSING_DATABASE: &str = "
WARNING: mosquitto's database was not found. No sessions, queued or retained messages were imported.
  To keep them, stop mosquitto so that it saves the database, and import again into a new directory
  with --database FILE. To start without them, continue; --no-database silences this warning.
";

pub(super) fn write(plan: &ImportPlan, nodes: &[Host], folder: &Path) -> Result<(), Failure> {
    if fs::read_dir(folder).is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(Failure::run(format!(
            "{} is not empty, and the import never overwrites; choose a new directory with --output",
            folder.display()
        )));
    }
    let failed = |error: io::Error| {
        Failure::run(format!(
            "cannot write to {}: {error}; choose another directory with --output",
            folder.display()
        ))
    };
    let mut directories = DirBuilder::new();
    directories.recursive(true).mode(0o700).create(folder).map_err(failed)?;
    let backup =
        plan.database.as_ref().map(|database| save_backup(plan, database, &folder.join(BACKUP_FILE)));
    let report = report(plan, backup.transpose().map_err(failed)?.as_ref());
    let warning = if plan.is_database_missing { MISSING_DATABASE } else { "" };
    let save = |name: &str, text: &str| text_file::replace(&folder.join(name), text, MODE).map_err(failed);
    save(REPORT_FILE, &format!("{report}{warning}"))?;
    if nodes.is_empty() {
        // A node prefers an existing `./data`, so create it to make the working directory irrelevant.
        directories.create(folder.join("data")).map_err(failed)?;
        plan.files.0.iter().try_for_each(|(name, text)| save(name, text))?;
        save("quorate.toml", &plan.configurations[0])?;
    } else {
        prepare::write_nodes(
            folder,
            nodes,
            plan.configurations.clone(),
            &plan.files.0,
            crate::commands::output::print_line,
        )?;
    }
    print(&format!("{report}\n{}{warning}", next_steps(plan, nodes, folder)))
}

fn save_backup(plan: &ImportPlan, database: &Database, path: &Path) -> io::Result<Summary> {
    let mut publishers = BTreeMap::new();
    let rules = if plan.checks_retain_source { &plan.access.rules[..] } else { &[] };
    let may_publish = &mut |client_id: &str, user: Option<&str>, topic: &TopicName| {
        // Keep the message: mosquitto applies `pattern` rules to names with `/`, although Quorate does not.
        if client_id.contains('/') || user.is_some_and(|user| user.contains('/')) {
            return true;
        }
        let key = (client_id.to_owned(), user.map(str::to_owned));
        // On a listener without passwords, mosquitto saved a user name that Quorate would ignore, so check
        // the publisher's rights both as that user and as anonymous.
        let identities = publishers.entry(key).or_insert_with(|| {
            [user, user.filter(|_| !plan.ignores_names)].map(|user| permissions(rules, client_id, user).ok())
        });
        identities
            .iter()
            .any(|rights| rights.as_ref().is_none_or(|rights| rights.allows(Action::Publish, topic)))
    };
    let id = getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?;
    let options = ConversionOptions {
        id,
        now: clock::wall(),
        bridges: &plan.bridges,
        keeps_owners: plan.keeps_owners,
        may_publish,
    };
    let file = OpenOptions::new().write(true).create_new(true).mode(MODE).open(path)?;
    let summary = write_backup(database, options, BufWriter::new(&file))?;
    file.sync_all().map(|()| summary)
}

fn report(plan: &ImportPlan, backup: Option<&Summary>) -> String {
    let counts = backup.map(|summary| summary.counts).unwrap_or_default();
    let totals = fields([
        ("listeners", plan.listeners.to_string()),
        ("users", plan.access.users.len().to_string()),
        ("access rules", plan.access.rules.len().to_string()),
        ("bridges", plan.bridges.len().to_string()),
        ("sessions", counts.sessions.to_string()),
        ("queued messages", counts.queued.to_string()),
        ("retained messages", counts.retained.to_string()),
    ]);
    let mut lines: Vec<String> = plan.sources.iter().map(|line| plain(line).into_owned()).collect();
    lines.push(totals);
    let notes: Vec<_> =
        plan.notes.iter().chain(backup.iter().flat_map(|summary| &summary.warnings)).collect();
    if notes.is_empty() && plan.widenings.is_empty() {
        lines.push("Everything was carried over.".to_owned());
    }
    let widenings = plan.widenings.iter().collect();
    for (heading, notes) in
        [("Not carried over, or changed:", notes), ("Wider access than before:", widenings)]
    {
        lines.extend((!notes.is_empty()).then(|| heading.to_owned()));
        lines.extend(notes.iter().map(|note| format!("  {}", plain(note))));
    }
    lines.join("\n") + "\n"
}

fn next_steps(plan: &ImportPlan, nodes: &[Host], folder: &Path) -> String {
    let (config, start) = match nodes {
        [] => (folder.join("quorate.toml"), "Start the node:"),
        _ => (
            folder.join("node-1/quorate.toml"),
            "Copy each node's directory to its host, and start it like node 1:",
        ),
    };
    let (config, backup) = (config.display(), folder.join(BACKUP_FILE));
    let serve = format!("{start}\n  quorate serve --config {config}\n");
    match plan.database {
        None => serve,
        Some(_) => format!(
            "{serve}Clients are refused until you load the sessions and messages:\n  \
             quorate restore --config {config} {}\n",
            backup.display()
        ),
    }
}
