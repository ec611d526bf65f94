//! A stand-in for a cluster: one broker, and nodes that relay their clients to it over the links
//! between nodes.
//!
//! The stand-in keeps every invariant, but does not survive the loss of its first node. That is enough to
//! test the network and the families, and to test that the checkers report no false violations.

use broker_core::broker::OpenOptions;
use broker_core::event::Event;
use broker_core::ids::{ConnId, NodeId, ShardId};
use broker_core::time::Instant;
use broker_core::wal::Recovered;
use broker_core::{Broker, Input, Output, Setup, TimerKind};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sim::BrokerFactory;
use std::collections::BTreeMap;

/// A DISCONNECT of MQTT 5.0 with 0x89, Server busy. The standard has no better reason code for a
/// node that cannot serve.
const BUSY: &[u8] = &[0xe0, 0x02, 0x89, 0x00];
/// The offset of the protocol level in a CONNECT, if the Remaining Length takes one byte or two.
const LEVEL_AT: [usize; 2] = [8, 9];

/// Opens the broker on the first node, and relays on the others.
#[derive(Clone, Copy, Debug)]
pub(super) struct RelayFactory {
    /// Plants a seeded bug that the checkers must find: a relay that has lost its link acknowledges
    /// QoS 1 by itself until the link is back.
    pub(super) acknowledges: bool,
}

impl BrokerFactory for RelayFactory {
    fn open(
        &self,
        options: OpenOptions,
        setup: Setup,
        recovered: Recovered,
        now: Instant,
    ) -> Result<Box<dyn Broker>, String> {
        let cluster = setup.cluster.clone().ok_or("a relay is a member of a cluster")?;
        // A joining node has no list of founding members. The first node is a founder in every scenario.
        let first = cluster.founders.keys().next().copied().unwrap_or(NodeId(1));
        if setup.node != first {
            return Ok(Box::new(RelayNode {
                first,
                acknowledges: self.acknowledges,
                up: false,
                conns: BTreeMap::new(),
                out: Vec::new(),
            }));
        }
        let alone = Setup { cluster: None, ..setup };
        let broker = broker_core::broker::open_with(options, alone, recovered, now);
        let broker = broker.map_err(|error| error.to_string())?;
        let leading = (0..cluster.shards).map(|shard| Event::Leading { shard: ShardId(shard), term: 1 });
        let out = leading.map(Output::Event).collect();
        Ok(Box::new(CentralNode { broker: Box::new(broker), relayed: BTreeMap::new(), out }))
    }
}

/// The frames between the relays and the first node.
#[derive(Debug, Serialize, Deserialize)]
enum RelayFrame {
    Opened { conn: ConnId, peer: String },
    Bytes { conn: ConnId, bytes: Vec<u8> },
    Taken { conn: ConnId, bytes: u64 },
    Closed { conn: ConnId },
    Read { conn: ConnId, on: bool },
}

impl RelayFrame {
    fn to(&self, peer: NodeId) -> Output {
        let frame = serde_json::to_vec(self).expect("a frame can be written");
        Output::SendPeer { peer, frame: frame.into() }
    }

    fn read(frame: &[u8]) -> RelayFrame {
        serde_json::from_slice(frame).expect("peers write frames")
    }
}

/// The first node, which runs the broker.
struct CentralNode {
    broker: Box<dyn Broker>,
    /// Connections that other nodes relay.
    relayed: BTreeMap<ConnId, NodeId>,
    out: Vec<Output>,
}

impl Broker for CentralNode {
    fn handle(&mut self, now: Instant, input: Input) {
        match input {
            Input::PeerUp { .. } => {}
            Input::PeerFrame { peer, frame } => match RelayFrame::read(&frame) {
                RelayFrame::Opened { conn, peer: address } => {
                    self.relayed.insert(conn, peer);
                    self.broker.handle(now, Input::ClientOpened { conn, peer: address });
                }
                RelayFrame::Bytes { conn, bytes } => {
                    self.broker.handle(now, Input::ClientBytes { conn, bytes: bytes.into() });
                }
                RelayFrame::Taken { conn, bytes } => {
                    let bytes = usize::try_from(bytes).expect("a length fits in the type");
                    self.broker.handle(now, Input::ClientSent { conn, bytes });
                }
                RelayFrame::Closed { conn } => {
                    self.relayed.remove(&conn);
                    self.broker.handle(now, Input::ClientClosed { conn });
                }
                RelayFrame::Read { .. } => unreachable!("a relay has no read flow control"),
            },
            Input::PeerDown { peer } => {
                let lost: Vec<ConnId> =
                    self.relayed.iter().filter(|(_, node)| **node == peer).map(|(conn, _)| *conn).collect();
                for conn in lost {
                    self.relayed.remove(&conn);
                    self.broker.handle(now, Input::ClientClosed { conn });
                }
            }
            input => self.broker.handle(now, input),
        }
    }

