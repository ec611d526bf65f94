//! The clients that every random scenario starts with: their shared profile, and each client's own settings.

use super::SAFETY_MS;
use broker_core::time::Instant;
use proptest::prelude::{Just, Strategy, any, prop};
use sim::history::{QoS, Subscription, Version};
use sim::scenario::{
    Backoff, CleanStart, ClientBehaviour, ClientSpec, OpWeights, RandomRange, WillSpec, Workload,
};

/// The workload settings that all base clients of a scenario share.
#[derive(Clone, Debug)]
pub(super) struct WorkloadProfile {
    weights: OpWeights,
    topics: Vec<String>,
    pause_ms: RandomRange,
    payload_bytes: RandomRange,
    expiry_percent: u8,
    wills: bool,
    shared: bool,
    same_id: bool,
}

/// Filters that match some of [`TOPICS`], in many ways.
const FILTERS: [&str; 8] = ["a/b", "a/+", "a/#", "#", "+/c", "b/c", "a/b", "b/+"];
const GROUPS: [&str; 3] = ["$share/g/a/+", "$share/g/#", "$share/h/a/b"];
const TOPICS: [&str; 5] = ["a/b", "a/c", "b/c", "a", "will/x"];

pub(super) fn profile() -> impl Strategy<Value = WorkloadProfile> {
    let pause = prop::sample::select(vec![(1, 10), (5, 60), (20, 300)]);
    let payload = prop::sample::select(vec![(0, 20), (0, 200), (500, 4_000)]);
    let flags =
        (prop::bool::weighted(0.3), any::<bool>(), prop::bool::weighted(0.4), prop::bool::weighted(0.2));
    (weights(), 1..=TOPICS.len(), pause, payload, flags).prop_map(
        |(weights, topics, pause, payload, flags)| {
            let (expires, wills, shared, same_id) = flags;
            WorkloadProfile {
                weights,
                topics: TOPICS[..topics].iter().map(|topic| (*topic).to_owned()).collect(),
                pause_ms: RandomRange { min: pause.0, max: pause.1 },
                payload_bytes: RandomRange { min: payload.0, max: payload.1 },
                expiry_percent: if expires { 60 } else { 0 },
                wills,
                shared,
                same_id,
            }
        },
    )
}

/// Turns each kind of operation off, or on with a weight.
fn weights() -> impl Strategy<Value = OpWeights> {
    let often = || optional_weight(3, 40);
    let seldom = || optional_weight(1, 3);
    let publishes = (often(), often(), often(), seldom(), seldom());
    let subscriptions = (seldom(), seldom());
    let reconnects = (seldom(), seldom(), seldom(), seldom(), seldom());
    (publishes, subscriptions, reconnects, seldom(), prop::bool::weighted(0.15)).prop_map(
        |(publishes, subscriptions, reconnects, ping, violations)| {
            let weights = OpWeights {
                publish_qos0: publishes.0,
                publish_qos1: publishes.1,
                publish_qos2: publishes.2,
                retain: publishes.3,
                clear: publishes.4,
                subscribe: subscriptions.0,
                unsubscribe: subscriptions.1,
                disconnect: reconnects.0,
                disconnect_with_will: reconnects.1,
                drop: reconnects.2,
                takeover: reconnects.3,
                forget: reconnects.4,
                ping,
                violation: u16::from(violations),
            };
            let silent = weights.publish_qos0 + weights.publish_qos1 + weights.publish_qos2 == 0;
            // A scenario without any publish would test nothing.
            OpWeights { publish_qos1: if silent { 20 } else { weights.publish_qos1 }, ..weights }
        },
    )
}

/// A weight that is zero in half of the cases, and otherwise in `low..=high`.
fn optional_weight(low: u16, high: u16) -> impl Strategy<Value = u16> {
    (any::<bool>(), low..=high).prop_map(|(on, weight)| if on { weight } else { 0 })
}

pub(super) fn client(profile: &WorkloadProfile, number: usize) -> impl Strategy<Value = ClientSpec> + use<> {
    let profile = profile.clone();
    let same_id = profile.same_id;
    (identity(&profile, number), connect_options(), conduct(), workload(&profile)).prop_map(
        move |(identity, connect_options, conduct, workload)| {
            let mut spec = ClientSpec { conduct, workload: Some(workload), ..identity };
            spec.receive_max = connect_options.0.then_some(connect_options.1);
            // If two clients share a session, an in-flight message could exceed the Maximum Packet Size of
            // the client that takes over. So these clients have no packet size limit.
            spec.packet_bytes_max = (connect_options.2 && !same_id).then_some(1_500);
            spec.topic_alias_max = connect_options.3;
            spec.uses_aliases = connect_options.4;
            spec.keep_alive_s = connect_options.5;
            spec
        },
    )
}

