//! Builds the experiment of a deployment. Its clients are spread over the sites.

use super::file::{Clients, Deployment};
use super::topics::Topic;
use crate::study::experiment::{ClientProfile, Experiment, FaultClass, Layout, READY_MS, periodic, qos};
use broker_core::time::Instant;
use sim::history::{Disconnect, Subscription, Version};
use sim::scenario::{Action, ClientSpec, PublishSpec, Span, Workload};
use std::collections::BTreeMap;

/// The period over which the initial clients connect, in milliseconds.
const ARRIVAL_MS: f64 = 2_000.0;
/// The time from an unanswered ping to a connection with the third node that a client tries.
const FAILOVER_MS: u64 = 20_000;
/// The longest wait for a client to notice a lost node.
const DETECTION_MAX_MS: u64 = 300_000;

/// The pause of a client that publishes nothing, in milliseconds.
const IDLE_MS: u64 = 3_600_000;
/// Multiples of the golden ratio modulo 1 are a low-discrepancy sequence, which spreads any range of clients
/// evenly over 0 to 1.
const GOLDEN: f64 = 0.618_033_988_749_895;
/// A workload pauses for 0.5 to 1.5 intervals before each message, including its first. By renewal theory,
/// it thus lacks (1 - variance) / 2 messages, with a variance of 1/12.
const MISSING_MESSAGES: f64 = 11.0 / 24.0;

/// Each client is moved on by `rotation` sites. A group without an entry in `profiles` has the default one.
pub(super) fn build(
    deployment: &Deployment,
    profiles: &[ClientProfile],
    layout: &Layout,
    seed: u64,
    rotation: u32,
) -> Experiment {
    let at = |percent: u64| READY_MS + deployment.seconds * percent * 10;
    // Bridges use the shortest keep alive of any client, so they detect a failure as quickly.
    let keep_alives = deployment.clients.iter().map(|kind| kind.keep_alive_s).filter(|seconds| *seconds > 0);
    let mut experiment = Experiment::new(layout, seed, at(100), keep_alives.min().unwrap_or(30));
    let names = deployment.clients.iter().map(|kind| &kind.name);
    let profiles: BTreeMap<_, _> = names.zip(profiles.iter().copied()).collect();
    let profile = |kind: &Clients| profiles.get(&kind.name).copied().unwrap_or_default();
    for (index, (kind, number, site)) in (rotation..).zip(deployment.each_client()) {
        add(&mut experiment, kind, profile(kind), (number, site), index % layout.sites);
    }
    if let Some(fault) = deployment.trouble {
        experiment.inject(fault, at(40), at(60));
        let has_survivor = experiment.scenario.phases.liveness_ms > 0;
        if matches!(fault, FaultClass::NodeLost | FaultClass::TwoNodesLost) && has_survivor {
            let detection_ms = |kind: &Clients| match kind.keep_alive_s {
                0 => DETECTION_MAX_MS,
                seconds => DETECTION_MAX_MS.min(profile(kind).detection_ms(seconds)),
            };
            let detected_ms = at(40) + deployment.clients.iter().map(detection_ms).max().unwrap_or(0);
            await_failover(&mut experiment, detected_ms + FAILOVER_MS);
        }
    }
    experiment.vary_placement();
    experiment
}

/// Extends the safety phase to `until_ms`, by when each client can have left a lost node. The end of
/// that phase resets all dead connections, which would hide the delay of a long keep-alive.
fn await_failover(experiment: &mut Experiment, until_ms: u64) {
    let scenario = &mut experiment.scenario;
    let former_end = scenario.phases.heal_at();
    scenario.phases.safety_ms = scenario.phases.safety_ms.max(until_ms);
    // The latency between sites is a fault that lasts for the whole phase.
    for fault in scenario.faults.iter_mut().filter(|fault| fault.until == former_end) {
        fault.until = scenario.phases.heal_at();
    }
}

