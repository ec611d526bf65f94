//! Mosquitto-compatible statistics under `$SYS/broker/...`. In a cluster, each node publishes its
//! own values to its local clients only. These messages are not persisted.

use super::counters::LeaderTotals;
use super::sys_report::message;
use crate::base::ids::ConnId;
use crate::codec::packet::QoS;
use crate::gateway::connection::Conn;
use crate::gateway::outbound::deliver::{DeliveryOptions, Live};
use crate::gateway::state::Gateway;
use crate::message::Message;
use crate::topic::TopicFilter;
use std::rc::Rc;

/// The common prefix of the statistics topics.
const BROKER: &str = "$SYS/broker";

/// Whether `filter` is a non-shared filter that can match topics under `$SYS/broker`.
pub(crate) fn is_monitor(filter: &TopicFilter) -> bool {
    let mut levels = filter.levels();
    let begins = levels.next() == Some("$SYS") && matches!(levels.next(), Some("broker" | "+" | "#"));
    begins && filter.share().is_none()
}

impl Gateway {
    /// Publishes this node's statistics to the local clients that subscribe to them.
    pub fn tell_monitors(&mut self, led: LeaderTotals) {
        self.told = self.values(led).into_iter().map(Rc::new).collect();
        let monitors = self
            .conns
            .iter()
            .filter(|(_, conn)| conn.link().is_some_and(|link| !link.rare.monitors.is_empty()));
        let monitors: Vec<ConnId> = monitors.map(|(id, _)| *id).collect();
        for id in monitors {
            self.tell(id, None);
        }
    }

    /// Sends a client the latest statistics that match `filter`, or that match any of its
    /// subscriptions if `filter` is `None`.
    pub(crate) fn tell(&mut self, id: ConnId, filter: Option<&TopicFilter>) {
        let told = std::mem::take(&mut self.told);
        let watched = self
            .conns
            .get(&id)
            .and_then(Conn::link)
            .map(|link| link.rare.monitors.clone())
            .unwrap_or_default();
        for message in &told {
            let wanted = match filter {
                Some(filter) => filter.matches(&message.topic),
                None => watched.iter().any(|filter| filter.matches(&message.topic)),
            };
            if wanted && let Some(mut client) = self.client(id) {
                let wish = DeliveryOptions { qos: QoS::AtMostOnce, retain: filter.is_some(), ids: &[] };
                client.deliver(&mut Live::kept(message), wish);
            }
        }
        self.told = told;
    }

    /// Sends the latest values to a client that has just subscribed, after its SUBACK.
    pub(crate) fn send_initial_statistics(&mut self, id: ConnId) {
        let link = self.conns.get_mut(&id).and_then(Conn::link_mut);
        let Some(link) = link.filter(|link| !link.rare.new_monitors.is_empty()) else { return };
        for filter in link.rare.new_monitors.take() {
            self.tell(id, Some(&filter));
        }
    }

    fn values(&self, led: LeaderTotals) -> Vec<Message> {
        let counts = &self.shared.counts;
        let connected = self.clients_connected();
        let local: usize = self
            .conns
            .values()
            .filter(|conn| !conn.is_node)
            .filter_map(Conn::link)
            .map(|link| link.subscriptions.len())
            .sum();
        let uptime_s = self.uptime_s();
        let values = [
            ("version", concat!("quorate ", env!("CARGO_PKG_VERSION")).to_owned()),
            ("uptime", format!("{uptime_s} seconds")),
            ("clients/connected", connected.to_string()),
            ("clients/active", connected.to_string()),
            ("clients/disconnected", led.away.to_string()),
            ("clients/inactive", led.away.to_string()),
            ("clients/total", (connected + led.away).to_string()),
            ("messages/received", counts.packets_received.to_string()),
            ("messages/sent", counts.packets_sent.to_string()),
            ("messages/stored", led.messages.to_string()),
            ("store/messages/count", led.messages.to_string()),
            ("retained messages/count", led.retained.to_string()),
            ("subscriptions/count", (local + led.subscriptions).to_string()),
            ("publish/messages/received", counts.publishes_received.to_string()),
            ("publish/messages/sent", counts.publishes_sent.to_string()),
            ("publish/messages/dropped", self.publishes_dropped().to_string()),
            ("bytes/received", counts.bytes_received.to_string()),
            ("bytes/sent", counts.bytes_sent.to_string()),
        ];
        values.into_iter().map(|(name, value)| message(format!("{BROKER}/{name}"), value, None)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{TopicFilter, is_monitor};
    use bytestring::ByteString;

    #[test]
    fn monitor_filters_are_those_that_match_sys_broker() {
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
            assert_eq!(is_monitor(&filter), expected, "{text}");
        }
    }
}
