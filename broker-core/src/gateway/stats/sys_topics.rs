//! The statistics that a node publishes under `$SYS`:
//!
//! - `$SYS/brokers/NODE/...` are retained messages that go through the routing layer.
//! - `$SYS/broker/...` are compatible with Mosquitto. Each node sends its own values to its local
//!   clients only, and does not persist them.

use super::counters::LedShardTotals;
use crate::api::TimerKind;
use crate::base::ids::NodeId;
use crate::base::time::{Duration, Instant, WallTime};
use crate::codec::packet::QoS;
use crate::gateway::client::{ClientHandle, SharedGatewayState};
use crate::gateway::connection_table::ConnectionTable;
use crate::gateway::outbound::delivery_queues::{DeliveryOptions, LiveMessage};
use crate::message::Message;
use crate::topic::{TopicFilter, TopicName};
use std::rc::Rc;

/// The first level of topics that are reserved for the broker.
const RESERVED: &str = "$SYS";

/// A retained value expires after this many reporting periods without an update.
const EXPIRY_PERIODS: u32 = 3;

/// The common prefix of the Mosquitto-compatible topics.
const BROKER: &str = "$SYS/broker";

/// Schedules and builds a node's `$SYS` statistics.
#[derive(Debug, Default)]
pub(crate) struct SysPublisher {
    /// Set if the node publishes its statistics.
    schedule: Option<SysPublishSchedule>,
    /// The most recently published `$SYS/broker` statistics.
    latest: Vec<Rc<Message>>,
}

#[derive(Debug)]
struct SysPublishSchedule {
    node: NodeId,
    period: Duration,
    started_at: Instant,
    is_due: bool,
}

impl SysPublisher {
    /// Schedules the `$SYS` statistics to be published now, and then once every `period`.
    pub(in crate::gateway) fn start(
        &mut self,
        node: NodeId,
        period: Duration,
        shared: &mut SharedGatewayState,
    ) {
        self.schedule = Some(SysPublishSchedule { node, period, started_at: shared.turn.now, is_due: false });
        shared.turn.timers.set(TimerKind::Report, shared.turn.now);
    }

    /// Marks the `$SYS` statistics as due to be published, and re-arms the timer for the next
    /// period.
    pub(in crate::gateway) fn on_timer(&mut self, shared: &mut SharedGatewayState) {
        let Some(schedule) = &mut self.schedule else { return };
        schedule.is_due = true;
        shared.turn.timers.set(TimerKind::Report, shared.turn.now + schedule.period);
    }

    /// Whether the `$SYS` statistics are due to be published. Returns true once in each period.
    pub(in crate::gateway) fn take_due(&mut self) -> bool {
        self.schedule.as_mut().is_some_and(|schedule| std::mem::take(&mut schedule.is_due))
    }

    /// Builds the `$SYS/brokers/NODE` statistics, as one message for each value.
    pub(in crate::gateway) fn report(
        &self,
        conns: &ConnectionTable,
        shared: &SharedGatewayState,
        totals: LedShardTotals,
    ) -> Vec<Message> {
        let Some(schedule) = &self.schedule else { return Vec::new() };
        let uptime_s = self.uptime_s(shared.turn.now);
        let traffic = shared.turn.stats.clients();
        let values = [
            ("version", concat!("quorate ", env!("CARGO_PKG_VERSION")).to_owned()),
            ("uptime", uptime_s.to_string()),
            ("clients/connected", conns.client_count().to_string()),
            ("publish/messages/received", traffic.messages_received.to_string()),
            ("publish/messages/sent", traffic.messages_sent.to_string()),
            ("publish/messages/dropped", shared.turn.stats.publishes_dropped().to_string()),
            ("bytes/received", traffic.bytes_received.to_string()),
            ("bytes/sent", traffic.bytes_sent.to_string()),
            ("shards/led", totals.shards.to_string()),
            ("sessions", totals.sessions.to_string()),
            ("store/messages", totals.messages.to_string()),
        ];
        let expires_at = Some(shared.turn.wall + schedule.period * EXPIRY_PERIODS);
        let topic = |name| format!("{RESERVED}/brokers/{}/{name}", schedule.node);
        values.into_iter().map(|(name, value)| sys_message(topic(name), value, expires_at)).collect()
    }

