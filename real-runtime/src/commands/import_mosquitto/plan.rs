//! Converts a whole installation in memory, so that nothing is written if any part fails.

use super::access::{self, AccessConfig};
use super::conf::MosquittoConf;
use super::files::OutputFiles;
use super::listeners::{self, UserNameSource};
use super::locator::{FILE_BYTES_MAX, FileLocator};
use super::persistence::{self, DATABASE_MIB_DEFAULT};
use super::{ImportMosquittoOptions, bridges, limits, sessions};
use crate::commands::prepare;
use broker_core::internal::backup::mosquitto::{BridgeSession, Database};
use quorate_common::address::Host;
use quorate_common::config::{AclRule, ArchitectureOption, ConfigSource};
use quorate_common::error::Failure;
use quorate_common::escape::plain;
use std::collections::BTreeMap;
use std::path::Path;
use toml_edit::{Array, DocumentMut, Item, Table, table, value};

pub(super) struct ImportPlan {
    /// The text of each node's `quorate.toml`.
    pub(super) configurations: Vec<String>,
    pub(super) files: OutputFiles,
    pub(super) listeners: usize,
    /// Whether all clients had to log in, so that only the user saved with a session may resume it.
    pub(super) keeps_owners: bool,
    /// Whether a listener treats all clients as anonymous, whatever user name they send.
    pub(super) ignores_names: bool,
    pub(super) access: AccessConfig,
    pub(super) bridges: BTreeMap<String, BridgeSession>,
    pub(super) database: Option<Database>,
    /// Whether the configured database was not found.
    pub(super) is_database_missing: bool,
    pub(super) checks_retain_source: bool,
    /// One line for each file that was read.
    pub(super) sources: Vec<String>,
    /// One line for each difference from mosquitto.
    pub(super) notes: Vec<String>,
    /// One line for each accepted difference that gives clients more access.
    pub(super) widenings: Vec<String>,
}

