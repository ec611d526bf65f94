//! Builds the experiment of a deployment.

use super::file::{ClientGroup, Deployment, NodeSelection};
use crate::study::deployment::geography::{ClientOverrides, SitePlacement};
use crate::study::experiment::{
    ClientProfile, ComparedArchitecture, CpuCosts, Experiment, FaultClass, LIVENESS_MS, READY_MS, periodic,
    qos,
};
use broker_core::time::{Duration, Instant};
use sim::history::{ClientIndex, Disconnect, Subscription, Version};
use sim::scenario::{Action, ClientSpec, FaultKind, PublishSpec, RandomRange, Workload};
use std::collections::BTreeSet;

/// The period over which the initial clients connect, in milliseconds.
pub(crate) const ARRIVAL_MS: u64 = 2_000;
/// The time from an unanswered ping to a connection with the third node that a client tries.
const FAILOVER_MS: u64 = 20_000;
/// The longest wait for a client to notice a lost node.
const DETECTION_MAX_MS: u64 = 300_000;
/// An upper estimate of the headers and properties of a message on a link.
const OVERHEAD_BYTES: u32 = 200;

/// The pause of a client that publishes nothing, in milliseconds.
const IDLE_MS: u64 = 3_600_000;
/// A workload pauses for 0.5 to 1.5 intervals before each message, including its first. By renewal theory,
/// it thus lacks (1 - variance) / 2 messages, with a variance of 1/12.
const MISSING_MESSAGES: f64 = 11.0 / 24.0;

pub(super) fn build(
    deployment: &Deployment,
    variant: ComparedArchitecture,
    aims_at_subscriber: bool,
    costs: CpuCosts,
    seed: u64,
    SitePlacement { map, mut target, groups, warm_up_ms }: SitePlacement,
) -> Experiment {
    let at = |percent: u64| READY_MS + warm_up_ms + deployment.seconds * percent * 10;
    let mut filters = vec![BTreeSet::new(); map.cluster_count()];
    let mut experiment = Experiment::new(variant, map, costs, seed, at(100));
    experiment.warm_up_until(at(0));
    experiment.connect_sites();
    // By default, messages carry their arrival times, which take bandwidth.
    experiment.fault(0, 0, FaultKind::AnnotateMessages { defaults: true });
    for (kind, clients) in deployment.clients.iter().zip(&groups) {
        let first = experiment.scenario.clients.len();
        experiment.groups.push((kind.name.clone(), first..first + clients.len()));
        for (number, itinerary) in clients.iter().enumerate() {
            let node_sites = &experiment.map.node_sites;
            let fixed_site = match deployment.connect_to {
                NodeSelection::Nearest => None,
                NodeSelection::InTurn => Some(node_sites[(first + number) % node_sites.len()]),
                NodeSelection::First => Some(node_sites[0]),
            };
            add(&mut experiment, kind, deployment.profile_of(kind), number, itinerary, fixed_site);
            let sites = itinerary.moves.iter().map(|(_, site)| *site).chain([itinerary.site]);
            for site in sites.filter(|_| experiment.map.cluster_count() > 1).chain(fixed_site) {
                let bridged = kind.subscribe.iter().map(|filter| itinerary.bridged_filter(filter));
                filters[experiment.map.clusters[site]].extend(bridged);
            }
        }
    }
    // Bridges use the shortest keep alive of any client, so they detect a failure as quickly.
    let keep_alives = deployment.clients.iter().map(|kind| kind.keep_alive_s).filter(|seconds| *seconds > 0);
    experiment.bridge_clusters(keep_alives.min().unwrap_or(30), &filters);
    if let Some(group) = deployment.first_subscribers().filter(|_| aims_at_subscriber) {
        let node = experiment.scenario.clients[experiment.groups[group].1.start].nodes[0];
        target.nodes.sort_by_key(|other| *other != node);
        target.site = groups[group][0].site;
    }
    if let Some(fault) = deployment.fault {
        experiment.inject(fault, &target, at(40), at(60));
        let has_survivor = experiment.scenario.phases.liveness_ms > 0;
        if matches!(fault, FaultClass::NodeLost | FaultClass::TwoNodesLost) && has_survivor {
            let detection_ms = |kind: &ClientGroup| match kind.keep_alive_s {
                0 => DETECTION_MAX_MS,
                seconds => DETECTION_MAX_MS.min(deployment.profile_of(kind).detection_ms(seconds)),
            };
            let detected_ms = at(40) + deployment.clients.iter().map(detection_ms).max().unwrap_or(0);
            await_failover(&mut experiment, detected_ms + FAILOVER_MS);
            experiment.scenario.phases.liveness_ms += backlog_ms(deployment, &experiment).min(LIVENESS_MS);
        }
    }
    experiment.vary_placement();
    experiment
}

