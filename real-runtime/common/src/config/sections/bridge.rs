//! The `[[bridge]]` tables: connections to other brokers.

use crate::address::{Address, Host};
use crate::config::credentials::Credentials;
use crate::config::invalid_option::{InvalidOption, invalid};
use crate::config::schema::section;
use broker_core::TopicName;
use broker_core::codec::{PACKET_BYTES_MAX, QoS};
use broker_core::internal::bridge::{BridgeConfig, BridgeProtocol, RULES_MAX, Rule};
use broker_core::internal::topic::characters::find_disallowed;
use broker_core::limits::Limits;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

const BRIDGES_MAX: usize = 100;
const NAME_BYTES_MAX: usize = 64;
/// The registered port of MQTT over TLS.
const TLS_PORT: u16 = 8883;

section! {
    name = "bridge";

    /// Forwards messages to and from another MQTT broker (docs/guide/bridges.md). Repeat the table for each
    /// bridge. In a cluster, prefer `quorate bridges set`, which applies to all members.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    pub struct BridgeOptions {
        /// The name of the bridge. Its outgoing messages wait in the session `$bridge/NAME`. Required.
        #[example = "\"central\""]
        pub name: String = String::new(),
        /// The remote broker, "NAME:PORT" or "ADDRESS:PORT". Required.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[example = "\"central.example:8883\""]
        pub(crate) address: Option<Address> = None,
        /// The addresses to try in turn if `address` fails, such as the other members of a remote cluster.
        pub(crate) fallback_addresses: Vec<Address> = Vec::new(),
        /// The topic filters of the messages to send. An entry may be a table with `filter` and its own `qos`,
        /// `local_prefix` and `remote_prefix`. The first matching entry maps the topic.
        #[example = "[\"lab/#\"]"]
        pub out: Vec<TopicRuleOption> = Vec::new(),
        /// Like `out`, for the messages to receive.
        #[example = "[{ filter = \"commands/#\", qos = 2 }]"]
        pub r#in: Vec<TopicRuleOption> = Vec::new(),
        /// The highest QoS of forwarded messages. QoS 0 messages do not wait for a connection.
        pub qos: u8 = 1,
        /// The text that precedes each filter and topic on this broker.
        pub local_prefix: String = String::new(),
        /// The text that replaces `local_prefix` on the remote broker.
        pub remote_prefix: String = String::new(),
        /// The MQTT version: "5.0", "3.1.1" or "3.1".
        pub(crate) protocol: ProtocolOption = ProtocolOption::V5,
        /// The client identifier at the remote broker, where it must be unique. The default is `name` with a
        /// suffix that identifies this cluster or data directory.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[example = "\"north-lab\""]
        pub client_id: Option<String> = None,
        /// The user name at the remote broker.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[example = "\"north-lab\""]
        pub(crate) user: Option<String> = None,
        /// A file whose first line is the password. All files of a bridge are read for each connection.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[example = "\"./central-password\""]
        pub password_file: Option<PathBuf> = None,
        /// Whether to use TLS. By default, TLS is used for port 8883 and its fallback addresses, and if `ca`,
        /// `certificate`, `server_name` or `alpn` is set.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[example = "true"]
        pub(crate) tls: Option<bool> = None,
        /// The certificate authorities for the remote broker's certificate, instead of the system's.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[example = "\"./central-ca.crt\""]
        pub ca: Option<PathBuf> = None,
        /// The client certificate, in PEM.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[example = "\"./north-lab.crt\""]
        pub certificate: Option<PathBuf> = None,
        /// The private key of `certificate`, in PEM.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[example = "\"./north-lab.key\""]
        pub key: Option<PathBuf> = None,
        /// The name that the remote broker's certificate must have, instead of the dialled host.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[example = "\"central.example\""]
        pub server_name: Option<String> = None,
        /// The application protocol to request in the TLS handshake.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[example = "\"mqtt\""]
        pub alpn: Option<String> = None,
        /// The keep alive. The bridge reconnects after 1.5 times this interval without a response.
        pub(crate) keep_alive_s: u16 = 30,
        /// The delay before the first retry. It doubles after each round through all addresses.
        pub(crate) backoff_min_ms: u32 = 500,
        /// The longest delay between two attempts.
        pub(crate) backoff_max_ms: u32 = 10_000,
        /// Whether to identify as a bridge in MQTT 3, so that the remote broker does not echo messages.
        pub(crate) try_private: bool = true,
        /// Whether outgoing messages keep their RETAIN flag.
        pub(crate) retain: bool = true,
        /// Whether to use no durable session at the remote broker. Incoming messages are then lost while the
        /// bridge is disconnected, and outgoing QoS 2 messages in flight can be lost or repeated.
        pub(crate) clean_start: bool = false,
        /// A topic of the remote broker that retains "1" while the bridge is connected, and "0" otherwise.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[example = "\"north-lab/online\""]
        pub(crate) status_topic: Option<String> = None,
        /// Like `status_topic`, but on this broker; "1" means that messages flow. The default is
        /// `$SYS/broker/connection/ID/state`, with a unique `client_id` or else `name` as the ID. "" turns it
        /// off.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[example = "\"uplink/online\""]
        pub local_status_topic: Option<String> = None,
        /// How long the remote broker should keep the bridge's session, with MQTT 5.0. The default is for ever.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[example = "3600"]
        pub(crate) session_expiry_s: Option<u32> = None,
        /// The remote broker's packet size limit, if it announces none. Larger messages are dead-lettered.
        pub(crate) packet_bytes_max: u32 = PACKET_BYTES_MAX,
    }
    other_fields {
        /// The credentials of a bridge that is not defined in a node's file. Its paths are then placeholders.
        #[serde(skip)]
        pub stored: Option<Credentials> = None,
    }
}

