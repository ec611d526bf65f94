//! A workload in which each phase performs one kind of operation `size` times, on a state that is
//! also proportional to `size`. So the work of each phase should grow linearly with `size`.

use crate::check::fault_free::testbed::{self, ConnectionEvent};
use broker_core::broker::Node;
use broker_core::codec::packet::{
    Connect, Packet, Publish, QoS, Subscribe, SubscriptionOptions, Unsubscribe, Version,
};
use broker_core::ids::{ConnId, PacketId};
use broker_core::internal::admin::browse::NodeBrowser;
use broker_core::time::Duration;
use broker_core::view::MonitoringView;
use broker_core::{FeatureLevel, RoutingPolicy};
use quorate_testbed::packets::{
    QOS0, QOS1, QOS2, ack, acknowledgement, clean, disconnect, durable_for, subscription, will, with_will,
};
use quorate_testbed::{Config, Testbed, WorkCounters};

const SESSION_EXPIRY_S: u32 = 8;
const WILL_DELAY_S: u32 = 5;
const MESSAGE_EXPIRY_S: u32 = 2;

pub(super) const IDLE: &str = "an idle second";
pub(super) const VISIT: &str = "connect, publish, disconnect";
pub(super) const MANY_FILTERS: &str = "subscribe, many filters at once";

/// The name of [`end_of_phase`], as a pattern for callgrind.
pub(super) const END_OF_PHASE: &str = "*end_of_phase*";

/// Returns the topic of the client with an index.
type TopicFn = fn(usize) -> String;

#[derive(Clone, Copy, Debug)]
pub(super) struct PhaseCost {
    pub(super) name: &'static str,
    pub(super) work: WorkCounters,
}

/// Runs all phases. Each of the first `sequential` operations of a phase completes before the next begins,
/// and the others are all in flight at once.
///
/// # Panics
/// If a phase does not have its intended effect, because its cost would then mean nothing.
pub(super) fn run(config: Config, size: usize, sequential: usize) -> Vec<PhaseCost> {
    let testbed = testbed::start(config);
    let mut workload =
        CostWorkload { testbed, size, sequential, last_id: 0, delivered: 0, phases: Vec::new() };
    workload.phase("start", 0, |_| {});
    let clean = workload.connect_all("connect, clean", "clean", 0, 0, 0);
    let durable = workload.connect_all("connect, durable", "durable", SESSION_EXPIRY_S, 0, 0);
    let hub = workload.connect("hub", u32::MAX, 0);
    workload.subscribe_and_publish(&clean, &durable, hub);
    workload.retain(&clean, &durable, hub);
    workload.list();
    workload.phase("deferred progress", 0, |workload| workload.wait(1));
    workload.phase(IDLE, 0, |workload| workload.wait(1));
    let (durable, hub) = workload.queue_and_resume(&clean, &durable, hub);
    workload.tear_down(&clean, &durable, hub);
    workload.visit_and_watch();
    workload.share_a_group();
    workload.phases
}

struct CostWorkload {
    testbed: Testbed,

    size: usize,
    sequential: usize,
    last_id: u16,
    /// The messages that clients have received in the current phase.
    delivered: usize,
    phases: Vec<PhaseCost>,
}