    /// Updates the `$SYS/broker` statistics.
    pub(super) fn update_latest(
        &mut self,
        conns: &ConnectionTable,
        shared: &SharedGatewayState,
        totals: LedShardTotals,
    ) {
        let traffic = shared.turn.stats.clients();
        let connected = conns.client_count();
        let local: usize = conns.clients().map(|(_, client)| client.subscriptions.len()).sum();
        let uptime_s = self.uptime_s(shared.turn.now);
        let values = [
            ("version", concat!("quorate ", env!("CARGO_PKG_VERSION")).to_owned()),
            ("uptime", format!("{uptime_s} seconds")),
            ("clients/connected", connected.to_string()),
            ("clients/active", connected.to_string()),
            ("clients/disconnected", totals.away.to_string()),
            ("clients/inactive", totals.away.to_string()),
            ("clients/total", (connected + totals.away).to_string()),
            ("messages/received", traffic.packets_received.to_string()),
            ("messages/sent", traffic.packets_sent.to_string()),
            ("messages/stored", totals.messages.to_string()),
            ("store/messages/count", totals.messages.to_string()),
            ("retained messages/count", totals.retained.to_string()),
            ("subscriptions/count", (local + totals.subscriptions).to_string()),
            ("publish/messages/received", traffic.messages_received.to_string()),
            ("publish/messages/sent", traffic.messages_sent.to_string()),
            ("publish/messages/dropped", shared.turn.stats.publishes_dropped().to_string()),
            ("bytes/received", traffic.bytes_received.to_string()),
            ("bytes/sent", traffic.bytes_sent.to_string()),
        ];
        let messages =
            values.into_iter().map(|(name, value)| sys_message(format!("{BROKER}/{name}"), value, None));
        self.latest = messages.map(Rc::new).collect();
    }

    /// Sends a client the latest `$SYS/broker` statistics that match `filter`, or that match any of
    /// its subscriptions if `filter` is `None`.
    pub(super) fn send_latest(&self, client: &mut ClientHandle<'_>, filter: Option<&TopicFilter>) {
        for message in &self.latest {
            let is_match = |filter: &TopicFilter| filter.matches(&message.topic);
            let is_subscribed = match filter {
                Some(filter) => is_match(filter),
                None => client
                    .conn
                    .connected()
                    .is_some_and(|connected| connected.cold.sys_filters.iter().any(is_match)),
            };
            if is_subscribed {
                let options = DeliveryOptions { qos: QoS::AtMostOnce, retain: filter.is_some(), ids: &[] };
                client.deliver(&mut LiveMessage::owned(message), options);
            }
        }
    }

    /// Returns the seconds since the periodic `$SYS` statistics were started, or 0 if they are
    /// disabled.
    fn uptime_s(&self, now: Instant) -> u64 {
        self.schedule.as_ref().map_or(0, |schedule| now.saturating_since(schedule.started_at).as_secs())
    }
}

/// Builds a broker-generated retained QoS 0 message.
fn sys_message(topic: String, value: String, expires_at: Option<WallTime>) -> Message {
    let topic = TopicName::of_parsed(topic.into());
    Message { retain: true, expires_at, ..Message::new(topic, value.into(), QoS::AtMostOnce) }
}

/// Whether `filter` is a non-shared filter that can match topics under `$SYS/broker`.
pub(crate) fn matches_sys_broker(filter: &TopicFilter) -> bool {
    let mut levels = filter.levels();
    let begins = levels.next() == Some("$SYS") && matches!(levels.next(), Some("broker" | "+" | "#"));
    begins && filter.share().is_none()
}

#[cfg(test)]
mod tests {
    use super::{TopicFilter, matches_sys_broker};
    use bytestring::ByteString;

    #[test]
    fn recognizes_filters_that_match_sys_broker() {
        let cases = [
            ("$SYS/#", true),
            ("$SYS/broker/#", true),
            ("$SYS/broker/uptime", true),
            ("$SYS/+/uptime", true),
            ("$SYS/brokers/1/#", false),
            ("$SYS", false),
            ("#", false),
            ("+/broker/#", false),
            ("$share/g/$SYS/broker/#", false),
        ];
        for (text, expected) in cases {
            let filter = TopicFilter::parse(&ByteString::from(text)).expect("valid");
            assert_eq!(matches_sys_broker(&filter), expected, "{text}");
        }
    }
}