/// The value of `protocol`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ProtocolOption {
    #[serde(rename = "5.0", alias = "5")]
    V5,
    #[serde(rename = "3.1.1")]
    V311,
    #[serde(rename = "3.1")]
    V31,
}

/// An entry of `out` or `in`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged, deny_unknown_fields)]
#[serde(
    expecting = "expected a topic filter, or a table of `filter`, `qos`, `local_prefix` and `remote_prefix`"
)]
pub enum TopicRuleOption {
    Filter(String),
    Table { filter: String, qos: Option<u8>, local_prefix: Option<String>, remote_prefix: Option<String> },
}

/// An invalid key of one table, with the problem and its remedy.
type InvalidKey = (&'static str, String);

/// Whether `name` can name a bridge or an alert destination.
pub fn is_valid_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

/// Validates all tables, and converts them for the core.
pub fn bridge_configs(tables: &[BridgeOptions], limits: &Limits) -> Result<Vec<BridgeConfig>, InvalidOption> {
    if tables.len() > BRIDGES_MAX {
        return Err(invalid(
            "bridge",
            format!("there are {} bridges; use at most {BRIDGES_MAX}", tables.len()),
        ));
    }
    let convert = |(index, table): (usize, &BridgeOptions)| {
        let resolved = table.with_distinct_status_topic(tables, limits);
        table.check(&tables[..index]).and_then(|()| resolved.to_config(limits)).map_err(|(key, problem)| {
            invalid(&format!("bridge.{}.{key}", index + 1), format!("`bridge.{key}` {problem}"))
        })
    };
    tables.iter().enumerate().map(convert).collect()
}

/// The default local status topic for `id`, if it is valid and within the `limits`.
fn default_status_topic(id: &str, limits: &Limits) -> Option<TopicName> {
    let topic = BridgeConfig::parse_local_status_topic(&format!("$SYS/broker/connection/{id}/state"), limits);
    topic.ok().filter(|_| find_disallowed(id).is_none())
}

/// Refuses `text` as a part of the topics that a bridge generates, if subscribers may reject it.
fn check_characters(key: &'static str, text: &str) -> Result<(), InvalidKey> {
    find_disallowed(text).map_or(Ok(()), |character| {
        let code = u32::from(character);
        Err((key, format!("puts U+{code:04X} into topics, which many subscribers reject; remove it")))
    })
}

impl BridgeOptions {
    pub fn addresses(&self) -> impl Iterator<Item = &Address> {
        self.address.iter().chain(&self.fallback_addresses)
    }

    /// Whether the connection to any address uses TLS.
    pub fn uses_tls(&self) -> bool {
        self.addresses().any(|address| self.uses_tls_at(address))
    }

    /// Whether the connection to `address` uses TLS. A fallback is never less protected than the first address.
    pub fn uses_tls_at(&self, address: &Address) -> bool {
        let has_tls_port = self.address.iter().chain([address]).any(|address| address.port() == TLS_PORT);
        self.tls.unwrap_or(has_tls_port || self.has_tls_options())
    }

    fn has_tls_options(&self) -> bool {
        self.ca.is_some() || self.certificate.is_some() || self.server_name.is_some() || self.alpn.is_some()
    }

    /// Returns a copy. If another of `all` bridges has the same `client_id`, the copy's default
    /// `local_status_topic` is built from the bridge's name instead, so that the topics differ.
    #[must_use]
    pub fn with_distinct_status_topic(&self, all: &[BridgeOptions], limits: &Limits) -> Self {
        let mut table = self.clone();
        let is_shared = self.client_id.is_some()
            && all.iter().any(|other| other.name != self.name && other.client_id == self.client_id);
        if is_shared && self.local_status_topic.is_none() {
            let topic = default_status_topic(&self.name, limits);
            table.local_status_topic =
                Some(topic.map_or_else(String::new, |topic| topic.as_str().to_owned()));
        }
        table
    }

    pub(in crate::config) fn input_files(&mut self) -> [(&'static str, Option<&mut PathBuf>); 4] {
        [
            ("bridge.password_file", self.password_file.as_mut()),
            ("bridge.ca", self.ca.as_mut()),
            ("bridge.certificate", self.certificate.as_mut()),
            ("bridge.key", self.key.as_mut()),
        ]
    }

    fn check(&self, earlier: &[BridgeOptions]) -> Result<(), InvalidKey> {
        let require = |is_valid: bool, key, problem: &str| {
            is_valid.then_some(()).ok_or_else(|| (key, problem.to_owned()))
        };
        let is_name = is_valid_name(&self.name);
        require(is_name, "name", "is missing or invalid; use 1 to 64 letters, digits, '-', '_' and '.'")?;
        require(
            earlier.iter().all(|other| other.name != self.name),
            "name",
            "is used twice; rename one bridge",
        )?;
        require(
            self.address.is_some(),
            "address",
            "is missing; set it to the remote broker's \"HOST:PORT\"",
        )?;
        require(
            self.addresses().all(|address| address.port() != 0),
            "address",
            "cannot have port 0; correct the port",
        )?;
        require(
            self.out.len() + self.r#in.len() > 0,
            "out",
            "and `bridge.in` are both empty; add a topic filter",
        )?;
        for (key, text) in [("client_id", &self.client_id), ("user", &self.user)] {
            let is_valid =
                |text: &String| (1..=65_535).contains(&text.len()) && !text.contains(char::is_control);
            require(
                text.as_ref().is_none_or(is_valid),
                key,
                "is invalid; use 1 to 65535 bytes without control characters",
            )?;
        }
        let is_unique =
            |other: &BridgeOptions| (&other.client_id, &other.address) != (&self.client_id, &self.address);
        let is_unique = self.client_id.is_none() || earlier.iter().all(is_unique);
        require(is_unique, "client_id", "is used by another bridge to this address; choose another")?;
        let has_user =
            self.user.is_some() || self.password_file.is_none() || self.protocol == ProtocolOption::V5;
        require(has_user, "password_file", "needs `bridge.user` in MQTT 3; set it")?;
        require(
            self.certificate.is_some() == self.key.is_some(),
            "key",
            "and `bridge.certificate` belong together; set both",
        )?;
        require(
            self.uses_tls() || !self.has_tls_options(),
            "tls",
            "is false, but TLS options are set; remove it or them",
        )?;
        let is_host = self.server_name.as_ref().is_none_or(|name| name.parse::<Host>().is_ok());
        require(is_host, "server_name", "is invalid; use a host name or an IP address")?;
        require(
            self.alpn.as_ref().is_none_or(|name| (1..=255).contains(&name.len())),
            "alpn",
            "is invalid; use 1 to 255 bytes",
        )?;
        require(self.keep_alive_s > 0, "keep_alive_s", "cannot be 0; set it to 1 or more")?;
        require(self.packet_bytes_max > 0, "packet_bytes_max", "cannot be 0; remove it for no limit")?;
        let is_ordered = (1..=self.backoff_max_ms).contains(&self.backoff_min_ms);
        require(
            is_ordered,
            "backoff_min_ms",
            "is out of range; use a value from 1 to `bridge.backoff_max_ms`",
        )
    }

    fn to_config(&self, limits: &Limits) -> Result<BridgeConfig, InvalidKey> {
        check_characters("status_topic", self.status_topic.as_deref().unwrap_or_default())?;
        check_characters("local_status_topic", self.local_status_topic.as_deref().unwrap_or_default())?;
        let status_topic =
            self.status_topic.as_deref().map(|topic| TopicName::parse(topic.into())).transpose();
        let outgoing = self.rules("out", &self.out)?;
        if outgoing.iter().any(|rule| rule.filter().share().is_some()) {
            return Err(("out", "cannot have a shared subscription; remove `$share/NAME/`".to_owned()));
        }
        if outgoing.len() > limits.subscriptions_max as usize
            || !outgoing.iter().all(|rule| limits.allow_topic(rule.filter().as_str()))
        {
            return Err(("out", "exceeds the `[limits]` on subscriptions or topics; raise them".to_owned()));
        }
        Ok(BridgeConfig {
            name: self.name.clone(),
            addresses: self.addresses().map(ToString::to_string).collect(),
            protocol: match self.protocol {
                ProtocolOption::V5 => BridgeProtocol::V5,
                ProtocolOption::V311 => BridgeProtocol::V311,
                ProtocolOption::V31 => BridgeProtocol::V31,
            },
            client_id: self.client_id.as_deref().map(Into::into),
            user: self.user.as_deref().map(Into::into),
            outgoing,
            incoming: self.rules("in", &self.r#in)?,
            keep_alive_s: self.keep_alive_s,
            backoff_min: Duration::from_millis(self.backoff_min_ms.into()),
            backoff_max: Duration::from_millis(self.backoff_max_ms.into()),
            try_private: self.try_private,
            retain: self.retain,
            clean_start: self.clean_start,
            status_topic: status_topic
                .map_err(|error| ("status_topic", format!("is invalid: {error}; correct it")))?,
            local_status_topic: self.local_status_topic(limits)?,
            session_expiry_s: self.session_expiry_s.unwrap_or(u32::MAX),
            packet_bytes_max: self.packet_bytes_max,
        })
    }

    fn local_status_topic(&self, limits: &Limits) -> Result<Option<TopicName>, InvalidKey> {
        match self.local_status_topic.as_deref() {
            None => {
                Ok(self.client_id.iter().chain([&self.name]).find_map(|id| default_status_topic(id, limits)))
            }
            Some("") => Ok(None),
            Some(topic) => BridgeConfig::parse_local_status_topic(topic, limits)
                .map(Some)
                .map_err(|why| ("local_status_topic", format!("is invalid: {why}; correct it"))),
        }
    }

    fn rules(&self, key: &'static str, entries: &[TopicRuleOption]) -> Result<Vec<Rule>, InvalidKey> {
        if entries.len() > RULES_MAX {
            return Err((key, format!("has {} entries; use at most {RULES_MAX}", entries.len())));
        }
        let mut filters = BTreeSet::new();
        let convert = |entry: &TopicRuleOption| {
            let (filter, qos, local, remote) = match entry {
                TopicRuleOption::Filter(filter) => (filter, None, None, None),
                TopicRuleOption::Table { filter, qos, local_prefix, remote_prefix } => {
                    (filter, *qos, local_prefix.as_ref(), remote_prefix.as_ref())
                }
            };
            let qos = QoS::try_from(qos.unwrap_or(self.qos)).map_err(|_| {
                (if qos.is_some() { key } else { "qos" }, "has an invalid QoS; use 0, 1 or 2".to_owned())
            })?;
            let (local, remote) =
                (local.unwrap_or(&self.local_prefix), remote.unwrap_or(&self.remote_prefix));
            let (source, target) = if key == "out" { (local, remote) } else { (remote, local) };
            check_characters(key, target)?;
            let rule = Rule::new(filter, qos, source, target).map_err(|error| {
                (
                    key,
                    format!(
                        "cannot map {:?} to {:?}: {error}; correct the filter or its prefixes",
                        source.clone() + filter,
                        target.clone() + filter
                    ),
                )
            })?;
            match filters.insert(rule.filter().clone()) {
                true => Ok(rule),
                false => Err((key, format!("has {:?} twice; remove one entry", rule.filter().to_string()))),
            }
        };
        entries.iter().map(convert).collect()
    }
}

#[cfg(test)]
mod tests {
    use crate::config::ConfigSource;
    use std::path::Path;

    #[test]
    fn bridges_with_one_client_id_have_distinct_status_topics() {
        let text = [("a", "x"), ("b", "x"), ("c", "y")].map(|(name, id)| {
            format!("[[bridge]]\nname = '{name}'\naddress = '{name}:1'\nclient_id = '{id}'\nout = ['#']\n")
        });
        let config = ConfigSource::from_text(Path::new("q.toml"), text.concat()).parse().expect("valid");
        let bridges = super::bridge_configs(&config.bridge, &config.limits).expect("valid");
        for (bridge, id) in bridges.into_iter().zip(["a", "b", "y"]) {
            let topic = bridge.local_status_topic.expect("a default");
            assert_eq!(topic.as_str(), format!("$SYS/broker/connection/{id}/state"));
        }
    }

    #[test]
    fn port_8883_implies_tls_unless_it_is_turned_off() {
        for (options, expected) in [
            ("address = 'a:8883'\nfallback_addresses = ['b:1883']", [true, true]),
            ("address = 'a:1883'\nfallback_addresses = ['b:8883']", [false, true]),
            ("address = 'a:1883'\nfallback_addresses = ['b:1883']\nalpn = 'mqtt'", [true, true]),
            ("address = 'a:8883'\nfallback_addresses = ['b:8883']\ntls = false", [false, false]),
        ] {
            let bridge: super::BridgeOptions = toml::from_str(options).expect("valid");
            assert_eq!(
                Vec::from_iter(bridge.addresses().map(|it| bridge.uses_tls_at(it))),
                expected,
                "{options}"
            );
        }
    }

    #[test]
    fn errors_name_the_line_and_the_option() {
        let first = "[[bridge]]\nname = 'a'\naddress = 'localhost:1'\nout = ['#']\n[[bridge]]\naddress = 'localhost:1'\n";
        for (rest, expected) in [
            ("out = ['#']", "q.toml:5: `bridge.name` is missing"),
            ("name = 'a'", "q.toml:7: `bridge.name` is used twice"),
            ("name = 'b'", "q.toml:5: `bridge.out` and `bridge.in` are both empty"),
            (
                "name = 'b'\nin = ['#']\nremote_prefix = 'x'",
                "q.toml:8: `bridge.in` cannot map \"x#\" to \"#\"",
            ),
            ("name = 'b'\nin = ['a', { filter = 'a', qos = 2 }]", "q.toml:8: `bridge.in` has \"a\" twice"),
            ("name = 'b'\nin = [{ topic = 'a' }]", "q.toml:8: `bridge.in`: expected a topic filter"),
            ("name = 'b'\nin = ['a']\nqos = 3", "q.toml:9: `bridge.qos` has an invalid QoS"),
            ("name = 'b'\nin = ['a']\ntls = false\nca = 'ca'", "q.toml:9: `bridge.tls` is false"),
            ("name = 'b'\nout = ['$share/g/a']", "q.toml:8: `bridge.out` cannot have a shared"),
        ] {
            let source = ConfigSource::from_text(Path::new("q.toml"), format!("{first}{rest}"));
            let error = source.checked().expect_err("the table is invalid").to_string();
            assert!(error.starts_with(expected), "{rest}: {error}");
        }
    }
}
