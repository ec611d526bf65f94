//! A publisher and a subscriber of numbered messages, whose losses the outcome ledger decides. Both clients
//! have persistent sessions, and resume them as MQTT specifies. \[MQTT-4.4\]

use crate::client::refusal;
use crate::{Client, ConnectExt as _, TIMEOUT, block_on};
use broker_core::codec::packet::{Connect, Publish};
use broker_core::codec::{QoS, Version};
use quorate_ledger::{ArrivalOrder, SequenceTracker};
use quorate_loadgen::{ClientEvent, ClientTiming, ConnectionError, WorkloadClient};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::Instant;

/// The maximum number of messages that a publisher has in flight.
const WINDOW: u16 = 16;

/// The number of packet identifiers that a publisher cycles through. It is small, so that an identifier that
/// the broker has failed to release is soon reused.
const IDENTIFIERS: u16 = 40;

/// The payload of a publisher's last message.
const END: &str = "end";

/// A publisher of the messages 0, 1, 2 ... and `end` to one topic, with a session that persists.
#[derive(Debug)]
pub struct NumberedPublisher {
    version: Version,
    topic: &'static str,
    qos: QoS,
    sent: u64,
    has_ended: bool,
    acknowledged: BTreeSet<u64>,
}

impl NumberedPublisher {
    /// A publisher that has sent nothing yet. Its client identifier is the topic, and `qos` is 1 or 2.
    pub fn new(version: Version, topic: &'static str, qos: QoS) -> Self {
        NumberedPublisher { version, topic, qos, sent: 0, has_ended: false, acknowledged: BTreeSet::new() }
    }

    /// Connects to `address`, and publishes until `continues` returns false. Then publishes the last message,
    /// and waits for all acknowledgements.
    ///
    /// # Errors
    /// If the connection ends, or the broker violates the protocol.
    pub fn run(&mut self, address: SocketAddr, continues: impl FnMut() -> bool) -> io::Result<()> {
        block_on(self.resume(self.session().at(address), Duration::ZERO, continues, || {}))
    }

    pub(crate) fn session(&self) -> Session {
        Session::new(self.version, self.topic, false)
    }

    /// Like [`NumberedPublisher::run`], with an `interval` between the messages. Calls `acknowledged` for
    /// each message. It can be repeated after a failure.
    pub(crate) async fn resume(
        &mut self,
        session: &mut Session,
        interval: Duration,
        mut continues: impl FnMut() -> bool,
        mut acknowledged: impl FnMut(),
    ) -> io::Result<()> {
        let mut due = Instant::now();
        while !(self.has_ended && session.client.is_idle()) {
            let timer = (!self.has_ended && session.client.has_room(WINDOW)).then_some(due);
            match session.next_event(timer).await? {
                ClientEvent::Timer => {
                    self.has_ended = !continues();
                    let payload = if self.has_ended { END.to_owned() } else { self.sent.to_string() };
                    session.client.publish(Publish { qos: self.qos, ..Publish::new(self.topic, payload) });
                    self.sent += u64::from(!self.has_ended);
                    due = Instant::now() + interval;
                }
                ClientEvent::Acknowledged { number, is_complete: true } => {
                    self.acknowledged.extend((number < self.sent).then_some(number));
                    acknowledged();
                }
                ClientEvent::Message(message) => {
                    return Err(io::Error::other(format!("a publisher has received {message:?}")));
                }
                _ => {}
            }
        }
        session.client.disconnect().await
    }

    /// The topic of the messages.
    pub fn topic(&self) -> &'static str {
        self.topic
    }

    /// The QoS of the messages.
    pub fn qos(&self) -> QoS {
        self.qos
    }

    /// The messages that were acknowledged.
    pub fn acknowledged(&self) -> &BTreeSet<u64> {
        &self.acknowledged
    }

    /// The number of messages sent, acknowledged or not.
    pub fn sent(&self) -> u64 {
        self.sent
    }

    /// Describes the losses, duplicates and reorderings among the `received` numbers.
    pub fn violations(&self, received: &[u64]) -> Vec<String> {
        violations(self.qos, self.sent, &self.acknowledged, received)
    }

    /// Asserts that all messages are acknowledged.
    pub fn assert_acknowledged(&self) {
        assert_eq!(
            self.acknowledged.len() as u64,
            self.sent,
            "some messages are still unacknowledged at the end"
        );
    }

    /// Asserts that all messages are acknowledged, and that `subscriber` has no violations.
    pub fn assert_delivered(&self, subscriber: &NumberedSubscriber) {
        let found = self.violations(subscriber.received(self.topic));
        assert!(
            found.is_empty(),
            "{} to {}, {} sent: {found:#?}",
            self.topic,
            subscriber.client_id,
            self.sent
        );
        self.assert_acknowledged();
    }
}

/// A subscriber to some topics with QoS 2, with a session that persists.
#[derive(Debug)]
pub struct NumberedSubscriber {
    version: Version,
    client_id: &'static str,
    received: BTreeMap<String, Vec<u64>>,
    ended: BTreeSet<String>,
}

impl NumberedSubscriber {
    /// Subscribes to `filters`, and disconnects. Retries while the broker is unavailable.
    pub fn subscribe(
        address: SocketAddr,
        version: Version,
        client_id: &'static str,
        filters: &[&str],
    ) -> Self {
        let connect = Connect::new(version, client_id).durable();
        Client::when_available(address, &connect).accepted().subscribe_at(QoS::ExactlyOnce, filters);
        NumberedSubscriber { version, client_id, received: BTreeMap::new(), ended: BTreeSet::new() }
    }

