//! Log compaction under heavy traffic: how much log the members of a cluster retain, and how often
//! they take snapshots.

use crate::support::simulation::{at, count};
use broker_core::ids::{Lsn, NodeId};
use broker_core::time::Instant;
use broker_core::wal::Recovered;
use broker_core::{Broker, Input, Output, Setup};
use sim::history::{Disconnect, EventKind, Packet, QoS, Subscription, Version};
use sim::scenario::{Action, ClientSpec, PublishSpec, Scenario};
use sim::{RunOptions, run};
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

const MIB: u64 = 1 << 20;
/// The default snapshot threshold.
const SNAPSHOT_LOG_BYTES: u64 = 256 * MIB;
/// The minimum log size that triggers a snapshot.
const COMPACTION_BYTES: u64 = 16 * MIB;
const MESSAGES: u32 = 1_600;
const PAYLOAD_BYTES: u32 = 50_000;
const PAUSE_MS: u64 = 20;

/// The WAL and snapshot bytes that a member has written, and the WAL records that it cannot delete yet.
#[derive(Debug, Default)]
struct WrittenBytes {
    log_bytes: u64,
    snapshots: u64,
    snapshot_bytes: u64,
    /// The retained records, with their sizes in bytes.
    retained: VecDeque<(Lsn, u64)>,
    retained_bytes: u64,
    retained_bytes_max: u64,
    /// The last two snapshots on disk. Records up to the older snapshot are discarded.
    stored: VecDeque<Lsn>,
}

impl WrittenBytes {
    fn store(&mut self, upto: Lsn) {
        self.stored.push_back(upto);
        if self.stored.len() > 2 {
            self.stored.pop_front();
        }
        if let [older, _] = *self.stored.make_contiguous() {
            while let Some((_, bytes)) = self.retained.pop_front_if(|(lsn, _)| *lsn <= older) {
                self.retained_bytes -= bytes;
            }
        }
    }

    fn take(&mut self, output: &Output) {
        match output {
            Output::Persist { records, .. } => {
                for record in records {
                    let bytes = record.body.len() as u64;
                    self.retained.push_back((record.lsn, bytes));
                    self.log_bytes += bytes;
                    self.retained_bytes += bytes;
                }
                self.retained_bytes_max = self.retained_bytes_max.max(self.retained_bytes);
            }
            Output::Snapshot(snapshot) => {
                self.snapshots += 1;
                self.snapshot_bytes += snapshot.chunks.iter().map(|chunk| chunk.len() as u64).sum::<u64>();
            }
            _ => {}
        }
    }
}

/// Wraps a production core and records its writes.
struct RecordingCore {
    core: Box<dyn Broker>,
    written: Rc<RefCell<WrittenBytes>>,
}

impl Broker for RecordingCore {
    fn handle(&mut self, now: Instant, input: Input) {
        if let Input::SnapshotStored { upto } = input {
            self.written.borrow_mut().store(upto);
        }
        self.core.handle(now, input);
    }

    fn drain(&mut self, out: &mut Vec<Output>) {
        let before = out.len();
        self.core.drain(out);
        out[before..].iter().for_each(|output| self.written.borrow_mut().take(output));
    }

    sim::forward_broker!(core: set_wall, deadline, set_room, snapshot_given_up, may_stop, metadata);
}

