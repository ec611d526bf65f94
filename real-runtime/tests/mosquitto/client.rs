//! An MQTT client that acknowledges nothing by itself, so that a test can leave exchanges open.

use crate::support::{LONG, dial};
use broker_core::codec::packet::Publish;
use broker_core::codec::{Frame, Packet, QoS, Version, decode, encode};
use broker_core::ids::PacketId;
use bytes::{Bytes, BytesMut};
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::channel;
use std::thread;

pub(super) const PUBACK: u8 = 0x40;
pub(super) const PUBREC: u8 = 0x50;
pub(super) const PUBREL: u8 = 0x62;
pub(super) const PUBCOMP: u8 = 0x70;
const PUBLISH: u8 = 0x30;

pub(super) struct Client {
    stream: TcpStream,
    version: Version,
    /// Session Present and the reason code of CONNACK.
    pub(super) connack: [u8; 2],
    /// The messages that arrived while the client waited for an answer.
    pub(super) inbox: Vec<Publish>,
}

impl Client {
    /// Connects with the password `secret`. A durable MQTT 5.0 session lasts 65,536 seconds.
    pub(super) fn connect(
        address: SocketAddr,
        version: Version,
        id: &str,
        user: Option<&str>,
        is_durable: bool,
    ) -> Self {
        let mut client = Client { stream: dial(address), version, connack: [0; 2], inbox: Vec::new() };
        client.stream.set_nodelay(true).expect("a TCP socket");
        let flags = u8::from(!is_durable) << 1 | if user.is_some() { 0xC0 } else { 0 };
        let header = [if version == Version::V5 { 5 } else { 4 }, flags, 0, 60];
        let login = user.map(|user| [string(user), string("secret")].concat()).unwrap_or_default();
        let expiry = client.properties(&[0x11, 0, is_durable.into(), 0, 0]);
        client.send(0x10, &[&string("MQTT"), &header, &expiry, &string(id), &login]);
        let answer = client.answer(0x20);
        Client { connack: [answer[0], answer[1]], ..client }
    }

    /// Acts as the remote broker of an MQTT 3.1.1 bridge, with a session for it.
    pub(super) fn accept(listener: TcpListener) -> Self {
        let (sender, accepted) = channel();
        thread::spawn(move || sender.send(listener.accept()));
        let (stream, _) = accepted.recv_timeout(LONG).expect("the bridge connects").expect("a socket");
        stream.set_read_timeout(Some(LONG)).expect("a duration");
        let mut remote = Client { stream, version: Version::V3, connack: [1, 0], inbox: Vec::new() };
        remote.answer(0x10);
        remote.send(0x20, &[&[1, 0]]);
        remote
    }

    /// Subscribes, in MQTT 5.0 with the subscription identifier 7. Returns whether that is allowed.
    pub(super) fn subscribe(&mut self, filter: &str, options: u8) -> bool {
        self.send(0x82, &[&[0, 1], &self.properties(&[0x0B, 7]), &string(filter), &[options]]);
        self.answer(0x90).last().is_some_and(|code| *code < 0x80)
    }

    pub(super) fn unsubscribe(&mut self, filter: &str) {
        self.send(0xA2, &[&[0, 1], &self.properties(&[]), &string(filter)]);
        self.answer(0xB0);
    }

    /// Publishes, and waits for PUBACK or PUBREC. Returns whether the message was accepted.
    pub(super) fn publish(&mut self, message: Publish) -> bool {
        let (kind, mut bytes) =
            (if message.qos == QoS::ExactlyOnce { PUBREC } else { PUBACK }, BytesMut::new());
        encode(self.version, &Packet::Publish(message), &mut bytes);
        self.stream.write_all(&bytes).expect("connected");
        self.answer(kind).get(2).is_none_or(|code| *code < 0x80)
    }

    /// Completes the QoS 2 publish of a [`message`].
    pub(super) fn release(&mut self) {
        self.send(PUBREL, &[&[0, 9]]);
        assert_eq!(self.answer(PUBCOMP)[..], [0, 9]);
    }

    pub(super) fn ping(&mut self) {
        self.send(0xC0, &[]);
        self.answer(0xD0);
    }

    /// Returns when the broker has closed the connection.
    pub(super) fn disconnect(mut self) {
        self.send(0xE0, &[]);
        self.stream.read_to_end(&mut Vec::new()).expect("an orderly end");
    }

    pub(super) fn receive(&mut self) -> Publish {
        if self.inbox.is_empty() {
            self.answer(PUBLISH);
        }
        self.inbox.remove(0)
    }

    pub(super) fn send(&mut self, kind: u8, parts: &[&[u8]]) {
        let body = parts.concat();
        assert!(body.len() < 0x80, "short packets only");
        self.stream.write_all(&[&[kind, body.len() as u8], &body[..]].concat()).expect("connected");
    }

    /// The body of the next packet of type `kind`. Only messages may precede it.
    pub(super) fn answer(&mut self, kind: u8) -> Bytes {
        loop {
            let mut packet = vec![0; 2];
            self.stream.read_exact(&mut packet).expect("a packet");
            assert!(packet[1] < 0x80, "short packets only");
            packet.resize(2 + usize::from(packet[1]), 0);
            self.stream.read_exact(&mut packet[2..]).expect("the whole packet");
            let packet = Bytes::from(packet);
            match Frame::whole(&packet).and_then(|frame| decode(self.version, frame)).expect("a valid packet")
            {
                Packet::Publish(message) => self.inbox.push(message),
                other => assert_eq!(packet[0], kind, "{other:?}"),
            }
            if packet[0] >> 4 == kind >> 4 {
                return packet.slice(2..);
            }
        }
    }

    fn properties(&self, list: &[u8]) -> Vec<u8> {
        if self.version == Version::V5 { [&[list.len() as u8], list].concat() } else { Vec::new() }
    }
}

/// A QoS 1 message with the packet identifier 9.
pub(super) fn message(topic: &str, payload: &str) -> Publish {
    Publish { qos: QoS::AtLeastOnce, id: PacketId::new(9), ..Publish::new(topic, payload.to_owned()) }
}

fn string(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}
