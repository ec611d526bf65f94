//! Simulates the first logins and the `kill -9` of `bench --lab`, and compares the model with the real run.
//!
//! No cost is fitted to the lab. Of the real run, the simulation uses only the workload, the length of each
//! period, and the CPU time of the load generator. It omits the few devices that are powered off.

use super::pairs::HostLatencies;
use crate::study::experiment::{ComparedArchitecture, Experiment, READY_MS, significant};
use broker_core::ids::NodeId;
use broker_core::time::{Duration, Instant};
use serde::Deserialize;
use serde_json::{Value, json};
use sim::history::{ClientIndex, EventKind, Packet, QoS, Record, Version};
use sim::measure::{PerCpuOperation, SecurityCosts};
use sim::scenario::{
    Action, Backoff, ClientSpec, FailoverPolicy, FaultKind, PhaseDurations, PublishSpec, WillSpec,
};
use std::collections::BTreeMap;

const NODES: u32 = 3;
const KILLED: NodeId = NodeId(1);
const QOS: QoS = QoS::AtLeastOnce;
/// The subscribers have logged in by then, and the devices begin.
const LOGINS_FROM_MS: u64 = READY_MS + 5_000;
/// Long enough that the scripted reconnect after the kill comes first.
const BACKOFF: Backoff = Backoff { first_ms: 10_000, max_ms: 10_000 };
const KEEP_ALIVE_S: u16 = 60;
const CONNECT_TIMEOUT_MS: u64 = 30_000;
const PAYLOAD_BYTES: u32 = 12;

/// The output of `bench --lab --lab-json`.
#[derive(Deserialize)]
pub(super) struct LabMeasurements {
    devices: u32,
    rooms: u32,
    /// The time between two readings of a device.
    interval_ms: u64,
    logins: CpuPeriod,
    steady: CpuPeriod,
    failover: CpuPeriod,
    /// The CPU time of all reconnects in the load generator. Its single thread runs the handshakes one after
    /// the other, and reads the first CONNACK only after the last of them.
    client_cpu_ms: u64,
    outage_p50_ms: u64,
    outage_max_ms: u64,
}

#[derive(Deserialize)]
struct CpuPeriod {
    length_ms: u64,
    /// The CPU time of all running nodes.
    cpu_ms: u64,
}

impl CpuPeriod {
    /// The length in the simulation, which counts CPU time by whole seconds.
    fn simulated_ms(&self) -> u64 {
        ((self.length_ms + 500) / 1_000).max(1) * 1_000
    }
}

impl LabMeasurements {
    /// Returns a row with the real and the predicted value of each quantity.
    pub(super) fn compare(
        &self,
        host: &HostLatencies,
        costs: (PerCpuOperation, SecurityCosts),
    ) -> Result<Vec<Value>, String> {
        if self.devices == 0 || [self.interval_ms, self.steady.length_ms, self.steady.cpu_ms].contains(&0) {
            return Err("real-lab.json is incomplete; run ci/study".to_owned());
        }
        let steady_ms = LOGINS_FROM_MS + self.logins.simulated_ms();
        let kill_ms = steady_ms + self.steady.simulated_ms();
        let (experiment, moved) = self.build(host, costs, kill_ms)?;
        let (outcome, measurements) = experiment.simulate()?;
        let cpu_s = |from_ms: u64, period: &CpuPeriod| {
            let [from, seconds] = [from_ms, period.simulated_ms()].map(|ms| (ms / 1_000) as usize);
            let times = measurements.cpu_time.iter().flat_map(|node| node.iter().skip(from).take(seconds));
            times.sum::<Duration>().as_secs_f64()
        };
        let outages_ms = outages_ms(&outcome.history.records, &moved, kill_ms)?;
        let seconds = |ms: u64| ms as f64 / 1e3;
        let quantities = [
            ("login_cpu_s", seconds(self.logins.cpu_ms), cpu_s(LOGINS_FROM_MS, &self.logins)),
            (
                "steady_cpu_percent",
                100.0 * seconds(self.steady.cpu_ms) / seconds(self.steady.length_ms),
                100.0 * cpu_s(steady_ms, &self.steady) / seconds(self.steady.simulated_ms()),
            ),
            ("failover_cpu_s", seconds(self.failover.cpu_ms), cpu_s(kill_ms, &self.failover)),
            ("outage_p50_s", seconds(self.outage_p50_ms), seconds(outages_ms[moved.len() / 2])),
            ("outage_max_s", seconds(self.outage_max_ms), seconds(outages_ms[moved.len() - 1])),
        ];
        let row = |(quantity, real, model): (&str, f64, f64)| {
            json!({
                "quantity": quantity,
                "devices": self.devices,
                "client_cpu_ms": self.client_cpu_ms,
                "real": significant(real, 3),
                "model": significant(model, 3),
                "error_percent": (model * 100.0 / real).round() - 100.0,
            })
        };
        Ok(quantities.map(row).into())
    }

