//! The statistics that a node publishes as retained messages under `$SYS/brokers/NODE/`.

use super::counters::{LeaderTotals, Reporting};
use crate::api::TimerKind;
use crate::base::ids::NodeId;
use crate::base::time::{Duration, WallTime};
use crate::codec::packet::{PublishProperties, QoS};
use crate::gateway::state::Gateway;
use crate::message::Message;
use crate::topic::TopicName;
use bytes::Bytes;
use bytestring::ByteString;

/// The first level of topics that are reserved for the broker.
const RESERVED: &str = "$SYS";
/// A retained value expires after this many reporting periods without an update.
const KEPT_PERIODS: u32 = 3;

/// Whether only the broker may publish to `topic`. As an exception within `$SYS`, a mosquitto
/// bridge may publish its state under `$SYS/broker/connection/`.
pub(crate) fn is_reserved(topic: &TopicName) -> bool {
    if !topic.is_dollar() || topic.levels().next() != Some(RESERVED) {
        return false;
    }
    let levels: Vec<&str> = topic.levels().skip(1).take(5).collect();
    !matches!(levels[..], ["broker", "connection", _, "state"])
}

impl Gateway {
    /// Publishes the counters now, and then once every `period`.
    pub fn report_every(&mut self, node: NodeId, period: Duration) {
        self.reporting = Some(Reporting { node, period, began: self.shared.now, is_due: false });
        self.shared.timers.set(TimerKind::Report, self.shared.now);
    }

    pub(crate) fn note_report_due(&mut self) {
        let Some(reporting) = &mut self.reporting else { return };
        reporting.is_due = true;
        self.shared.timers.set(TimerKind::Report, self.shared.now + reporting.period);
    }

    /// Whether a report is due. True once in each period.
    pub fn take_report_due(&mut self) -> bool {
        self.reporting.as_mut().is_some_and(|reporting| std::mem::take(&mut reporting.is_due))
    }

    /// The counters, as one message for each value.
    pub fn report(&self, led: LeaderTotals) -> Vec<Message> {
        let Some(reporting) = &self.reporting else { return Vec::new() };
        let uptime_s = self.uptime_s();
        let counts = &self.shared.counts;
        let values = [
            ("version", concat!("quorate ", env!("CARGO_PKG_VERSION")).to_owned()),
            ("uptime", uptime_s.to_string()),
            ("clients/connected", self.clients_connected().to_string()),
            ("publish/messages/received", counts.publishes_received.to_string()),
            ("publish/messages/sent", counts.publishes_sent.to_string()),
            ("publish/messages/dropped", self.publishes_dropped().to_string()),
            ("bytes/received", counts.bytes_received.to_string()),
            ("bytes/sent", counts.bytes_sent.to_string()),
            ("shards/led", led.shards.to_string()),
            ("sessions", led.sessions.to_string()),
            ("store/messages", led.messages.to_string()),
        ];
        let expires_at = Some(self.shared.wall + reporting.period * KEPT_PERIODS);
        let topic = |name| format!("{RESERVED}/brokers/{}/{name}", reporting.node);
        values.into_iter().map(|(name, value)| message(topic(name), value, expires_at)).collect()
    }

    /// Builds a broker-generated QoS 1 message, which is also queued for disconnected durable
    /// sessions.
    pub fn announcement(&self, topic: &TopicName, text: String) -> Message {
        let message = message(topic.as_str().to_owned(), text, None);
        Message { qos: QoS::AtLeastOnce, retain: false, ..message }
    }

    /// Seconds since the first report.
    pub(crate) fn uptime_s(&self) -> u64 {
        let began = self.reporting.as_ref().map_or(self.shared.now, |reporting| reporting.began);
        self.shared.now.saturating_since(began).as_secs()
    }
}

/// Builds a broker-generated retained QoS 0 message.
pub(crate) fn message(topic: String, value: String, expires_at: Option<WallTime>) -> Message {
    Message {
        topic: TopicName::of_parsed(ByteString::from(topic)),
        payload: Bytes::from(value),
        qos: QoS::AtMostOnce,
        retain: true,
        properties: PublishProperties::default(),
        publisher: ByteString::new(),
        expires_at,
    }
}
