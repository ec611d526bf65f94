//! The options that a new member inherits from the member that accepts its invitation.
//!
//! Every option is inherited unless [`LOCAL`] lists it, so a new option cannot be forgotten. If an
//! option names a file, the file is copied too.
//!
//! The settings are sent in `JoinBundle::rules`. Older versions send only `[[acl]]` tables in that
//! field, and paste the received text into their configuration before `[tls]`. The format is
//! compatible with both old and new receivers:
//!
//! ```text
//! # inherited: {"options": ..., "files": ...}    everything, for current versions
//! upgrade_quorate_to_join = true                 only if the lines below are not enough
//! client_id_prefixes = ["%u:"]                   everything but [tls], for older versions
//! [[acl]]
//! ```
//!
//! Options at their default value are omitted, so an older version fails only on an unknown option
//! that is actually in use. It fails before it requests to join.

use super::error::BundleError;
use super::listeners::InheritedListeners;
use super::revocations;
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
    // Not inherited as a section, because its webhook is sent in `Settings::tables`.
    "alerts",
    "log",
    "net",
    "storage",
    "environment",
    "sharding",
    "balancing",
    "backup",
    "recovery",
    "protection.memory_max_mib",
    // A new member receives these options in the invitation token and in dedicated fields of
    // `JoinBundle`, so they are not part of the inherited settings.
    "cluster",
    "monitoring",
    "password_file",
    // Not inherited as a section, because its token is sent in `Settings::admin_token`.
    "admin",
    // These are sent in `Settings::listeners` and `Settings::tables`.
    "listener",
    "bridge",
    "webhooks",
    "email",
];

/// The prefix of the first line of the encoded settings. The rest of that line holds the settings
/// as JSON.
const JSON_PREFIX: &str = "# inherited: ";
/// A configuration line with a deliberately unknown option. It makes a joining node of an older
/// version reject inherited settings that it could apply only in part.
const NEEDS_UPGRADE: &str = "upgrade_quorate_to_join = true\n";

const CLIENT_CA: &str = "tls.client_ca";
/// The key of the cluster's CA option. A new member inherits the file that it names, although
/// [`LOCAL`] excludes the rest of `[cluster]`, because the file may contain revocation lists.
const CLUSTER_CA: &str = "cluster.ca";

/// The options and files that a new member inherits.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Settings {
    /// The options that differ from their defaults, except those that name an input file.
    options: Table,
    /// The contents of each input file, keyed by the option that names it.
    files: BTreeMap<String, String>,
    /// The contents of the admin token's file, if the member has one. Older versions ignore it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) admin_token: Option<String>,
    /// The member's `[[listener]]` tables, if it has any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) listeners: Option<InheritedListeners>,
    /// The bridges and alert destinations in the member's file. Older versions ignore them.
    #[serde(default)]
    pub(crate) tables: InheritedTables,
    /// Whether these settings are incomplete, because the member that sent them runs an older
    /// version and sends only its access rules.
    #[serde(skip)]
    pub(crate) is_partial: bool,
}

impl Settings {
    /// Encodes the settings of `config` for `JoinBundle::rules`. `read` returns the contents of a
    /// file.
    ///
    /// # Errors
    /// If `read` fails.
    pub(crate) fn encode(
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

        // A joining node of an older version cannot inherit `[tls]`. It writes a default section,
        // which trusts the cluster's CA for clients, so it may join only if this member's section
        // is equivalent. The comparison ignores `tls.connections_max`, which does not affect who
        // may connect.
        let mut legacy = options.clone();
        remove(&mut legacy, "tls.connections_max");
        let has_default_tls =
            legacy.remove("tls").is_none_or(|tls| tls.as_table().is_some_and(Table::is_empty))
                && files.len() == 2
                && files.get(CLIENT_CA) == files.get(CLUSTER_CA)
                && !files.values().any(|content| content.contains(revocations::BEGIN));
        let listeners = InheritedListeners::collect(&config, &config.listener, read)?;
        let suits_old_versions = has_default_tls && listeners.is_none();
        let tables = InheritedTables::collect(&config)?;
        let json = serde_json::to_string(&Settings {
            options,
            files,
            admin_token,
            listeners,
            tables,
            is_partial: false,
        });
        let json = json.map_err(BundleError::Json)?;
        Ok(format!("{JSON_PREFIX}{json}\n{}{legacy}", if suits_old_versions { "" } else { NEEDS_UPGRADE }))
    }

    /// Decodes `JoinBundle::rules`. `ca_pem` is the cluster's CA certificate in PEM.
    ///
    /// # Errors
    /// If the text is malformed.
    pub(crate) fn decode(text: &str, ca_pem: &str) -> Result<Self, BundleError> {
        let Some(json) = text.lines().next().and_then(|line| line.strip_prefix(JSON_PREFIX)) else {
            let options = text.parse().map_err(BundleError::DecodeToml)?;
            let files =
                BTreeMap::from([CLIENT_CA, CLUSTER_CA].map(|key| (key.to_owned(), ca_pem.to_owned())));
            let tables = InheritedTables::default();
            return Ok(Settings {
                options,
                files,
                admin_token: None,
                listeners: None,
                tables,
                is_partial: true,
            });
        };
        serde_json::from_str(json).map_err(BundleError::Json)
    }

