//! The options that a new member inherits from the member that accepts its invitation.
//!
//! Every option is inherited unless [`LOCAL`] lists it, so a new option cannot be forgotten. If an
//! option names a file, the file is copied too.
//!
//! The settings are sent in `JoinBundle::rules`, as JSON after a prefix. Options at their default value are
//! omitted, so an older version fails only on an unknown option that is in use. It fails before it requests
//! to join.

use super::error::BundleError;
use super::listeners::InheritedListeners;
use super::tables::InheritedTables;
use quorate_common::config::Config;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;
use toml::{Table, Value};

/// Options and sections that are host-specific, or that a new member receives by other means. None
/// of them may affect who can connect or what a client can do.
const LOCAL: &[&str] = &[
    "listen",
    "data",
    "durability",
    "latency_budget_ms",
    "tls.listen",
    "tls.certificate",
    "tls.key",
    "websocket.listen",
    "websocket.listen_tls",
    // Not inherited as a section, because its webhook is sent in `InheritedSettings::tables`.
    "alerts",
    "log",
    "net",
    "storage",
    "environment",
    "sharding",
    "routing",
    "balancing",
    "backup",
    "archive",
    "recovery",
    "protection.memory_max_mib",
    // A new member receives these options in the invitation token and in dedicated fields of
    // `JoinBundle`, so they are not part of the inherited settings.
    "cluster",
    "monitoring",
    "password_file",
    // Not inherited as a section, because its token is sent in `InheritedSettings::admin_token`.
    "admin",
    // These are sent in `InheritedSettings::listeners` and `InheritedSettings::tables`.
    "listener",
    "bridge",
    "webhooks",
    "email",
];

/// The prefix of the encoded settings. The rest of the first line holds the settings as JSON.
const JSON_PREFIX: &str = "# inherited: ";

/// The key of the cluster's CA option. A new member inherits the file that it names, although
/// [`LOCAL`] excludes the rest of `[cluster]`, because the file may contain revocation lists.
const CLUSTER_CA: &str = "cluster.ca";

/// The options and files that a new member inherits.
#[derive(Debug, Serialize, Deserialize)]
pub struct InheritedSettings {
    /// The options that differ from their defaults, except those that name an input file.
    options: Table,
    /// The contents of each input file, keyed by the option that names it.
    files: BTreeMap<String, String>,
    /// The contents of the admin token's file, if the member has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub admin_token: Option<String>,
    /// The member's `[[listener]]` tables, if it has any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listeners: Option<InheritedListeners>,
    /// The bridges and alert destinations in the member's file.
    #[serde(default)]
    pub tables: InheritedTables,
}

impl InheritedSettings {
    /// Encodes the settings of `config` for `JoinBundle::rules`. `read` returns the contents of a
    /// file.
    ///
    /// # Errors
    /// If `read` fails.
    pub fn encode(
        config: &Config,
        admin_token: Option<String>,
        read: impl Fn(&Path) -> Result<String, BundleError>,
    ) -> Result<String, BundleError> {
        let mut config = config.clone();
        config.audit_file = config.audit_file.map(|_| "./audit.log".into());
        let mut options = Table::try_from(&config).map_err(BundleError::EncodeToml)?;
        LOCAL.iter().for_each(|key| remove(&mut options, key));
        let mut files = BTreeMap::new();
        for (key, path) in
            config.input_files().into_iter().filter(|(key, _)| *key == CLUSTER_CA || !is_local(key))
        {
            remove(&mut options, key);
            files.insert(key.to_owned(), read(path)?);
        }
        let defaults: Config =
            toml::from_str("tls = { certificate = '', key = '' }").expect("a configuration");
        remove_equal(&mut options, &Table::try_from(defaults).expect("the defaults can be written as TOML"));

        let listeners = InheritedListeners::collect(&config, &config.listener, read)?;
        let tables = InheritedTables::collect(&config)?;
        let json =
            serde_json::to_string(&InheritedSettings { options, files, admin_token, listeners, tables });
        Ok(format!("{JSON_PREFIX}{}", json.map_err(BundleError::Json)?))
    }

    /// Decodes `JoinBundle::rules`.
    ///
    /// # Errors
    /// If the text is malformed, or comes from an outdated member.
    pub fn decode(text: &str) -> Result<Self, BundleError> {
        let json = text.lines().next().and_then(|line| line.strip_prefix(JSON_PREFIX));
        serde_json::from_str(json.ok_or(BundleError::OutdatedMember)?).map_err(BundleError::Json)
    }

    /// Applies the settings to `config`, and returns the names and contents of the files that it
    /// now refers to. Options whose file has the same contents as `cluster.ca` share that file.
    pub fn apply(&self, config: &mut Table) -> BTreeMap<String, &str> {
        let keys: Vec<String> = config
            .iter()
            .flat_map(|(name, value)| match value.as_table() {
                Some(section) => section.keys().map(|key| format!("{name}.{key}")).collect(),
                None => vec![name.clone()],
            })
            .collect();
        // Remove all inheritable options first, so that those the inviting member omits stay unset.
        keys.iter().filter(|key| !is_local(key)).for_each(|key| remove(config, key));
        for (name, value) in &self.options {
            match value.as_table() {
                Some(section) => section
                    .iter()
                    .for_each(|(key, value)| set(config, &format!("{name}.{key}"), value.clone())),
                None => set(config, name, value.clone()),
            }
        }
        let mut files = BTreeMap::new();
        for (key, content) in &self.files {
            let mut name = "ca.crt".to_owned();
            if Some(content) != self.files.get(CLUSTER_CA) {
                name = key.replace(|char: char| !char.is_ascii_alphanumeric(), "-");
            }
            set(config, key, Value::String(format!("./{name}")));
            files.insert(name, content.as_str());
        }
        files
    }
}

fn is_local(key: &str) -> bool {
    LOCAL.contains(&key) || key.split_once('.').is_some_and(|(section, _)| LOCAL.contains(&section))
}

fn remove(table: &mut Table, key: &str) {
    match key.split_once('.') {
        Some((section, name)) => {
            table.get_mut(section).and_then(Value::as_table_mut).and_then(|section| section.remove(name))
        }
        None => table.remove(key),
    };
}

fn set(table: &mut Table, key: &str, value: Value) {
    let Some((name, key)) = key.split_once('.') else {
        table.insert(key.to_owned(), value);
        return;
    };
    let mut section = table.get(name).and_then(Value::as_table).cloned().unwrap_or_default();
    section.insert(key.to_owned(), value);
    table.insert(name.to_owned(), Value::Table(section));
}

/// Removes the values that are equal in `other`, and any sections that become empty.
fn remove_equal(table: &mut Table, other: &Table) {
    table.retain(|key, value| match (value, other.get(key)) {
        (Value::Table(section), Some(Value::Table(other))) => {
            remove_equal(section, other);
            !section.is_empty()
        }
        (value, other) => other != Some(value),
    });
}
