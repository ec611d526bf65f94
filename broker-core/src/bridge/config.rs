//! The settings of a bridge, and its mapping of topics.

use crate::base::time::Duration;
use crate::codec::packet::{RetainHandling, SubscribeFilter, SubscriptionOptions};
use crate::codec::{PACKET_BYTES_MAX, QoS, Version};
use crate::limits::Limits;
use crate::shard::session::NEVER_S;
use crate::topic::name::TopicError;
use crate::topic::{TopicFilter, TopicName};
use bytestring::ByteString;

/// Maximum number of rules in each direction. Each incoming rule uses its number as the packet identifier of
/// its SUBSCRIBE, which must lie in the range that durable sessions do not use for messages.
pub const RULES_MAX: usize = 1_000;

/// The settings of one bridge.
#[derive(Clone, Debug)]
pub struct BridgeConfig {
    /// Identifies the bridge and its session within the cluster.
    pub name: String,
    /// The addresses of the remote broker, in order of preference. At least one.
    pub addresses: Vec<String>,
    /// The protocol towards the remote broker.
    pub protocol: BridgeProtocol,
    /// The client identifier at the remote broker. By default it is derived from the name and the site.
    pub client_id: Option<ByteString>,
    /// The user name at the remote broker.
    pub user: Option<ByteString>,
    /// The rules for messages to the remote broker. The first match applies.
    pub outgoing: Vec<Rule>,
    /// The rules for messages from the remote broker. The first match applies.
    pub incoming: Vec<Rule>,
    /// The keep alive in seconds; at least 1.
    pub keep_alive_s: u16,
    /// The delay before the first retry. It doubles with each failure.
    pub backoff_min: Duration,
    /// The longest delay between two attempts.
    pub backoff_max: Duration,
    /// Whether to set mosquitto's bridge flag in MQTT 3, which has no No Local option.
    pub try_private: bool,
    /// Whether outgoing messages keep their RETAIN flag.
    pub retain: bool,
    /// Whether the session at the remote broker ends with each connection.
    pub clean_start: bool,
    /// The remote topic that retains "1" while the bridge is connected, and "0" otherwise.
    pub status_topic: Option<TopicName>,
    /// The local topic that retains "1" while the bridge forwards messages, and "0" otherwise.
    pub local_status_topic: Option<TopicName>,
    /// How long the remote broker should keep the session after a connection, in MQTT 5.0.
    pub session_expiry_s: u32,
    /// The largest packet that the remote broker accepts, unless its CONNACK names a lower limit.
    pub packet_bytes_max: u32,
}

impl BridgeConfig {
    /// A bridge with default settings and no rules.
    pub fn new(name: String, addresses: Vec<String>) -> Self {
        BridgeConfig {
            name,
            addresses,
            protocol: BridgeProtocol::V5,
            client_id: None,
            user: None,
            outgoing: Vec::new(),
            incoming: Vec::new(),
            keep_alive_s: 30,
            backoff_min: Duration::from_millis(500),
            backoff_max: Duration::from_secs(10),
            try_private: true,
            retain: true,
            clean_start: false,
            status_topic: None,
            local_status_topic: None,
            session_expiry_s: NEVER_S,
            packet_bytes_max: PACKET_BYTES_MAX,
        }
    }

    /// Parses a value for [`BridgeConfig::local_status_topic`].
    ///
    /// # Errors
    /// If a bridge cannot publish to `topic`.
    pub fn parse_local_status_topic(topic: &str, limits: &Limits) -> Result<TopicName, String> {
        match TopicName::parse(topic.into()) {
            Err(error) => Err(error.to_string()),
            Ok(name) if name.is_reserved() => Err("the topic is reserved for the broker".to_owned()),
            Ok(_) if !limits.allow_topic(topic) => Err(limits.describe_topic_excess(topic)),
            Ok(name) => Ok(name),
        }
    }
}

/// An MQTT version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BridgeProtocol {
    /// MQTT 3.1.
    V31,
    /// MQTT 3.1.1.
    V311,
    /// MQTT 5.0.
    V5,
}

impl BridgeProtocol {
    pub(super) fn version(self) -> Version {
        match self {
            BridgeProtocol::V31 | BridgeProtocol::V311 => Version::V3,
            BridgeProtocol::V5 => Version::V5,
        }
    }

    /// The protocol level in CONNECT.
    pub(super) fn level(self) -> u8 {
        match self {
            BridgeProtocol::V31 => 3,
            BridgeProtocol::V311 | BridgeProtocol::V5 => self.version().level(),
        }
    }
}

/// Selects messages at their source, and replaces a prefix of their topics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    filter: TopicFilter,
    /// Matches the mapped topics.
    target_filter: TopicFilter,
    pub(super) qos: QoS,
    source_prefix: String,
    target_prefix: String,
}