/// Extends the safety phase to `until_ms`, by when each client can have left a lost node. The end of
/// that phase resets all dead connections, which would hide the delay of a long keep-alive.
fn await_failover(experiment: &mut Experiment, until_ms: u64) {
    let phases = &mut experiment.scenario.phases;
    phases.safety_ms = phases.safety_ms.max(until_ms);
}

/// The time in which the narrowest link carries all readings. A backlog must not count as lost because the run ends.
fn backlog_ms(deployment: &Deployment, experiment: &Experiment) -> u64 {
    let publishers = deployment.clients.iter().filter(|group| group.publish.is_some());
    let bytes = |it: &ClientGroup| {
        (it.count * deployment.seconds) as f64 / it.every_s * f64::from(it.bytes + OVERHEAD_BYTES)
    };
    let narrowest = experiment.map.links.values().filter_map(|link| link.kbit_per_s).min();
    narrowest.map_or(0, |kbit_per_s| 8 * publishers.map(bytes).sum::<f64>() as u64 / kbit_per_s)
}

/// Adds the client with this `number` in its group. With `fixed_site`, it prefers the nodes there to the nearest.
fn add(
    experiment: &mut Experiment,
    kind: &ClientGroup,
    profile: ClientProfile,
    number: usize,
    itinerary: &ClientOverrides,
    fixed_site: Option<usize>,
) {
    let (start_ms, end_ms, share) = (experiment.start_ms, experiment.end_ms, itinerary.rank);
    let topic = |text: &str| itinerary.topic(text);
    let changes = changes(&kind.connected, share * 100.0);
    let arrival_ms = READY_MS + (share * ARRIVAL_MS as f64) as u64;
    // The clients of second 0 connect during the warm-up.
    let at = |second: f64| match second > 0.0 {
        true => Instant::from_millis(arrival_ms.max(start_ms + (second * 1_000.0) as u64)),
        false => Instant::from_millis(arrival_ms),
    };
    let first = changes.first().copied().map(at);
    let client_id = format!("{}-{number}", kind.name);
    let spec = match kind.keeps_session() {
        true => ClientSpec::durable(&client_id, Version::V5),
        false => ClientSpec::clean(&client_id, Version::V5),
    };
    let site = fixed_site.unwrap_or(changes.first().map_or(itinerary.site, |it| itinerary.site_at(*it)));
    let nodes = experiment.assign_nodes(site as u32);
    let spec = ClientSpec { nodes, connect_at: first, keep_alive_s: kind.keep_alive_s, ..spec };
    let client = experiment.client(itinerary.site as u32, spec);
    experiment.set_profile(client, profile);
    schedule_connections(experiment, client, itinerary, &changes, at);
    let Some(from) = first else { return };
    // A client of a warm-up stands for one that connected long ago, so its pings may have any phase. That matters
    // unless the client's own traffic restarts its timer.
    if start_ms > READY_MS && kind.keep_alive_s > 0 && (profile.pings_periodically() || kind.qos == 0) {
        let phase = Duration::from_secs(kind.keep_alive_s.into()).mul_f64(itinerary.ping_phase);
        experiment.step(from + phase, client, Action::Ping);
    }
    let (qos, mut published) = (qos(kind.qos), kind.publish.as_deref().map(topic));
    if let Some(retained) = published.take_if(|_| kind.retain) {
        // Schedule retained publishes as single steps, because a workload would pick their QoS at random.
        let pause_ms = kind.every_s * 1_000.0;
        let mut due_ms = (READY_MS + ARRIVAL_MS) as f64 + share * pause_ms;
        while due_ms < end_ms as f64 {
            let publish = PublishSpec { payload_bytes: Some(kind.bytes), ..PublishSpec::new(&retained, qos) };
            experiment.step(Instant::from_millis(due_ms as u64), client, Action::Publish(publish.retained()));
            due_ms += pause_ms;
        }
    }
    // A low-discrepancy sequence picks the clients that publish during their first pause.
    let phase = ((client.index() as f64 + 0.5) * std::f64::consts::SQRT_2).fract();
    let due_ms = from.as_millis() + (phase * kind.every_s * 1_000.0) as u64;
    if let Some(topic) = published.as_ref().filter(|_| phase < MISSING_MESSAGES && due_ms < end_ms) {
        let publish = PublishSpec { payload_bytes: Some(kind.bytes), ..PublishSpec::new(topic, qos) };
        experiment.step(Instant::from_millis(due_ms), client, Action::Publish(publish));
    }
    let pause = |times: f64| ((kind.every_s * 1_000.0 * times) as u64).max(1);
    let pause_ms = if published.is_none() {
        RandomRange::exactly(IDLE_MS)
    } else {
        RandomRange { min: pause(0.5), max: pause(1.5) }
    };
    let subscriptions: Vec<Subscription> =
        kind.subscribe.iter().map(|filter| Subscription::plain(topic(filter), qos)).collect();
    experiment.scenario.clients[client.index()].workload = Some(Workload {
        initial: u16::try_from(subscriptions.len()).unwrap_or(u16::MAX),
        subscriptions,
        ..periodic(published, qos, kind.bytes, pause_ms, from..Instant::from_millis(end_ms))
    });
}

