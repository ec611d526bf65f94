//! A stub core. It only exchanges frames with its peers, and logs the link events that it receives.
//!
//! Every frame carries the boot epoch of its sender, the connection number in that epoch, and the
//! sequence number on that connection.

use broker_core::event::Event;
use broker_core::ids::{NodeId, ShardId};
use broker_core::time::{Duration, Instant};
use broker_core::{Broker, ClusterSetup, Input, Output, Setup, TimerKind};
use bytes::Bytes;
use sim::BrokerFactory;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

/// The interval at which the stub sends a frame to each peer.
const SEND_INTERVAL: Duration = Duration::from_millis(20);

/// The contents of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TestFrame {
    /// The number of times that the sender has started.
    pub(crate) epoch: u32,
    /// The number of connections that the sender has had to this peer since the sender last started.
    pub(crate) link: u32,
    /// The number of frames sent earlier on this connection.
    pub(crate) number: u32,
}

/// A link event that a process received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LinkEvent {
    /// The link came up.
    Up,
    /// The link went down.
    Down,
    /// A frame.
    Frame(TestFrame),
}

/// A received event: the receiving node, its boot epoch, its local time, the peer, and the event.
pub(crate) type LoggedEvent = (NodeId, u32, Instant, NodeId, LinkEvent);

/// The events that all processes received, and the number of starts of each node.
#[derive(Debug, Default)]
pub(crate) struct EventLog {
    /// The events, in the order of arrival.
    pub(crate) received: Vec<LoggedEvent>,
    /// Starts by node.
    pub(crate) starts: BTreeMap<NodeId, u32>,
    /// The cluster configuration that each process started with.
    pub(crate) setups: Vec<ClusterSetup>,
}

/// Returns a factory for stub broker cores, and the log in which they record link events.
pub(crate) fn stub_cores() -> (impl BrokerFactory, Rc<RefCell<EventLog>>) {
    let log = Rc::new(RefCell::new(EventLog::default()));
    let shared = Rc::clone(&log);
    let open = move |_options, setup: Setup, _recovered, now| {
        let epoch = {
            let mut log = shared.borrow_mut();
            log.setups.push(setup.cluster.ok_or("no cluster")?);
            let epoch = log.starts.entry(setup.node).or_default();
            *epoch += 1;
            *epoch
        };
        let peers = BTreeMap::new();
        let stub = StubCore {
            node: setup.node,
            epoch,
            leads: false,
            now,
            next: now,
            peers,
            log: Rc::clone(&shared),
        };
        Ok(Box::new(stub) as Box<dyn Broker>)
    };
    (open, log)
}

struct StubCore {
    node: NodeId,
    epoch: u32,
    /// Whether the stub has reported that it leads the shard whose number matches its node id.
    leads: bool,
    now: Instant,
    next: Instant,
    /// For each peer: the number of links so far, and the number of frames sent over the present
    /// link, if there is one.
    peers: BTreeMap<NodeId, (u32, Option<u32>)>,
    log: Rc<RefCell<EventLog>>,
}

impl StubCore {
    fn record(&self, now: Instant, peer: NodeId, received: LinkEvent) {
        self.log.borrow_mut().received.push((self.node, self.epoch, now, peer, received));
    }
}

impl Broker for StubCore {
    fn handle(&mut self, now: Instant, input: Input) {
        match input {
            Input::PeerUp { peer } => {
                self.record(now, peer, LinkEvent::Up);
                let (links, sent) = self.peers.entry(peer).or_default();
                *links += 1;
                *sent = Some(0);
                self.next = now;
            }
            Input::PeerDown { peer } => {
                self.record(now, peer, LinkEvent::Down);
                if let Some((_, sent)) = self.peers.get_mut(&peer) {
                    *sent = None;
                }
            }
            Input::PeerFrame { peer, frame } => self.record(now, peer, LinkEvent::Frame(read(&frame))),
            _ => {}
        }
        self.now = now;
    }

    fn drain(&mut self, out: &mut Vec<Output>) {
        let epoch = self.epoch;
        if !std::mem::replace(&mut self.leads, true) {
            let shard = ShardId(u16::try_from(self.node.0).expect("few nodes"));
            out.push(Output::Event(Event::Leading { shard, term: epoch.into() }));
        }
        if self.now < self.next {
            return;
        }
        for (peer, (link, sent)) in &mut self.peers {
            if let Some(number) = sent {
                let frame = write(TestFrame { epoch, link: *link, number: *number });
                *number += 1;
                out.push(Output::SendPeer { peer: *peer, frame });
            }
        }
        self.next = self.now + SEND_INTERVAL;
    }

    fn deadline(&self) -> Option<(Instant, TimerKind)> {
        Some((self.next, TimerKind::Expiry))
    }
}

/// Encodes a frame, with enough padding that a low bandwidth delays it noticeably.
fn write(frame: TestFrame) -> Bytes {
    let numbers = [frame.epoch, frame.link, frame.number];
    numbers.iter().flat_map(|number| number.to_be_bytes()).chain([0; 48]).collect()
}

fn read(frame: &[u8]) -> TestFrame {
    let mut numbers =
        frame.chunks_exact(4).map(|part| u32::from_be_bytes(part.try_into().expect("four bytes")));
    let mut next = || numbers.next().expect("a frame begins with three numbers");
    TestFrame { epoch: next(), link: next(), number: next() }
}
