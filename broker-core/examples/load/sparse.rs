//! Counts the fsyncs for traffic to a durable logger that is too sparse to batch.

use crate::timed_cluster::{REPORT_INTERVAL, TimedCluster};
use broker_core::TopicName;
use broker_core::codec::packet::{
    Connect, Disconnect, Publish, Subscribe, SubscribeFilter, SubscriptionOptions, Will,
};
use broker_core::codec::{Packet, QoS, ReasonCode, Version};
use broker_core::ids::{ConnId, PacketId};
use broker_core::time::Duration;

const READINGS: usize = 40;
const READING_PAUSE: Duration = Duration::from_millis(500);
const WAKE_CYCLES: usize = 60;
const WAKE_PAUSE: Duration = Duration::from_millis(50);
const SLEEPING_DEVICES: usize = 6;
/// The time for the cluster to elect and balance its leaders.
const START_TIME: Duration = Duration::from_secs(30);
/// The time for deferred writes to be synced.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// The fsyncs of all nodes for a reading, a clean wake cycle and a durable one, less those of the idle
/// cluster.
pub(crate) fn fsyncs() -> [f64; 3] {
    let mut cluster = TimedCluster::new();
    cluster.run_for(START_TIME);
    let logger = connect(&mut cluster, 0, Connect { clean_start: false, ..clean("logger") });
    subscribe(&mut cluster, logger, "lab/#");
    let sensors: Vec<ConnId> =
        (0..READINGS).map(|index| connect(&mut cluster, index, clean(&format!("sensor{index}")))).collect();
    cluster.run_for(REPORT_INTERVAL);
    let before = cluster.fsyncs();
    cluster.run_for(REPORT_INTERVAL);
    let idle_per_s = f64::from(cluster.fsyncs() - before) / REPORT_INTERVAL.as_secs_f64();
    [
        measure(&mut cluster, idle_per_s, READINGS, |cluster, index| {
            publish(cluster, sensors[index], &index.to_string());
            cluster.run_for(READING_PAUSE);
        }),
        measure(&mut cluster, idle_per_s, WAKE_CYCLES, |cluster, index| wake(cluster, index, false)),
        measure(&mut cluster, idle_per_s, WAKE_CYCLES, |cluster, index| wake(cluster, index, true)),
    ]
}

/// The mean fsyncs of `count` calls of `action`, each of which publishes one reading.
fn measure(
    cluster: &mut TimedCluster,
    idle_per_s: f64,
    count: usize,
    action: impl Fn(&mut TimedCluster, usize),
) -> f64 {
    let (fsyncs, delivered, began) = (cluster.fsyncs(), cluster.delivered, cluster.now);
    for index in 0..count {
        action(cluster, index);
    }
    cluster.run_for(SETTLE_TIME);
    assert_eq!(cluster.delivered - delivered, count, "every reading is delivered once");
    let idle = idle_per_s * cluster.now.saturating_since(began).as_secs_f64();
    (f64::from(cluster.fsyncs() - fsyncs) - idle) / count as f64
}

/// Connects, publishes and disconnects. A durable device also has a will and subscribes.
fn wake(cluster: &mut TimedCluster, cycle: usize, is_durable: bool) {
    let device = cycle % SLEEPING_DEVICES;
    let name = format!("{}{device}", if is_durable { "durable" } else { "clean" });
    let will = is_durable.then(|| Will {
        qos: QoS::AtMostOnce,
        retain: false,
        topic: TopicName::parse(format!("status/{name}").into()).expect("the topic is valid"),
        payload: "offline".into(),
        properties: Default::default(),
    });
    let conn = connect(cluster, device, Connect { clean_start: !is_durable, will, ..clean(&name) });
    if is_durable {
        subscribe(cluster, conn, &format!("lab/{name}/command"));
    }
    publish(cluster, conn, &name);
    cluster.send(conn, &Packet::Disconnect(Disconnect::new(ReasonCode::Success)));
    cluster.run_for(WAKE_PAUSE);
}

fn clean(client_id: &str) -> Connect {
    Connect { keep_alive_s: 0, ..Connect::new(Version::V3, client_id) }
}

fn connect(cluster: &mut TimedCluster, device: usize, packet: Connect) -> ConnId {
    let conn = cluster.open(device);
    let reply = cluster.request(conn, &Packet::Connect(Box::new(packet)));
    assert!(matches!(&reply, Packet::ConnAck(ack) if !ack.reason.is_error()), "{reply:?}");
    conn
}

fn subscribe(cluster: &mut TimedCluster, conn: ConnId, filter: &str) {
    let options = SubscriptionOptions { qos: QoS::AtLeastOnce, ..SubscriptionOptions::default() };
    let filters = vec![SubscribeFilter { filter: filter.into(), options }];
    let packet = Subscribe { id: PacketId::new(1).expect("not 0"), properties: Default::default(), filters };
    let reply = cluster.request(conn, &Packet::Subscribe(packet));
    assert!(matches!(&reply, Packet::SubAck(ack) if !ack.reasons[0].is_error()), "{reply:?}");
}

fn publish(cluster: &mut TimedCluster, conn: ConnId, name: &str) {
    let mut packet = Publish::new(format!("lab/{name}/value"), vec![0_u8; 64]);
    packet.qos = QoS::AtLeastOnce;
    packet.id = PacketId::new(2);
    let reply = cluster.request(conn, &Packet::Publish(packet));
    assert!(matches!(reply, Packet::PubAck(_)), "{reply:?}");
}
