//! The deployment file format.

use super::targets::ServiceTargets;
use super::topics::TopicTemplate;
use super::units;
use crate::study::experiment::{ClientProfile, FaultClass};
use broker_core::{TopicFilter, TopicName};
use serde::Deserialize;
use std::collections::BTreeSet;

/// The maximum number of clients.
const CLIENTS_MAX: u64 = 200_000;
/// The maximum number of nodes.
pub(crate) const NODES_MAX: u32 = 100;
/// The longest run, in seconds.
const SECONDS_MAX: u64 = 3_600;
/// The maximum number of messages in a run. Received messages stay in memory until the run ends.
const MESSAGES_MAX: f64 = 2_000_000.0;

/// A deployment: its nodes and its groups of clients.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Deployment {
    /// The name. Defaults to the file's name.
    #[serde(default)]
    pub name: String,
    /// A one-sentence description.
    #[serde(default)]
    pub about: String,
    /// The number of sites. Each has one node, unless the file says otherwise.
    pub nodes: u32,
    /// How long clients work, in simulated seconds.
    #[serde(rename = "duration", alias = "seconds", deserialize_with = "units::whole_seconds")]
    pub seconds: u64,
    /// The fault that is injected in the middle of the run, for a fifth of its duration.
    #[serde(default)]
    pub(crate) fault: Option<FaultClass>,
    /// The client groups.
    pub clients: Vec<ClientGroup>,
    /// The client library of the groups that name none.
    #[serde(default)]
    profile: ClientProfile,
    #[serde(default)]
    pub(super) connect_to: NodeSelection,
    #[serde(default)]
    pub(crate) targets: ServiceTargets,
}

/// The node that a client tries first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum NodeSelection {
    #[default]
    Nearest,
    /// Round robin, like a load balancer that is unaware of sites.
    InTurn,
    /// A node at the site of node 1, as if all clients were given one address.
    First,
}

/// A group of clients with the same behaviour.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClientGroup {
    /// The group's name, in one word.
    pub name: String,
    /// How many there are.
    #[serde(default = "default_count")]
    pub count: u64,
    /// The topic that each client publishes to.
    #[serde(default)]
    pub publish: Option<String>,
    /// The pause between two messages of a client, on average, in seconds.
    #[serde(default, rename = "every", alias = "every_s", deserialize_with = "units::seconds")]
    pub every_s: f64,
    /// The payload size, in bytes.
    #[serde(
        default = "default_bytes",
        rename = "payload",
        alias = "bytes",
        deserialize_with = "units::bytes"
    )]
    pub bytes: u32,
    /// Whether messages are retained.
    #[serde(default)]
    pub retain: bool,
    /// The filters that each client subscribes to.
    #[serde(default, deserialize_with = "units::list")]
    pub subscribe: Vec<String>,
    /// The quality of service of all publishes and subscriptions.
    #[serde(default = "default_qos")]
    pub qos: u8,
    /// Whether their sessions outlive a connection.
    #[serde(default)]
    pub session: SessionKind,
    /// The keep alive, in seconds.
    #[serde(default = "default_keep_alive_s", rename = "keep_alive", alias = "keep_alive_s")]
    #[serde(deserialize_with = "units::whole_seconds")]
    pub keep_alive_s: u16,
    /// The percentage of connected clients over time, interpolated linearly between these points. If empty,
    /// all clients are connected.
    #[serde(default)]
    pub connected: Vec<(f64, f64)>,
    /// The client library, if it differs from that of the deployment.
    profile: Option<ClientProfile>,
}

/// Whether a session outlives a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SessionKind {
    /// Persistent for subscribers, clean for other clients.
    #[default]
    Usual,
    /// Persistent: messages are queued while the client is offline.
    #[serde(rename = "durable", alias = "kept")]
    Kept,
    /// The session ends with the connection.
    Clean,
}

fn default_count() -> u64 {
    1
}

fn default_bytes() -> u32 {
    64
}

fn default_qos() -> u8 {
    1
}

fn default_keep_alive_s() -> u16 {
    30
}

impl ClientGroup {
    /// Whether messages wait for a client that is away.
    pub(crate) fn keeps_session(&self) -> bool {
        match self.session {
            SessionKind::Usual => !self.subscribe.is_empty(),
            SessionKind::Kept => true,
            SessionKind::Clean => false,
        }
    }
}

impl Deployment {
    /// Parses the text of a site file that has no geography.
    ///
    /// # Errors
    /// If the text is invalid.
    pub fn parse(text: &str) -> Result<Self, String> {
        Deployment::from_table(text.parse().map_err(|error: toml::de::Error| error.to_string())?)
    }

    pub(crate) fn from_table(table: toml::Table) -> Result<Self, String> {
        Deployment::checked(
            Deployment::deserialize(table)
                .map_err(|error| error.to_string().trim_end().replace('\n', " "))?,
        )
    }