impl CostWorkload {
    fn subscribe_and_publish(&mut self, clean: &[ConnId], durable: &[ConnId], hub: ConnId) {
        let size = self.size;
        self.subscribe_all("subscribe, exact, clean", clean, 0, |index| format!("clean/{index}"));
        self.subscribe_all("subscribe, exact, durable", durable, 0, |index| format!("durable/{index}"));
        self.subscribe_all("subscribe, wildcard, clean", clean, 0, |index| format!("+/{index}/clean/#"));
        self.subscribe_all("subscribe, wildcard, durable", durable, 0, |index| format!("+/{index}/durable"));
        self.subscribe_all("subscribe, own group", durable, 0, |index| format!("$share/{index}/own/{index}"));

        self.subscribe_all("subscribe, common topic, clean", clean, 0, |_| "news".to_owned());
        self.subscribe_all("subscribe, common topic, durable", durable, 0, |_| "news".to_owned());
        self.subscribe_all("subscribe, one session", &vec![hub; size], 0, |index| format!("hub/{index}"));
        let publishes: [(&str, QoS, TopicFn); 6] = [
            ("publish QoS 0", QOS0, |index| format!("durable/{index}")),
            ("publish QoS 1, to clean", QOS1, |index| format!("x/{index}/clean")),
            ("publish QoS 1, to durable", QOS1, |index| format!("x/{index}/durable")),
            ("publish QoS 2", QOS2, |index| format!("durable/{index}")),
            ("publish, to own group", QOS1, |index| format!("own/{index}")),
            ("publish, to one session", QOS1, |index| format!("hub/{index}")),
        ];
        for (name, qos, topic) in publishes {
            let publishers = if qos == QOS2 { durable } else { clean };
            self.publish_all(name, publishers, size, |index| message(topic(size - 1 - index), qos));
        }
        self.publish_all("publish, to all", &[hub], 2 * size, |_| message("news".into(), QOS1));
    }

    fn retain(&mut self, clean: &[ConnId], durable: &[ConnId], hub: ConnId) {
        let size = self.size;
        self.publish_all("publish, retained", clean, 0, |index| {
            let mut publish = Publish { retain: true, ..message(format!("state/{index}/a"), QOS1) };
            publish.properties.message_expiry_s = Some(SESSION_EXPIRY_S + 5);
            publish
        });
        self.subscribe_all("subscribe, exact, retained", clean, size, |index| format!("state/{index}/a"));
        self.subscribe_all("subscribe, wildcard, retained", durable, size, |index| {
            format!("state/{index}/+")
        });
        self.subscribe_all("subscribe, all retained", &[hub], size, |_| "state/#".to_owned());
    }

    /// Each page of a list has two items, and begins at another one.
    fn list(&mut self) {
        self.inspect_all("list, retained", |_, browser, index| {
            let after = format!("state/{index}/a");
            browser.retained_after("state/", Some(&after)).flat_map(|shard| shard.take(2)).count()
        });
        self.inspect_all("list, sessions", |_, browser, index| {
            browser.sessions_from(&format!("durable-{index}")).flat_map(|shard| shard.take(2)).count()
        });
    }

    fn queue_and_resume(
        &mut self,
        clean: &[ConnId],
        durable: &[ConnId],
        hub: ConnId,
    ) -> (Vec<ConnId>, ConnId) {
        let size = self.size;
        self.each("disconnect, durable", 0, size, |this, index| {
            this.testbed.write(durable[index], &[disconnect()]);
        });
        self.testbed.write(hub, &[disconnect()]);
        self.finish();
        self.publish_all("queue, for each", clean, 0, |index| message(format!("durable/{index}"), QOS1));
        self.publish_all("queue, for one", clean, 0, |_| message("hub/0".to_owned(), QOS1));
        self.publish_all("queue, expiring", clean, 0, |_| {
            let mut publish = message("hub/0".to_owned(), QOS1);
            publish.properties.message_expiry_s = Some(MESSAGE_EXPIRY_S);
            publish
        });
        self.phase("an idle second, offline", 0, |this| this.wait(1));
        self.phase("message expiry", 0, |this| this.wait(MESSAGE_EXPIRY_S));
        // In `flooding` and `tree`, a session stays at its node.
        let federation = self.testbed.config.federation;
        let step = usize::from(federation.is_none_or(|it| it.policy == RoutingPolicy::Routes));
        self.connect_all("resume, each", "durable", SESSION_EXPIRY_S, step, size);
        let mut hub = hub;
        self.phase("resume and acknowledge, one", size, |this| {
            hub = this.connect("hub", u32::MAX, step);
        });
        (self.connect_all("take over", "durable", SESSION_EXPIRY_S, 2 * step, 0), hub)
    }

