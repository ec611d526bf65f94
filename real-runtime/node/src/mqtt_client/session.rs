//! A client's session state, which outlives its connections. It does no I/O. \[MQTT-4.1\]

use broker_core::codec::packet::{Ack, Publish};
use broker_core::codec::{Packet, QoS, ReasonCode};
use broker_core::ids::PacketId;
use std::collections::{BTreeSet, VecDeque};
use std::io;

/// The sending half of a session. It numbers its messages from 0.
///
/// On each new connection, send the packets of [`Self::resend`]. Then [publish](Self::publish) while the
/// window [has room](Self::has_room), and pass the broker's answers to [`Self::acknowledge`].
#[derive(Debug)]
pub struct Publisher {
    identifiers: u16,
    published: u64,
    /// The number of each incomplete message, and its latest packet: PUBLISH or PUBREL. The oldest is first.
    in_flight: VecDeque<(u64, Packet)>,
}

impl Default for Publisher {
    fn default() -> Self {
        Publisher::with_identifiers(u16::MAX - 1)
    }
}

impl Publisher {
    /// A publisher that cycles through this many packet identifiers. Identifier 1 is left to SUBSCRIBE.
    pub fn with_identifiers(identifiers: u16) -> Self {
        Publisher { identifiers, published: 0, in_flight: VecDeque::new() }
    }

    /// The number of the next message.
    pub fn published(&self) -> u64 {
        self.published
    }

    /// Whether all messages are complete.
    pub fn is_idle(&self) -> bool {
        self.in_flight.is_empty()
    }

    /// Whether the next message lies in a sliding `window` that begins at the oldest incomplete message.
    pub fn has_room(&self, window: u16) -> bool {
        self.in_flight.front().is_none_or(|(oldest, _)| self.published - oldest < window.into())
    }

    /// Assigns a packet identifier unless the QoS is 0, and returns the packet to send.
    pub fn publish(&mut self, message: Publish) -> Packet {
        assert!(self.has_room(self.identifiers), "the next packet identifier is still in use");
        let id = self.id_of(self.published).filter(|_| message.qos != QoS::AtMostOnce);
        let packet = Packet::Publish(Publish { id, ..message });
        self.in_flight.extend(id.map(|_| (self.published, packet.clone())));
        self.published += 1;
        packet
    }

    /// The unanswered packets, in their original order. A resumed session sets `dup`. \[MQTT-4.4.0-1\]
    pub fn resend(&self, dup: bool) -> impl Iterator<Item = Packet> {
        self.in_flight.iter().map(move |(_, packet)| match packet.clone() {
            Packet::Publish(message) => Packet::Publish(Publish { dup, ..message }),
            release => release,
        })
    }

    /// Returns the number of the message that `answer` acknowledges, and for a PUBREC the PUBREL to send.
    ///
    /// # Errors
    /// If `answer` is a refusal, matches no message, or overtakes an earlier answer. \[MQTT-4.6.0-2, -3\]
    pub fn acknowledge(&mut self, answer: &Packet) -> io::Result<(u64, Option<Packet>)> {
        let unexpected = || io::Error::other(format!("a publish was answered with {answer:?}"));
        let (Packet::PubAck(ack) | Packet::PubRec(ack) | Packet::PubComp(ack)) = answer else {
            return Err(unexpected());
        };
        let index = self.in_flight.iter().position(|(number, _)| self.id_of(*number) == Some(ack.id));
        let index = index.ok_or_else(unexpected)?;
        let is_oldest = |qos| {
            let has_qos =
                |(_, sent): &(u64, Packet)| matches!(sent, Packet::Publish(sent) if sent.qos == qos);
            self.in_flight.iter().position(has_qos) == Some(index)
        };
        let number = self.in_flight[index].0;
        let is_released = matches!(self.in_flight[index].1, Packet::PubRel(_));
        match answer {
            // Packet Identifier Not Found also completes the exchange: an earlier PUBCOMP was lost.
            Packet::PubComp(_) if is_released => {}
            _ if ack.reason.is_error() => return Err(unexpected()),
            Packet::PubAck(_) if is_oldest(QoS::AtLeastOnce) => {}
            // A broker may repeat its PUBREC after a reconnect.
            Packet::PubRec(_) if is_released || is_oldest(QoS::ExactlyOnce) => {
                let release = Packet::PubRel(Ack::new(ack.id, ReasonCode::Success));
                self.in_flight[index].1 = release.clone();
                return Ok((number, Some(release)));
            }
            _ => return Err(unexpected()),
        }
        self.in_flight.remove(index);
        Ok((number, None))
    }

    fn id_of(&self, number: u64) -> Option<PacketId> {
        PacketId::new((number % u64::from(self.identifiers)) as u16 + 2)
    }
}

/// The receiving half of a session. Pass it each packet, and send the packet's [`acknowledgement`].
#[derive(Debug, Default)]
pub struct Subscriber {
    /// The QoS 2 messages that await PUBREL.
    unreleased: BTreeSet<PacketId>,
}

impl Subscriber {
    /// Returns the message in `packet`, unless it repeats a QoS 2 message. \[MQTT-4.3.3-2\]
    pub fn receive<'a>(&mut self, packet: &'a Packet) -> Option<&'a Publish> {
        if let Packet::PubRel(release) = packet {
            self.unreleased.remove(&release.id);
        }
        let Packet::Publish(message) = packet else { return None };
        let id = message.id.filter(|_| message.qos == QoS::ExactlyOnce);
        id.is_none_or(|id| self.unreleased.insert(id)).then_some(message)
    }
}

/// The PUBACK, PUBREC or PUBCOMP with which a subscriber answers `packet`.
#[inline]
pub fn acknowledgement(packet: &Packet) -> Option<Packet> {
    let ack = |id| Ack::new(id, ReasonCode::Success);
    match packet {
        Packet::Publish(Publish { qos: QoS::ExactlyOnce, id, .. }) => id.map(ack).map(Packet::PubRec),
        Packet::Publish(Publish { id, .. }) => id.map(ack).map(Packet::PubAck),
        Packet::PubRel(release) => Some(Packet::PubComp(ack(release.id))),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::{Publish, Publisher, QoS, Subscriber, acknowledgement};

    #[test]
    fn resumed_exchanges_complete_once_and_in_order() {
        let mut publisher = Publisher::with_identifiers(2);
        let mut subscriber = Subscriber::default();
        let message = Publish { qos: QoS::ExactlyOnce, ..Publish::new("topic", "payload") };
        let sent = [(); 2].map(|()| publisher.publish(message.clone()));
        assert!(sent.iter().all(|packet| subscriber.receive(packet).is_some()));
        let [first, second] = sent.each_ref().map(|packet| acknowledgement(packet).unwrap());
        assert!(publisher.acknowledge(&second).is_err());
        let release = publisher.acknowledge(&first).unwrap().1.unwrap();
        assert!(publisher.resend(false).eq([release.clone(), sent[1].clone()]));
        assert!(publisher.resend(true).all(|packet| subscriber.receive(&packet).is_none()));
        assert!(!publisher.has_room(2));
        assert_eq!(publisher.acknowledge(&acknowledgement(&release).unwrap()).unwrap(), (0, None));
        assert!(subscriber.receive(&publisher.publish(message)).is_some(), "the identifier is free again");
    }
}