    fn checked(self) -> Result<Self, String> {
        self.check()?;
        self.targets.check(self.nodes).map_err(|why| format!("in [targets], {why}"))?;
        Ok(self)
    }

    /// The client library of `group`.
    pub(super) fn profile_of(&self, group: &ClientGroup) -> ClientProfile {
        group.profile.unwrap_or(self.profile)
    }

    /// How many clients there are.
    pub(crate) fn size(&self) -> u64 {
        self.clients.iter().map(|kind| kind.count).sum()
    }

    /// Scales the deployment to `clients` clients, with at least one in each group.
    ///
    /// # Errors
    /// If the result exceeds the limits.
    pub fn with_clients(&self, clients: u64) -> Result<Self, String> {
        let (mut scaled, size) = (self.clone(), u128::from(self.size()));
        for kind in &mut scaled.clients {
            let count = (u128::from(kind.count) * u128::from(clients) + size / 2) / size;
            kind.count = u64::try_from(count).unwrap_or(u64::MAX).max(1);
        }
        scaled.check()?;
        Ok(scaled)
    }

    /// The first group that subscribes with a durable queue, or else the first that subscribes.
    pub(crate) fn first_subscribers(&self) -> Option<usize> {
        let subscribes = |group: &ClientGroup| !group.subscribe.is_empty();
        let durable = self.clients.iter().position(|it| subscribes(it) && it.qos > 0 && it.keeps_session());
        durable.or_else(|| self.clients.iter().position(subscribes))
    }

    fn check(&self) -> Result<(), String> {
        let within = |name: &str, value: u64, most: u64| {
            (1..=most)
                .contains(&value)
                .then_some(())
                .ok_or(format!("{name} = {value} is not between 1 and {most}"))
        };
        within("nodes", self.nodes.into(), NODES_MAX.into())?;
        within("the duration in seconds", self.seconds, SECONDS_MAX)?;
        if self.clients.is_empty() {
            return Err("there is no [[clients]] table".to_owned());
        }
        let size = self.clients.iter().fold(0_u64, |sum, kind| sum.saturating_add(kind.count));
        within("the total client count", size, CLIENTS_MAX)?;
        let mut names = BTreeSet::new();
        for kind in &self.clients {
            let name = &kind.name;
            if !names.insert(name) {
                return Err(format!("two [[clients]] have the name '{name}'"));
            }
            kind.check(self.seconds).map_err(|why| format!("in the [[clients]] '{name}', {why}"))?;
        }
        let publishers = self.clients.iter().filter(|kind| kind.publish.is_some());
        let messages: f64 = publishers.map(|kind| (kind.count * self.seconds) as f64 / kind.every_s).sum();
        if messages > MESSAGES_MAX {
            return Err(format!(
                "its clients would publish {messages:.0} messages, and at most {MESSAGES_MAX:.0} can be simulated; lower \
                 `duration` or `count`, or raise `every`"
            ));
        }
        Ok(())
    }
}

impl ClientGroup {
    fn check(&self, seconds: u64) -> Result<(), String> {
        if self.count == 0 {
            return Err("count is 0".to_owned());
        }
        if self.qos > 2 {
            return Err(format!("qos = {} is invalid; use 0, 1 or 2", self.qos));
        }
        if self.bytes > 1 << 20 {
            return Err(format!("a payload of {} bytes is more than 1MiB", self.bytes));
        }
        if let Some(topic) = &self.publish {
            if TopicName::parse(TopicTemplate::parse(topic)?.of(self.count, NODES_MAX).into()).is_err() {
                return Err(format!(
                    "publish = '{topic}' is not a valid topic: it must not be empty or contain + or #"
                ));
            }
            if self.every_s == 0.0 {
                return Err("`every` is missing: the pause between two messages, such as \"1s\"".to_owned());
            }
            if !(0.001..=3_600.0).contains(&self.every_s) {
                return Err(format!(
                    "a pause of {} s is not between 1ms and 1h; change `every`",
                    self.every_s
                ));
            }
        } else if self.retain || self.every_s > 0.0 {
            return Err("`publish` is missing, and `every` or `retain` is set".to_owned());
        }
        for filter in &self.subscribe {
            let longest = TopicTemplate::parse(filter)?.of(self.count, NODES_MAX);
            TopicFilter::parse(&longest.as_str().into())
                .map_err(|_| format!("subscribe contains the invalid topic filter '{filter}'"))?;
        }
        let is_sound = |(second, percent): &(f64, f64)| {
            (0.0..=seconds as f64).contains(second) && (0.0..=100.0).contains(percent)
        };
        if !self.connected.iter().all(is_sound) || !self.connected.is_sorted_by(|one, next| one.0 < next.0) {
            let shape = "[[second, percent], ...], with rising seconds of the run and 0 to 100 percent";
            return Err(format!("connected is not {shape}"));
        }
        Ok(())
    }
}