    fn tear_down(&mut self, clean: &[ConnId], durable: &[ConnId], hub: ConnId) {
        let size = self.size;
        self.unsubscribe_all("unsubscribe, clean", clean, |index| format!("clean/{index}"));
        self.unsubscribe_all("unsubscribe, durable", durable, |index| format!("durable/{index}"));
        self.unsubscribe_all("unsubscribe, one session", &vec![hub; size], |index| format!("hub/{index}"));
        self.subscribe_all("subscribe, wills", &[hub], 0, |_| "will/#".to_owned());
        self.each("connection loss, clean", size, size, |this, index| this.testbed.close(clean[index]));
        self.each("connection loss, durable", 0, size, |this, index| this.testbed.close(durable[index]));
        self.inspect_all("metrics, absent devices", |node, _, _| MonitoringView::node(node).shards.len());
        self.phase("delayed wills", size, |this| this.wait(WILL_DELAY_S + 1));
        self.phase("session and retained expiry", 0, |this| this.wait(SESSION_EXPIRY_S - WILL_DELAY_S));
        self.phase("restart", 0, |this| testbed::restart(&mut this.testbed, &[1], FeatureLevel::NEWEST));
    }

    /// Battery sensors publish one reading in each connection. A dashboard then subscribes to all of them at once.
    fn visit_and_watch(&mut self) {
        self.each(VISIT, 0, self.size, |this, index| {
            let nodes = this.testbed.running();
            let conn = this.testbed.open(nodes[index % nodes.len()], Version::V5);
            let reading = Publish { id: Some(this.next_id()), ..message(format!("field/{index}"), QOS1) };
            let connect = Packet::Connect(Box::new(clean(&format!("sensor-{index}"))));
            this.testbed.write(conn, &[connect, Packet::Publish(reading), disconnect()]);
        });
        let dashboard = self.connect("dashboard", 0, 0);
        self.phase(MANY_FILTERS, 0, |this| {
            let filters: Vec<String> = (0..this.size).map(|index| format!("+/{index}")).collect();
            let filters: Vec<&str> = filters.iter().map(String::as_str).collect();
            let subscribe = Subscribe { id: this.next_id(), ..subscription(&filters, Default::default()) };
            this.testbed.write(dashboard, &[Packet::Subscribe(subscribe)]);
        });
    }

    /// No member leaves the group: that takes time linear in its size, which is a documented limitation.
    fn share_a_group(&mut self) {
        let members = self.connect_all("connect, after a restart", "member", 0, 0, 0);
        self.subscribe_all("subscribe, common group", &members, 0, |_| "$share/all/jobs".to_owned());
        for (name, qos) in
            [("publish QoS 0, to common group", QOS0), ("publish QoS 1, to common group", QOS1)]
        {
            self.publish_all(name, &members, self.size, |_| message("jobs".to_owned(), qos));
        }
    }

    /// Connects `size` clients. The client with index 0 uses the node `first_node`.
    fn connect_all(
        &mut self,
        name: &'static str,
        prefix: &str,
        expiry_s: u32,
        first_node: usize,
        deliveries: usize,
    ) -> Vec<ConnId> {
        let mut conns = Vec::new();
        self.each(name, deliveries, self.size, |this, index| {
            conns.push(this.open(&format!("{prefix}-{index}"), expiry_s, first_node + index));
        });
        conns
    }

    fn connect(&mut self, client_id: &str, expiry_s: u32, node: usize) -> ConnId {
        let conn = self.open(client_id, expiry_s, node);
        self.finish();
        conn
    }

    fn open(&mut self, client_id: &str, expiry_s: u32, node: usize) -> ConnId {
        let will = will(&format!("will/{client_id}"), "gone", WILL_DELAY_S);
        let connect = with_will(will, durable_for(client_id, expiry_s));
        let connect = Connect { clean_start: expiry_s == 0, keep_alive_s: 600, ..connect };
        let nodes = self.testbed.running();
        let conn = self.testbed.open(nodes[node % nodes.len()], Version::V5);
        self.testbed.write(conn, &[Packet::Connect(Box::new(connect))]);
        conn
    }

