//! A subscriber's session, as its client observed it.

use std::collections::BTreeSet;
use std::time::Duration;

/// One session of a subscriber. A client with clean sessions is a new consumer on each connection.
#[derive(Clone, Debug, Default)]
pub struct SubscriberLog {
    /// The name in reports.
    pub name: String,
    /// The index of the broker that the client uses, if bridges connect several.
    pub site: usize,
    /// Whether the session outlives its connections.
    pub is_durable: bool,
    /// The state of the session at the end of the run.
    pub fate: FinalSessionState,
    /// Every subscription that the session has requested.
    pub subscriptions: Vec<Subscription>,
    /// The indexes of the readings that have arrived.
    pub received: BTreeSet<usize>,
    /// The time by which the broker could detect the end of the session's last connection that has ended. A
    /// reading that was published later cannot have been in flight on any such connection.
    pub last_break: Option<Duration>,
    /// The topics that the access rules denied to the client at any time.
    pub forbidden: BTreeSet<String>,
    /// The lowest Maximum Packet Size of the session's connections.
    pub packet_bytes_max: Option<u64>,
}

/// The state of a session at the end of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FinalSessionState {
    /// The client is connected, and has had the time to receive its queue.
    #[default]
    Connected,
    /// The session may still hold messages, because its client is absent or busy.
    Pending,
    /// The session has ended.
    Ended,
}

/// One filter of a SUBSCRIBE.
#[derive(Clone, Debug, Default)]
pub struct Subscription {
    /// The filter, with its prefix `$share/NAME/` if it is shared.
    pub filter: String,
    /// The granted QoS, or without a SUBACK the requested one.
    pub qos: u8,
    /// The time of the SUBACK. Without one, the subscription may exist, but nothing is owed to it.
    pub granted_at: Option<Duration>,
    /// Whether the client has sent an UNSUBSCRIBE for the filter since.
    pub is_withdrawn: bool,
    /// The No Local option.
    pub no_local: bool,
}

impl SubscriberLog {
    /// A connected durable session with one subscription, which was granted at the start of the run.
    pub fn durable(name: impl Into<String>, filter: impl Into<String>, qos: u8) -> Self {
        let subscriptions = vec![Subscription::granted(filter, qos, Duration::ZERO)];
        SubscriberLog { name: name.into(), is_durable: true, subscriptions, ..SubscriberLog::default() }
    }
}

impl Subscription {
    /// A subscription with default options, whose SUBACK arrived at `at`.
    pub fn granted(filter: impl Into<String>, qos: u8, at: Duration) -> Self {
        Subscription { filter: filter.into(), qos, granted_at: Some(at), ..Subscription::default() }
    }

    pub(crate) fn is_shared(&self) -> bool {
        self.filter.starts_with("$share/")
    }

    /// Whether the filter matches `topic`. \[MQTT-4.7\]
    pub(crate) fn matches(&self, topic: &str) -> bool {
        let shared = self.filter.strip_prefix("$share/").and_then(|rest| rest.split_once('/'));
        let filter = shared.map_or(self.filter.as_str(), |(_, filter)| filter);
        if topic.starts_with('$') && filter.starts_with(['#', '+']) {
            return false;
        }
        let mut levels = topic.split('/');
        for pattern in filter.split('/') {
            match (pattern, levels.next()) {
                ("#", _) => return true,
                (_, Some(level)) if pattern == "+" || pattern == level => {}
                _ => return false,
            }
        }
        levels.next().is_none()
    }
}