    /// Applies the settings to `config`, and returns the names and contents of the files that it
    /// now refers to. Options whose file has the same contents as `cluster.ca` share that file.
    pub(crate) fn apply(&self, config: &mut Table) -> BTreeMap<String, &str> {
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

#[cfg(test)]
mod tests {
    use super::{Config, Path, Settings, Table};
    use crate::commands::prepare::{DEFAULT_PORTS, node_config_text};
    use quorate_common::config::Source;
    use quorate_common::error::Failure;

    const CA_PEM: &str = "content of ./ca.crt";
    const RULES: &str = "[[acl]]\nanonymous = true\naccess = 'deny'\naction = 'all'\nfilter = '#'\n";
    const OPTIONS: &str = "allow_anonymous = true\nclient_id_prefixes = ['%u:', 'guest-']\nwide_subscriptions = true\n\
        audit_file = './audit.log'\n[limits]\npacket_bytes_max = 999\n[protection]\nconnects_per_second_max = 7\n\
        [proxy]\nfrom = ['192.0.2.0/24']\n[websocket]\norigins = ['https://lab.example']\n";

    /// The configuration text of a new member, with `legacy` inserted at the position where older
    /// versions paste the access rules that they receive.
    fn text(legacy: &str) -> String {
        let host = "192.0.2.4".parse().expect("an address");
        node_config_text(&host, DEFAULT_PORTS, 4, "lab", legacy)
            + "joins = true\nmembers = [{ node = 1, address = '192.0.2.1:7001' }]\n"
    }

    fn parse(text: &str) -> Result<Config, Failure> {
        Source::from_text(Path::new("q.toml"), text.to_owned()).checked()
    }

    fn encode(config: &Config) -> String {
        Settings::encode(config, None, |path| Ok(format!("content of {}", path.display())))
            .expect("all files are readable")
    }

    fn inherit(sent: &str) -> (Config, Vec<(String, String)>) {
        let settings = Settings::decode(sent, CA_PEM).expect("valid settings");
        let mut table: Table = text("").parse().expect("TOML");
        let files = settings
            .apply(&mut table)
            .into_iter()
            .filter(|(name, _)| name != "ca.crt")
            .map(|(name, text)| (name, text.to_owned()));
        (parse(&table.to_string()).expect("a configuration"), files.collect())
    }

    #[test]
    fn message_options_are_inherited() {
        let mut config = parse(&text("")).expect("a configuration");
        config.messages.arrival_property = true;
        config.validation.refuse_control_characters = true;
        let sent = Settings::encode(&config, None, |_| Ok(CA_PEM.to_owned())).expect("encoded");
        let mut table: Table = text("").parse().expect("TOML");
        Settings::decode(&sent, CA_PEM).expect("valid settings").apply(&mut table);
        assert_eq!(table["messages"]["arrival_property"].as_bool(), Some(true));
        assert_eq!(table["validation"]["refuse_control_characters"].as_bool(), Some(true));
    }

    #[test]
    fn shared_options_reach_old_and_new_versions_and_local_ones_do_not() {
        let expected = parse(&text(&[OPTIONS, RULES].concat())).expect("a configuration");
        let mut inviter = expected.clone();
        inviter.data = "/var/lib/quorate".into();
        inviter.audit_file = Some("/var/log/audit".into());
        inviter.protection.memory_max_mib = 99;
        inviter.websocket.listen = vec!["192.0.2.1:8083".parse().expect("an address")];
        let sent = encode(&inviter);
        assert_eq!(inherit(&sent), (expected.clone(), Vec::new()));
        assert_eq!(parse(&text(&sent)), Ok(expected));
        assert!(!sent.contains("receive_max"), "defaults are left out: {sent}");
    }

    #[test]
    fn client_ca_is_inherited_and_older_versions_reject_a_custom_one() {
        for client_ca in [None, Some("./devices.crt")] {
            let mut inviter = parse(&text("")).expect("a configuration");
            let tls = inviter.tls.as_mut().expect("[tls] is set");
            (tls.client_ca, tls.connections_max) = (client_ca.map(Into::into), 5);
            let sent = encode(&inviter);
            let (joined, files) = inherit(&sent);
            let tls = joined.tls.expect("[tls] is set");
            assert_eq!(
                (tls.client_ca, tls.connections_max),
                (client_ca.map(|_| "./tls-client-ca".into()), 5)
            );
            let expected = client_ca.map(|path| ("tls-client-ca".to_owned(), format!("content of {path}")));
            assert_eq!(files, Vec::from_iter(expected));
            assert!(
                parse(&text(&sent))
                    .expect_err("an older version would trust ca.crt")
                    .to_string()
                    .contains("upgrade_quorate_to_join")
            );
        }
    }

    #[test]
    fn crls_are_inherited_and_older_versions_reject_them() {
        let ca_pem = format!("{CA_PEM}\n{}", super::revocations::BEGIN);
        let inviter = parse(&text("")).expect("a configuration");
        let sent = Settings::encode(&inviter, None, |_| Ok(ca_pem.clone())).expect("all files are readable");
        let settings = Settings::decode(&sent, CA_PEM).expect("valid settings");
        assert_eq!(Vec::from_iter(settings.apply(&mut Table::new())), [("ca.crt".to_owned(), &*ca_pem)]);
        assert!(parse(&text(&sent)).is_err());
    }

    #[test]
    fn older_inviter_sends_only_its_rules() {
        for sent in ["", RULES] {
            assert!(Settings::decode(sent, CA_PEM).expect("TOML").is_partial);
            assert_eq!(Ok(inherit(sent).0), parse(&text(sent)));
        }
    }
}