    fn subscribe_all(
        &mut self,
        name: &'static str,
        conns: &[ConnId],
        deliveries: usize,
        filter: impl Fn(usize) -> String,
    ) {
        self.each(name, deliveries, conns.len(), |this, index| {
            let options = SubscriptionOptions { qos: QOS2, ..SubscriptionOptions::default() };
            let subscribe = Subscribe { id: this.next_id(), ..subscription(&[&filter(index)], options) };
            this.testbed.write(conns[index], &[Packet::Subscribe(subscribe)]);
        });
    }

    fn unsubscribe_all(&mut self, name: &'static str, conns: &[ConnId], filter: impl Fn(usize) -> String) {
        self.each(name, 0, conns.len(), |this, index| {
            let packet =
                Unsubscribe { id: this.next_id(), user: Vec::new(), filters: vec![filter(index).into()] };
            this.testbed.write(conns[index], &[Packet::Unsubscribe(packet)]);
        });
    }

    fn publish_all(
        &mut self,
        name: &'static str,
        conns: &[ConnId],
        deliveries: usize,
        message: impl Fn(usize) -> Publish,
    ) {
        self.each(name, deliveries, conns.len(), |this, index| {
            let mut publish = message(index);
            publish.id = (publish.qos != QOS0).then(|| this.next_id());
            this.testbed.write(conns[index], &[Packet::Publish(publish)]);
        });
    }

    /// A phase of `size` reads at each node. `read` returns the number of items that it has found.
    fn inspect_all(&mut self, name: &'static str, read: fn(&Node, &NodeBrowser<'_>, usize) -> usize) {
        self.phase(name, 0, |this| {
            let mut found = 0;
            for (_, node) in this.testbed.nodes() {
                let browser =
                    NodeBrowser::of(node, this.testbed.now).expect("the testbed runs the real core");
                found += (0..this.size).map(|index| read(node, &browser, index)).sum::<usize>();
            }
            assert!(found >= this.size, "'{name}' found {found} items in {} reads", this.size);
        });
    }

    /// A phase of `count` operations.
    fn each(
        &mut self,
        name: &'static str,
        deliveries: usize,
        count: usize,
        mut operation: impl FnMut(&mut Self, usize),
    ) {
        self.phase(name, deliveries, |this| {
            for index in 0..count {
                operation(this, index);
                if index < this.sequential {
                    this.finish();
                }
            }
        });
    }

    /// Counts the work of `body`, which must deliver at least `deliveries` messages.
    fn phase(&mut self, name: &'static str, deliveries: usize, body: impl FnOnce(&mut Self)) {
        body(self);
        self.finish();
        let delivered = std::mem::take(&mut self.delivered);
        assert!(delivered >= deliveries, "'{name}' delivered {delivered} of {deliveries} messages");
        end_of_phase(&mut self.phases, PhaseCost { name, work: std::mem::take(&mut self.testbed.work) });
    }

    fn wait(&mut self, seconds: u32) {
        self.testbed.advance(Duration::from_secs(seconds.into()));
    }

    /// Acknowledges the broker's packets until it sends no more.
    fn finish(&mut self) {
        loop {
            let observations = testbed::observe(&mut self.testbed);
            if observations.is_empty() {
                return;
            }
            for ConnectionEvent { conn, packet, .. } in observations {
                let reply = match packet {
                    Some((Packet::Publish(publish), _)) => {
                        self.delivered += 1;
                        acknowledgement(&publish)
                    }
                    Some((Packet::PubRec(received), _)) => Some(Packet::PubRel(ack(received.id.get()))),
                    Some((Packet::PubRel(release), _)) => Some(Packet::PubComp(ack(release.id.get()))),
                    _ => None,
                };
                reply.into_iter().for_each(|reply| self.testbed.write(conn, &[reply]));
            }
        }
    }

    fn next_id(&mut self) -> PacketId {
        self.last_id = self.last_id % u16::MAX + 1;
        PacketId::new(self.last_id).expect("the identifier is not 0")
    }
}

fn message(topic: String, qos: QoS) -> Publish {
    Publish { qos, ..Publish::new(topic, "a payload") }
}

/// Callgrind writes its counters, and resets them, on each call of this function.
#[inline(never)]
fn end_of_phase(phases: &mut Vec<PhaseCost>, phase: PhaseCost) {
    phases.push(phase);
}