impl ImportPlan {
    pub(super) fn new(request: &ImportMosquittoOptions) -> Result<Self, Failure> {
        let nodes = &request.nodes;
        let replicas = (!nodes.is_empty()).then(|| prepare::check_hosts(nodes, None)).transpose()?;
        let locator = FileLocator::new(&request.file, request.map.clone());
        let conf = MosquittoConf::read(
            &request.file,
            &locator,
            request.mosquitto_version,
            request.accept_wider_access,
        )?;
        let (mut options, mut files) = (Table::new(), OutputFiles::default());
        options["data"] = value("./data");
        if let Some(line) = conf.global.last("sys_interval") {
            options["sys_interval_s"] =
                value(i64::from(line.parse::<u16>(line.word(), "a number up to 65535")?));
        }
        let listeners = listeners::convert(&conf, nodes, &locator, &mut files)?;
        let access = access::convert(&conf, &listeners, &locator, &mut options, &mut files)?;
        let origins = listeners::origins(&listeners)?;
        if !origins.is_empty() {
            options["websocket"].or_insert(table())["origins"] = value(Array::from_iter(origins));
        }
        if let Some(line) = conf.global.enabled("queue_qos0_messages")? {
            options["messages"].or_insert(table())["queue_qos0"] = value(Array::from_iter(["#"]));
            if !conf.bridges.is_empty() {
                line.note("a bridge forwards QoS 0 messages with QoS 1, unless its `topic` has QoS 0");
            }
        }
        if let Some(line) = conf.global.enabled("upgrade_outgoing_qos")? {
            options["messages"].or_insert(table())["upgrade_qos0"] = value(Array::from_iter(["#"]));
            line.note("QoS 0 is raised to QoS 1, but no message is raised to QoS 2");
        }
        let choice = request.database_choice();
        let mib_max = request.database_mib_max.unwrap_or(DATABASE_MIB_DEFAULT);
        let mut database = persistence::read(&conf, &choice, mib_max, &locator)?;
        let bridges = bridges::convert(&conf.bridges, database.as_ref(), &locator, &mut files)?;
        // Clients of a Unix socket must switch to a TCP listener, where they may log in as other users, so
        // their sessions cannot stay bound to the saved user.
        let has_unix_socket = conf
            .listeners
            .iter()
            .filter_map(|section| section.peek("listener"))
            .any(|line| line.word() == "0");
        let keeps_owners = !has_unix_socket && !listeners.iter().any(|listener| listener.admits_anonymous);
        if let Some(database) = &mut database {
            sessions::review(database, &access, &listeners, &bridges.sessions, keeps_owners);
        }
        let needs = database.as_ref().map(Database::requirements).unwrap_or_default();
        let mut limits = limits::convert(&conf.global, &listeners, needs)?;
        limits.set_implicit(true);
        let checks_retain_source = conf.global.boolean("check_retain_source", true)?;

        let mut configurations = Vec::new();
        for index in 0..nodes.len().max(1) {
            let mut imported = DocumentMut::from(options.clone());
            let tables = listeners.iter().map(|listener| listener.table(nodes.get(index)));
            imported["listener"] = Item::ArrayOfTables(tables.collect());
            imported["bridge"] = Item::ArrayOfTables(bridges.tables.clone());
            imported["limits"] = Item::Table(limits.clone());
            let mut own =
                replicas.map(|replicas| cluster_sections(nodes, index + 1, replicas)).unwrap_or_default();
            // mosquitto always refuses these characters.
            own["validation"].or_insert(table())["refuse_control_characters"] = value(true);
            if database.is_some() {
                own["admin"].or_insert(table())["await_restore"] = value(true);
            }
            configurations.push(render(&imported, &own, &access.rules));
        }
        let texts = files.0.iter().map(|(name, text)| (&**name, text));
        let mut texts = texts.chain(configurations.iter().map(|text| ("quorate.toml", text)));
        if let Some((name, _)) = texts.find(|(_, text)| text.len() as u64 > FILE_BYTES_MAX) {
            return Err(Failure::run(format!(
                "{}: the converted file {name} would exceed a node's limit of {} MiB; remove users or rules",
                request.file.display(),
                FILE_BYTES_MAX >> 20
            )));
        }
        configurations.iter().try_for_each(|text| validate(text, &request.file))?;

        let mut notes = conf.notes();
        if listeners[0].origin.is_none() {
            notes.push(format!(
                "{}: without a `listener` line only this machine can connect, as in mosquitto 2",
                request.file.display()
            ));
        }
        Ok(ImportPlan {
            configurations,
            files,
            listeners: listeners.len(),
            keeps_owners,
            ignores_names: listeners.iter().any(|listener| listener.authentication == UserNameSource::None),
            access,
            bridges: bridges.sessions,
            is_database_missing: database.is_none() && persistence::is_expected(&conf, &choice)?,
            database,
            checks_retain_source,
            sources: locator.report(),
            notes,
            widenings: conf.widenings(),
        })
    }
}

/// The sections that `quorate prepare` gives a node, without its users and its client listener.
fn cluster_sections(nodes: &[Host], number: usize, replicas: u8) -> DocumentMut {
    let text = prepare::configuration(nodes, number, ArchitectureOption::Ownership, replicas, "");
    let mut document: DocumentMut = text.parse().expect("`prepare` writes valid TOML");
    document.retain(|_, item| item.is_table());
    let tls = document["tls"].as_table_mut().expect("`prepare` writes this section");
    tls.retain(|key, _| matches!(key, "certificate" | "key"));
    document
}

fn render(imported: &DocumentMut, own: &DocumentMut, rules: &[AclRule]) -> String {
    let mut parts = vec![
        format!("# Imported from mosquitto. `quorate config` prints every option.\n{imported}"),
        own.to_string(),
    ];
    let rules = rules.iter().map(|rule| toml::to_string(rule).expect("a rule can be written as TOML"));
    parts.extend(rules.map(|rule| format!("[[acl]]\n{rule}")));
    parts
        .iter()
        .map(|part| part.trim_ascii())
        .filter(|part| !part.is_empty())
        .collect::<Vec<_>>()
        .join("\n\n")
        + "\n"
}

fn validate(text: &str, conf: &Path) -> Result<(), Failure> {
    ConfigSource::from_text(Path::new("quorate.toml"), text.to_owned()).checked().map(drop).map_err(|error| {
        Failure::run(plain(&format!(
            "{}: a node would refuse the converted configuration: {error}",
            conf.display()
        )))
    })
}