/// Adds a client at `location`. Its `number` and `site` fill the placeholders of its topics.
fn add(
    experiment: &mut Experiment,
    kind: &Clients,
    profile: ClientProfile,
    (number, site): (u64, u32),
    location: u32,
) {
    let (nodes, end_ms) = (experiment.assign_nodes(location), experiment.end_ms);
    let share = ((number as f64 + 0.5) * GOLDEN).fract();
    let topic = |text: &str| Topic::parse(text).expect("the file was checked").of(number, site);
    let changes = changes(&kind.connected, share * 100.0);
    let arrival_ms = (share * ARRIVAL_MS) as u64;
    let at_ms = |second: f64| READY_MS + arrival_ms.max((second * 1_000.0) as u64);
    let first = changes.first().map(|second| Instant::from_millis(at_ms(*second)));
    let client_id = format!("{}-{number}", kind.name);
    let spec = match kind.keeps_session() {
        true => ClientSpec::durable(&client_id, Version::V5),
        false => ClientSpec::clean(&client_id, Version::V5),
    };
    let spec = ClientSpec { nodes, connect_at: first, keep_alive_s: kind.keep_alive_s, ..spec };
    let client = experiment.client(location, spec);
    experiment.set_profile(client, profile);
    for (index, second) in changes.iter().enumerate().skip(1) {
        let leave = Action::Disconnect(Disconnect { reason: 0, session_expiry_s: None });
        let come = Action::Connect { clean_start: None, node: None };
        experiment.step(
            Instant::from_millis(at_ms(*second)),
            client,
            if index % 2 == 1 { leave } else { come },
        );
    }
    let Some(from) = first else { return };
    let (qos, mut published) = (qos(kind.qos), kind.publish.as_deref().map(topic));
    if let Some(retained) = published.take_if(|_| kind.retain) {
        // Schedule retained publishes as single steps, because a workload would pick their QoS at random.
        let pause_ms = kind.every_s * 1_000.0;
        let mut due_ms = READY_MS as f64 + ARRIVAL_MS + share * pause_ms;
        while due_ms < end_ms as f64 {
            let publish = PublishSpec { payload_bytes: Some(kind.bytes), ..PublishSpec::new(&retained, qos) };
            experiment.step(Instant::from_millis(due_ms as u64), client, Action::Publish(publish.retained()));
            due_ms += pause_ms;
        }
    }
    // A second low-discrepancy sequence picks the clients that publish during their first pause.
    let phase = ((client.index() as f64 + 0.5) * std::f64::consts::SQRT_2).fract();
    let due_ms = from.as_millis() + (phase * kind.every_s * 1_000.0) as u64;
    if let Some(topic) = published.as_ref().filter(|_| phase < MISSING_MESSAGES && due_ms < end_ms) {
        let publish = PublishSpec { payload_bytes: Some(kind.bytes), ..PublishSpec::new(topic, qos) };
        experiment.step(Instant::from_millis(due_ms), client, Action::Publish(publish));
    }
    let pause = |times: f64| ((kind.every_s * 1_000.0 * times) as u64).max(1);
    let pause_ms =
        if published.is_none() { Span::exactly(IDLE_MS) } else { Span { min: pause(0.5), max: pause(1.5) } };
    let subscriptions: Vec<Subscription> =
        kind.subscribe.iter().map(|filter| Subscription::plain(topic(filter), qos)).collect();
    experiment.scenario.clients[client.index()].workload = Some(Workload {
        initial: u16::try_from(subscriptions.len()).unwrap_or(u16::MAX),
        subscriptions,
        ..periodic(published, qos, kind.bytes, pause_ms, from..Instant::from_millis(end_ms))
    });
}

/// The seconds at which a client connects, disconnects, connects again, and so on. The client is connected
/// while `curve`, the percentage of connected clients, is above its `rank`.
fn changes(curve: &[(f64, f64)], rank: f64) -> Vec<f64> {
    let mut is_on = curve.first().is_none_or(|(_, percent)| *percent > rank);
    let mut changes: Vec<f64> = is_on.then_some(0.0).into_iter().collect();
    for pair in curve.windows(2) {
        let ((from, before), (until, after)) = (pair[0], pair[1]);
        if (after > rank) != is_on {
            is_on = !is_on;
            changes.push(from + (until - from) * (rank - before) / (after - before));
        }
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::changes;

    #[test]
    fn clients_come_and_go_with_the_curve() {
        assert_eq!(changes(&[], 99.0), [0.0], "without a curve, every client is connected");
        let day = [(0.0, 20.0), (10.0, 100.0), (20.0, 100.0), (30.0, 0.0)];
        assert_eq!(changes(&day, 10.0), [0.0, 29.0]);
        assert_eq!(changes(&day, 60.0), [5.0, 24.0]);
        assert_eq!(changes(&[(0.0, 50.0), (10.0, 0.0), (20.0, 100.0)], 25.0), [0.0, 5.0, 12.5]);
        assert_eq!(changes(&[(0.0, 50.0)], 75.0), [0.0; 0], "the client never connects");
    }
}