    /// Returns the experiment, and the devices of the killed node.
    fn build(
        &self,
        host: &HostLatencies,
        (costs_us, security): (PerCpuOperation, SecurityCosts),
        kill_ms: u64,
    ) -> Result<(Experiment, Vec<ClientIndex>), String> {
        let end_ms = kill_ms + self.failover.simulated_ms();
        let variant = ComparedArchitecture::named("ownership")?;
        let mut experiment = Experiment::local(variant, NODES, host.costs(costs_us), 0, end_ms);
        experiment.environment.security = Some(security);
        experiment.scenario.phases = PhaseDurations { safety_ms: end_ms, liveness_ms: 0, until_led: false };
        experiment.scenario.fault(kill_ms, end_ms, FaultKind::Kill { node: KILLED });
        let mut subscriber = |role: &str, number: u32, is_durable: bool, filters: &[&str]| {
            let client =
                add_client(&mut experiment, client_spec(role, number, is_durable), reconnect_ms(kill_ms));
            for filter in filters {
                experiment.subscribe(Instant::from_millis(READY_MS), client, (*filter).to_owned(), QOS);
            }
        };
        subscriber("logger", 0, true, &["lab/#"]);
        for worker in 0..NODES {
            subscriber("worker", worker, true, &["$share/workers/lab/+/+/reading"]);
        }
        for room in 0..self.rooms {
            subscriber(
                "dashboard",
                room,
                false,
                &["lab/+/+/presence", &format!("lab/room-{room}/+/reading")],
            );
        }
        let moved =
            (0..self.devices).filter_map(|it| self.add_device(&mut experiment, it, kill_ms)).collect();
        Ok((experiment, moved))
    }

    /// Returns the device if it is at the killed node.
    fn add_device(&self, experiment: &mut Experiment, number: u32, kill_ms: u64) -> Option<ClientIndex> {
        let spread = |total: u64| total * u64::from(number) / u64::from(self.devices);
        let topic = |name: &str| format!("lab/room-{}/device-{number}/{name}", spread(self.rooms.into()));
        let (login_ms, end_ms) = (LOGINS_FROM_MS + spread(self.logins.simulated_ms()), experiment.end_ms);
        let spec = ClientSpec {
            connect_at: Some(Instant::from_millis(login_ms)),
            will: Some(WillSpec {
                topic: topic("presence"),
                qos: QOS,
                retain: true,
                delay_s: 0,
                expiry_s: None,
            }),
            ..client_spec("device", number, number.is_multiple_of(2))
        };
        let moves = spec.nodes[0] == KILLED;
        let client = add_client(experiment, spec, reconnect_ms(kill_ms) + spread(self.client_cpu_ms));
        let mut publish = |at_ms, name| {
            let spec =
                PublishSpec { payload_bytes: Some(PAYLOAD_BYTES), ..PublishSpec::new(&topic(name), QOS) };
            experiment.step(Instant::from_millis(at_ms), client, Action::Publish(spec.retained()));
        };
        // The client queues these until its CONNACK.
        let resumed_ms = reconnect_ms(kill_ms) + self.client_cpu_ms + 1;
        for at_ms in std::iter::once(login_ms).chain(moves.then_some(resumed_ms)) {
            publish(at_ms, "presence");
            publish(at_ms, "reading");
        }
        let schedule = (spread(self.interval_ms)..end_ms).step_by(self.interval_ms as usize);
        let is_away = |at_ms: u64| at_ms <= login_ms || moves && (kill_ms..resumed_ms).contains(&at_ms);
        schedule.filter(|at_ms| !is_away(*at_ms)).for_each(|at_ms| publish(at_ms, "reading"));
        moves.then_some(client)
    }
}

fn client_spec(role: &str, number: u32, is_durable: bool) -> ClientSpec {
    let new = if is_durable { ClientSpec::durable } else { ClientSpec::clean };
    let mut spec = new(&format!("{role}-{number}"), Version::V311);
    // Half of a node's clients fail over to the next node, and half to the previous one.
    let step = if (number / NODES).is_multiple_of(2) { 1 } else { NODES - 1 };
    spec.nodes = (0..NODES).map(|attempt| NodeId((number + attempt * step) % NODES + 1)).collect();
    (spec.conduct.backoff, spec.conduct.patience_ms) = (BACKOFF, CONNECT_TIMEOUT_MS);
    let connect_at = Some(Instant::from_millis(READY_MS));
    ClientSpec { connect_at, failover: FailoverPolicy::Next, keep_alive_s: KEEP_ALIVE_S, ..spec }
}

fn add_client(experiment: &mut Experiment, spec: ClientSpec, reconnect_ms: u64) -> ClientIndex {
    let node = spec.nodes[0];
    let client = experiment.client(node.0 - 1, spec);
    if node == KILLED {
        let connect = Action::Connect { clean_start: None, node: None };
        experiment.step(Instant::from_millis(reconnect_ms), client, connect);
    }
    client
}

/// The first attempt after the kill has no backoff.
fn reconnect_ms(kill_ms: u64) -> u64 {
    kill_ms + 1
}

/// The sorted times from the kill to the PUBACK of each moved device's first new reading.
fn outages_ms(records: &[Record], moved: &[ClientIndex], kill_ms: u64) -> Result<Vec<u64>, String> {
    let mut awaited = BTreeMap::new();
    awaited.extend(moved.iter().map(|client| (*client, None)));
    let mut outages_ms = Vec::new();
    for record in records.iter().filter(|record| record.at.as_millis() > reconnect_ms(kill_ms)) {
        match &record.kind {
            EventKind::Sent { client, packet: Packet::Publish(publish), .. }
                if !publish.dup && publish.topic.ends_with("reading") =>
            {
                awaited.entry(*client).and_modify(|id: &mut Option<u16>| *id = id.or(Some(publish.id)));
            }
            EventKind::Received { client, packet: Packet::PubAck(ack), .. }
                if awaited.get(client) == Some(&Some(ack.id)) =>
            {
                awaited.remove(client);
                outages_ms.push(record.at.as_millis() - kill_ms);
            }
            _ => {}
        }
    }
    match awaited.len() {
        0 => Ok(outages_ms),
        count => Err(format!(
            "{count} simulated devices did not publish again after the kill; check the CPU costs"
        )),
    }
}