/// Adds the steps by which a client leaves and returns at its further `changes`, and moves while it is online.
fn schedule_connections(
    experiment: &mut Experiment,
    client: ClientIndex,
    itinerary: &ClientOverrides,
    changes: &[f64],
    at: impl Fn(f64) -> Instant,
) {
    let is_mobile = !itinerary.moves.is_empty();
    let is_online = |second: f64| changes.partition_point(|change| *change < second) % 2 == 1;
    let moves = itinerary.moves.iter().map(|(second, _)| *second).filter(|second| is_online(*second));
    let leave = Action::Disconnect(Disconnect { reason: 0, session_expiry_s: None });
    // A client that moves loses its connection without a DISCONNECT, and opens the next at once.
    let mut steps: Vec<(f64, Option<Action>)> =
        moves.flat_map(|it| [(it, Some(Action::Drop)), (it, None)]).collect();
    steps.extend(
        changes.iter().enumerate().skip(1).map(|(index, it)| (*it, (index % 2 == 1).then(|| leave.clone()))),
    );
    steps.sort_by(|one, other| one.0.total_cmp(&other.0));
    for (second, action) in steps {
        let action = action.unwrap_or_else(|| {
            let node = is_mobile.then(|| experiment.assign_nodes(itinerary.site_at(second) as u32)[0]);
            Action::Connect { clean_start: None, node }
        });
        experiment.step(at(second), client, action);
    }
    if is_mobile {
        let moves = itinerary.moves.iter().map(|(second, site)| (at(*second), *site));
        experiment.environment.wan.moves.insert(client, moves.collect());
    }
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