/// Whether there is a Receive Maximum, and its value; whether Maximum Packet Size is small; topic
/// aliases in and out; keep alive.
fn connect_options() -> impl Strategy<Value = (bool, u16, bool, u16, bool, u16)> {
    let keep_alive = prop::sample::select(vec![0, 0, 1, 3]);
    let aliases = prop::sample::select(vec![0, 0, 2, 10]);
    (prop::bool::weighted(0.3), 1..=8_u16, prop::bool::weighted(0.1), aliases, any::<bool>(), keep_alive)
}

fn identity(profile: &WorkloadProfile, number: usize) -> impl Strategy<Value = ClientSpec> + use<> {
    let (wills, same_id) = (profile.wills, profile.same_id);
    let version = prop::sample::select(vec![Version::V5, Version::V5, Version::V311]);
    let kind = prop::sample::select(vec![0_u8, 0, 0, 1, 2, 3]);
    let expiry = prop::sample::select(vec![2, 3_600, u32::MAX]);
    let start = 0..=500_u64;
    (version, kind, expiry, start, will()).prop_map(move |(version, kind, expiry_s, start_ms, will)| {
        let name = format!("client{number}");
        // Two clients with the same name use the same version, so that either can continue the
        // session.
        let twin = same_id && number == 1;
        let client_id = if twin { "client0".to_owned() } else { name };
        let kind = if same_id && number <= 1 { 0 } else { kind };
        let version = if same_id && number <= 1 { Version::V5 } else { version };
        let mut spec = match kind {
            0 => ClientSpec::durable(&client_id, version),
            1 => ClientSpec { session_expiry_s: expiry_s, ..ClientSpec::durable(&client_id, version) },
            2 => ClientSpec::clean(&client_id, version),
            _ => ClientSpec {
                clean_start: CleanStart::Sometimes { percent: 30 },
                ..ClientSpec::durable(&client_id, version)
            },
        };
        spec.connect_at = Some(Instant::from_millis(start_ms));
        spec.will = will.filter(|_| wills);
        spec
    })
}

fn will() -> impl Strategy<Value = Option<WillSpec>> {
    (any::<bool>(), qos(), any::<bool>(), 0..=3_u32).prop_map(|(on, qos, retain, delay_s)| {
        on.then(|| WillSpec { topic: "will/x".to_owned(), qos, retain, delay_s, expiry_s: None })
    })
}

fn conduct() -> impl Strategy<Value = ClientBehaviour> {
    let ack = prop::sample::select(vec![0, 0, 5, 200]);
    let percent = || prop::sample::select(vec![0_u8, 0, 0, 20]);
    let backoff = prop::sample::select(vec![(1, 20), (20, 500), (1_000, 3_000)]);
    (ack, any::<bool>(), percent(), percent(), backoff, any::<bool>(), 1..=40_u16).prop_map(
        |(
            ack_max_ms,
            answers_in_order,
            double_pubrel_percent,
            refuse_percent,
            backoff,
            rising_ids,
            inflight_max,
        )| ClientBehaviour {
            ack_ms: RandomRange { min: 0, max: ack_max_ms },
            answers_in_order,
            double_pubrel_percent,
            refuse_percent,
            backoff: Backoff { first_ms: backoff.0, max_ms: backoff.1 },
            rising_ids,
            inflight_max,
            ..ClientBehaviour::default()
        },
    )
}

fn workload(profile: &WorkloadProfile) -> impl Strategy<Value = Workload> + use<> {
    let profile = profile.clone();
    let plain = prop::collection::vec((prop::sample::select(FILTERS.to_vec()), options()), 1..=4);
    let group = (prop::sample::select(GROUPS.to_vec()), qos());
    (plain, group, 0..=3_u16, any::<bool>(), Just(())).prop_map(
        move |(plain, group, initial, subscription_ids, ())| {
            let mut subscriptions: Vec<Subscription> = plain
                .into_iter()
                .map(|(filter, options)| Subscription { filter: filter.into(), ..options })
                .collect();
            if profile.shared {
                subscriptions.insert(0, Subscription::plain(group.0, group.1));
            }
            Workload {
                from: Instant::from_millis(10),
                until: Instant::from_millis(SAFETY_MS - 500),
                pause_ms: profile.pause_ms,
                weights: profile.weights,
                topics: profile.topics.clone(),
                subscriptions,
                initial,
                subscription_ids,
                payload_bytes: profile.payload_bytes,
                expiry_percent: profile.expiry_percent,
                expiry_s: RandomRange { min: 1, max: 5 },
            }
        },
    )
}

fn options() -> impl Strategy<Value = Subscription> {
    let rarely = || prop::bool::weighted(0.2);
    (qos(), rarely(), rarely(), 0..=2_u8).prop_map(|(qos, no_local, retain_as_published, retain_handling)| {
        Subscription { no_local, retain_as_published, retain_handling, ..Subscription::plain("", qos) }
    })
}

fn qos() -> impl Strategy<Value = QoS> {
    prop::sample::select(vec![QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce])
}