impl Rule {
    /// A rule for the topics that match `source_prefix` followed by `filter`. `qos` is an upper bound.
    ///
    /// # Errors
    /// If a prefix contains a wildcard, or does not form a valid topic filter together with `filter`.
    pub fn new(filter: &str, qos: QoS, source_prefix: &str, target_prefix: &str) -> Result<Self, TopicError> {
        for prefix in [source_prefix, target_prefix].into_iter().filter(|prefix| !prefix.is_empty()) {
            TopicName::parse(prefix.into())?;
        }
        let target_filter = TopicFilter::parse(&format!("{target_prefix}{filter}").into())?;
        let whole = format!("{source_prefix}{filter}");
        let filter = TopicFilter::parse(&whole.as_str().into())?;
        // Topics do not contain the `$share/NAME/` of their filter.
        let source_prefix = source_prefix.get(whole.len() - filter.as_str().len()..).unwrap_or_default();
        Ok(Rule {
            filter,
            target_filter,
            qos,
            source_prefix: source_prefix.to_owned(),
            target_prefix: target_prefix.to_owned(),
        })
    }

    /// The filter of the subscription at the source.
    pub fn filter(&self) -> &TopicFilter {
        &self.filter
    }

    /// Whether a rule of the opposite direction selects some of the topics that this rule writes.
    pub(super) fn is_two_way(&self, opposite: &[Rule]) -> bool {
        opposite.iter().any(|rule| may_overlap(&self.target_filter, &rule.filter))
    }

    /// The subscription at the source. Repeating it does not send the retained messages again.
    pub(super) fn subscription(&self) -> SubscribeFilter {
        let options = SubscriptionOptions {
            qos: self.qos,
            no_local: self.filter.share().is_none(), // [MQTT-3.8.3-4]
            retain_as_published: true,
            retain_handling: RetainHandling::IfNew,
        };
        SubscribeFilter { filter: self.filter.to_string().into(), options }
    }

    /// The topic at the target. `None` if the rule does not match, or the result is no valid topic.
    pub(super) fn map(&self, topic: &TopicName) -> Option<TopicName> {
        if !self.filter.matches(topic) {
            return None;
        }
        if self.source_prefix == self.target_prefix {
            return Some(topic.clone());
        }
        let mapped = match topic.as_str().strip_prefix(&self.source_prefix) {
            Some(rest) => format!("{}{rest}", self.target_prefix),
            // `a/#` also matches `a`, which maps to the parent level at the target.
            None => self.target_prefix.strip_suffix('/')?.to_owned(),
        };
        TopicName::parse(mapped.into()).ok()
    }
}

/// Whether a topic can match both filters, if wildcards also matched a leading `$`.
fn may_overlap(one: &TopicFilter, other: &TopicFilter) -> bool {
    let (mut one, mut other) = (one.levels(), other.levels());
    loop {
        match (one.next(), other.next()) {
            (Some("#"), _) | (_, Some("#")) | (None, None) => return true,
            (Some(left), Some(right)) if left == right || left == "+" || right == "+" => {}
            _ => return false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{QoS, Rule, TopicName};

    #[test]
    fn prefixes_are_replaced() {
        for (filter, source, target, topic, expected) in [
            ("lab/#", "", "", "lab/a", Some("lab/a")),
            ("lab/#", "", "", "hall/a", None),
            ("#", "", "site/", "a/b", Some("site/a/b")),
            ("+/t", "x/", "y/", "x/a/t", Some("y/a/t")),
            ("#", "x/", "y/", "x", Some("y")),
            ("#", "x/", "", "x", None),
            ("#", "x/", "", "x/", None),
            ("", "one", "other", "one", Some("other")),
            ("#", "$share/g/x/", "y/", "x/a", Some("y/a")),
            ("$share/g/x/#", "", "", "x/a", Some("x/a")),
        ] {
            let rule = Rule::new(filter, QoS::AtLeastOnce, source, target).expect("a valid rule");
            let mapped = rule.map(&TopicName::parse(topic.into()).expect("a valid topic"));
            assert_eq!(mapped.as_ref().map(TopicName::as_str), expected, "{rule:?} on {topic}");
        }
    }

    #[test]
    fn two_way_rules_share_a_local_topic() {
        let rule = |filter, target| Rule::new(filter, QoS::AtLeastOnce, "", target).expect("a valid rule");
        for (outgoing, expected) in [
            ("#", true),
            ("+/a/b", true),
            ("x/a/+/#", true),
            ("a/+", false),
            ("x/a", false),
            ("x/b/#", false),
        ] {
            assert_eq!(rule("a/+", "x/").is_two_way(&[rule(outgoing, "")]), expected, "{outgoing}");
        }
    }

    #[test]
    fn invalid_rules_are_refused() {
        for (filter, source, target) in [("#", "a", ""), ("#", "", "a"), ("a", "+/", ""), ("", "a", "")] {
            assert!(
                Rule::new(filter, QoS::AtLeastOnce, source, target).is_err(),
                "{source}{filter} {target}"
            );
        }
    }
}