    /// Resumes the session at `address`, and receives until `publishers` publishers have sent their last
    /// message.
    ///
    /// # Errors
    /// If the connection ends, or the broker violates the protocol.
    pub fn run(&mut self, address: SocketAddr, publishers: usize) -> io::Result<()> {
        block_on(self.resume(self.session().at(address), publishers, TIMEOUT, || {}))
    }

    pub(crate) fn session(&self) -> Session {
        Session::new(self.version, self.client_id, true)
    }

    /// Like [`NumberedSubscriber::run`], with the longest wait for a message. Calls `received` for each
    /// message. It can be repeated after a failure.
    pub(crate) async fn resume(
        &mut self,
        session: &mut Session,
        publishers: usize,
        silence_max: Duration,
        mut received: impl FnMut(),
    ) -> io::Result<()> {
        while self.ended.len() < publishers || !session.client.is_connected() {
            match session.next_event(Some(Instant::now() + silence_max)).await? {
                ClientEvent::Message(message) => {
                    received();
                    self.record(&message)?;
                }
                ClientEvent::Timer => return Err(io::Error::other("no message has arrived in time")),
                _ => {}
            }
        }
        session.client.disconnect().await
    }

    /// The numbers that were received on `topic`, in order.
    pub fn received(&self, topic: &str) -> &[u64] {
        self.received.get(topic).map_or(&[], Vec::as_slice)
    }

    fn record(&mut self, publish: &Publish) -> io::Result<()> {
        let text = String::from_utf8_lossy(&publish.payload);
        if text == END {
            self.ended.insert(publish.topic.to_string());
        } else {
            let number =
                text.parse().map_err(|_| io::Error::other(format!("no publisher sent {publish:?}")))?;
            self.received.entry(publish.topic.to_string()).or_default().push(number);
        }
        Ok(())
    }
}

/// A persistent session, which the broker must not lose.
#[derive(Debug)]
pub(crate) struct Session {
    client: WorkloadClient,
    exists: bool,
}

impl Session {
    fn new(version: Version, client_id: &str, exists: bool) -> Self {
        let timing =
            ClientTiming { ack_timeout: Some(TIMEOUT), ..ClientTiming::new(TIMEOUT, Duration::ZERO) };
        let client = WorkloadClient::new(Connect::new(version, client_id).durable(), Vec::new(), 0, timing);
        Session { client: client.with_identifiers(IDENTIFIERS), exists }
    }

    /// Selects the node of the next connection.
    pub(crate) fn at(&mut self, address: SocketAddr) -> &mut Self {
        self.client.endpoints = vec![address.into()];
        self
    }

    /// Fails at the end of a connection, so that the test chooses the next node.
    async fn next_event(&mut self, timer: Option<Instant>) -> io::Result<ClientEvent> {
        let event = self.client.next_event(timer).await;
        match event {
            ClientEvent::ConnectFailed(error) | ClientEvent::Disconnected(error) => Err(match error {
                ConnectionError::Io(error) => error,
                ConnectionError::Refused(reason) => refusal(reason),
                ConnectionError::UnexpectedPacket(_) => io::Error::other(error.to_string()),
            }),
            ClientEvent::Connected { session_present: false } if self.exists => {
                Err(io::Error::other(format!("the session of {} is gone", self.client.connect.client_id)))
            }
            event => {
                self.exists |= self.client.is_connected();
                Ok(event)
            }
        }
    }
}

/// Describes the violations in `received`: an acknowledged number is missing, a number was never sent, first
/// arrivals are out of order \[MQTT-4.6.0-2, -3\], or a QoS 2 number is duplicated. \[MQTT-4.3.3\]
fn violations(qos: QoS, sent: u64, acknowledged: &BTreeSet<u64>, received: &[u64]) -> Vec<String> {
    let mut found = Vec::new();
    let mut sequence = SequenceTracker::default();
    for &number in received {
        if number >= sent {
            found.push(format!("{number} was received but never sent"));
        }
        match sequence.receive(number) {
            ArrivalOrder::Duplicate if qos == QoS::ExactlyOnce => {
                found.push(format!("{number} was received twice"));
            }
            ArrivalOrder::Late => {
                found.push(format!("{number} was first received after {}", sequence.end() - 1));
            }
            ArrivalOrder::Newest | ArrivalOrder::Duplicate => {}
        }
    }
    let lost = sequence.missing(0..sent).flatten().filter(|number| acknowledged.contains(number));
    found.extend(lost.map(|number| format!("{number} was acknowledged but never received")));
    found
}

#[cfg(test)]
mod tests {
    use super::{QoS, violations};
    use std::collections::BTreeSet;

    #[test]
    fn each_kind_of_violation_is_reported() {
        let acknowledged = BTreeSet::from([0, 1, 2]);
        let check = |qos, received: &[u64]| violations(qos, 4, &acknowledged, received);
        assert!(check(QoS::ExactlyOnce, &[0, 1, 2, 3]).is_empty());
        assert!(
            check(QoS::ExactlyOnce, &[0, 1, 2]).is_empty(),
            "message 3 was not acknowledged, so it may be missing"
        );
        assert!(check(QoS::AtLeastOnce, &[0, 1, 0, 1, 2]).is_empty(), "QoS 1 may be duplicated");
        assert_eq!(check(QoS::ExactlyOnce, &[0, 1, 1, 2]), ["1 was received twice"]);
        assert_eq!(check(QoS::AtLeastOnce, &[0, 2]), ["1 was acknowledged but never received"]);
        assert_eq!(check(QoS::AtLeastOnce, &[0, 2, 1]), ["1 was first received after 2"]);
        assert_eq!(check(QoS::AtLeastOnce, &[0, 1, 2, 4]), ["4 was received but never sent"]);
    }
}