/// Runs three nodes to which a client publishes 80 MB with `qos`. `subscriber` subscribes to all
/// topics, and then disconnects if `leaves` is set. Returns the writes of each node, and the number
/// of delivered messages.
fn written(qos: QoS, subscriber: ClientSpec, leaves: bool) -> (BTreeMap<NodeId, WrittenBytes>, usize) {
    let mut scenario = Scenario::cluster("short logs", 1, 3, 4, 3);
    for node in &mut scenario.topology.nodes {
        (node.segment_bytes, node.snapshot_log_bytes) = (COMPACTION_BYTES, SNAPSHOT_LOG_BYTES);
    }
    let subscriber = scenario.client(subscriber);
    let publisher = scenario.client(ClientSpec::clean("publisher", Version::V5));
    let filters = vec![Subscription::plain("t/#", QoS::AtLeastOnce)];
    scenario.step(at(3_000), subscriber, Action::Subscribe { filters, subscription_id: None });
    if leaves {
        scenario.step(at(3_500), subscriber, Action::Disconnect(Disconnect::default()));
    }
    for number in 0..u64::from(MESSAGES) {
        let topic = format!("t/{}", number % 16);
        let publish = PublishSpec { payload_bytes: Some(PAYLOAD_BYTES), ..PublishSpec::new(&topic, qos) };
        scenario.step(at(4_000 + PAUSE_MS * number), publisher, Action::Publish(publish));
    }
    scenario.phases.safety_ms = 6_000 + PAUSE_MS * u64::from(MESSAGES);

    let nodes = RefCell::new(BTreeMap::new());
    let open = |options, setup: Setup, recovered: Recovered, now: Instant| {
        let written = Rc::new(RefCell::new(WrittenBytes::default()));
        nodes.borrow_mut().insert(setup.node, written.clone());
        let core = broker_core::broker::open_with(options, setup, recovered, now)
            .map_err(|error| error.to_string())?;
        Ok(Box::new(RecordingCore { core: Box::new(core), written }) as Box<dyn Broker>)
    };
    // Stop before the heal, which would reconnect the subscriber.
    let until = Some(scenario.phases.heal_at());
    let outcome = run(&scenario, &open, RunOptions { until, ..RunOptions::default() });
    assert_eq!(outcome.crash, None);
    let is_delivery = |kind: &EventKind| matches!(kind, EventKind::Received { client, packet: Packet::Publish(_), .. } if *client == subscriber);
    let received = count(&outcome, is_delivery);
    let nodes = nodes.into_inner().into_iter();
    (nodes.map(|(node, written)| (node, written.take())).collect(), received)
}

#[test]
fn a_log_of_delivered_messages_is_compacted_soon_with_few_snapshots() {
    let (nodes, received) = written(QoS::AtLeastOnce, ClientSpec::durable("subscriber", Version::V5), false);
    assert_eq!((nodes.len(), received), (3, MESSAGES as usize));
    for (node, written) in nodes {
        let WrittenBytes { log_bytes, snapshots, snapshot_bytes, retained_bytes_max, .. } = written;
        assert!(log_bytes > u64::from(MESSAGES * PAYLOAD_BYTES), "node {node} has logged {log_bytes}");
        assert!(
            retained_bytes_max <= 2 * COMPACTION_BYTES + MIB,
            "node {node} has retained {retained_bytes_max} bytes of log"
        );
        assert!(snapshots <= log_bytes / COMPACTION_BYTES, "node {node} has taken {snapshots} snapshots");
        assert!(snapshot_bytes <= log_bytes / 4, "node {node} has written {snapshot_bytes} in snapshots");
    }
}

#[test]
fn a_log_of_queued_messages_is_not_copied_into_snapshots() {
    let (nodes, received) = written(QoS::AtLeastOnce, ClientSpec::durable("subscriber", Version::V5), true);
    assert_eq!((nodes.len(), received), (3, 0));
    for (node, WrittenBytes { log_bytes, snapshots, .. }) in nodes {
        assert!(log_bytes > u64::from(MESSAGES * PAYLOAD_BYTES), "node {node} has logged {log_bytes}");
        assert_eq!(snapshots, 0, "node {node} has copied undelivered messages into a snapshot");
    }
}

#[test]
fn messages_for_clean_sessions_only_are_not_logged() {
    for qos in [QoS::AtLeastOnce, QoS::ExactlyOnce] {
        let (nodes, received) = written(qos, ClientSpec::clean("subscriber", Version::V5), false);
        assert_eq!((nodes.len(), received), (3, MESSAGES as usize));
        for (node, WrittenBytes { log_bytes, .. }) in nodes {
            assert!(log_bytes < MIB, "node {node} has logged {log_bytes} with {qos:?}");
        }
    }
}