    fn drain(&mut self, out: &mut Vec<Output>) {
        out.append(&mut self.out);
        self.broker.drain(&mut self.out);
        for output in self.out.drain(..) {
            let node = match &output {
                Output::SendClient { conn, .. }
                | Output::CloseClient { conn }
                | Output::ReadClient { conn, .. } => self.relayed.get(conn).copied(),
                _ => None,
            };
            let Some(node) = node else {
                out.push(output);
                continue;
            };
            out.push(match output {
                Output::SendClient { conn, bytes } => {
                    RelayFrame::Bytes { conn, bytes: bytes.to_vec() }.to(node)
                }
                Output::ReadClient { conn, on } => RelayFrame::Read { conn, on }.to(node),
                Output::CloseClient { conn } => {
                    self.relayed.remove(&conn);
                    RelayFrame::Closed { conn }.to(node)
                }
                other => other,
            });
        }
    }

    sim::forward_broker!(
        broker: set_wall, deadline, set_room, snapshot_given_up, prove_user, proven_user, take_auth_requests,
        answer_auth, connected, set_permissions, set_rate_limits, set_auth_methods, set_memory
    );
}

/// Any other node, which relays its clients to the first one.
struct RelayNode {
    first: NodeId,
    acknowledges: bool,
    /// Whether there is a link to the first node.
    up: bool,
    /// The connections, with the first bytes of each. These bytes tell which version the client
    /// speaks.
    conns: BTreeMap<ConnId, Vec<u8>>,
    out: Vec<Output>,
}

impl RelayNode {
    fn pass(&mut self, frame: &RelayFrame) {
        self.out.push(frame.to(self.first));
    }

    fn close(&mut self, conn: ConnId) {
        let Some(begin) = self.conns.remove(&conn) else { return };
        if LEVEL_AT.iter().any(|at| begin.get(*at) == Some(&5)) {
            self.out.push(Output::SendClient { conn, bytes: Bytes::from_static(BUSY) });
        }
        self.out.push(Output::CloseClient { conn });
    }

    fn close_all(&mut self) {
        for conn in self.conns.keys().copied().collect::<Vec<_>>() {
            self.close(conn);
        }
    }
}

impl Broker for RelayNode {
    fn handle(&mut self, _: Instant, input: Input) {
        match input {
            Input::PeerUp { peer } if peer == self.first => {
                // The first node has forgotten the connections that were relayed over an earlier
                // link.
                self.close_all();
                self.up = true;
            }
            Input::PeerDown { peer } if peer == self.first => {
                self.up = false;
                if !self.acknowledges {
                    self.close_all();
                }
            }
            Input::Shutdown => self.close_all(),
            Input::ClientOpened { conn, peer } => {
                self.conns.insert(conn, Vec::new());
                if self.up { self.pass(&RelayFrame::Opened { conn, peer }) } else { self.close(conn) }
            }
            Input::ClientBytes { conn, bytes } if self.acknowledges && !self.up => {
                if let Some(id) = qos1_id(&bytes) {
                    let ack = [&[0x40, 0x02][..], &id].concat();
                    self.out.push(Output::SendClient { conn, bytes: ack.into() });
                }
            }
            Input::ClientBytes { conn, bytes } => {
                if let Some(begin) = self.conns.get_mut(&conn) {
                    begin.extend(bytes.iter().take(16_usize.saturating_sub(begin.len())));
                    self.pass(&RelayFrame::Bytes { conn, bytes: bytes.to_vec() });
                }
            }
            Input::ClientSent { conn, bytes } if self.conns.contains_key(&conn) => {
                self.pass(&RelayFrame::Taken { conn, bytes: bytes as u64 });
            }
            Input::ClientClosed { conn } if self.conns.remove(&conn).is_some() => {
                self.pass(&RelayFrame::Closed { conn });
            }
            Input::PeerFrame { frame, .. } => match RelayFrame::read(&frame) {
                RelayFrame::Bytes { conn, bytes } if self.conns.contains_key(&conn) => {
                    self.out.push(Output::SendClient { conn, bytes: bytes.into() });
                }
                RelayFrame::Read { conn, on } if self.conns.contains_key(&conn) => {
                    self.out.push(Output::ReadClient { conn, on });
                }
                RelayFrame::Closed { conn } if self.conns.remove(&conn).is_some() => {
                    self.out.push(Output::CloseClient { conn });
                }
                _ => {}
            },
            _ => {}
        }
    }

    fn drain(&mut self, out: &mut Vec<Output>) {
        out.append(&mut self.out);
    }

    fn deadline(&self) -> Option<(Instant, TimerKind)> {
        None
    }
}

/// The packet identifier, if `bytes` begin with a PUBLISH with QoS 1 and without DUP and RETAIN.
fn qos1_id(bytes: &[u8]) -> Option<[u8; 2]> {
    let rest = bytes.strip_prefix(&[0x32])?;
    let length = rest.iter().position(|byte| *byte < 0x80)? + 1;
    let (topic, rest) = rest.get(length..)?.split_first_chunk::<2>()?;
    rest.get(usize::from(u16::from_be_bytes(*topic))..)?.first_chunk().copied()
}
