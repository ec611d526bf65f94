//! Measures how long one step of incremental snapshot encoding blocks the event loop. This runs on
//! the core alone, because client latency also includes noise from other processes.

use broker_core::codec::packet::{PublishProperties, QoS, SubscriptionOptions};
use broker_core::internal::message::Message;
use broker_core::internal::shard::entry::{AttachPrecondition, TakeoverDeliveryState};
use broker_core::internal::shard::{
    ApplyResult, AttachOp, FencingToken, Op, PublishOp, QueueLimits, ShardEntry, ShardState,
};
use broker_core::limits::Limits;
use broker_core::time::WallTime;
use broker_core::{TopicFilter, TopicName};
use bytes::Bytes;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// The number of bytes that a node encodes in one step of an incremental snapshot.
const STEP_BYTES: usize = 128 << 10;
/// Each step is timed this many times, and the minimum is used.
const ROUNDS: usize = 7;
/// The number of queued messages per offline client.
const QUEUE_LENGTH: usize = 1_000;

/// The duration of the slowest encoding step, for a state with `messages` retained messages and as
/// many queued messages.
pub(super) fn longest(messages: usize) -> Duration {
    let state = filled_state(messages);
    let mut steps: Vec<Duration> = Vec::new();
    for _ in 0..ROUNDS {
        let started = Instant::now();
        let mut frozen = state.freeze();
        let mut elapsed = started.elapsed();
        for index in 0.. {
            let started = Instant::now();
            let is_done = frozen.encode_step(STEP_BYTES);
            // The first step includes the time to freeze the state, which happens in the same
            // event-loop turn.
            elapsed += started.elapsed();
            match steps.get_mut(index) {
                Some(fastest) => *fastest = elapsed.min(*fastest),
                None => steps.push(elapsed),
            }
            if is_done {
                break;
            }
            elapsed = Duration::ZERO;
        }
    }
    steps.into_iter().max().unwrap_or_default()
}

fn filled_state(messages: usize) -> ShardState {
    let mut state = ShardState::standalone();
    let retained_messages_max = u32::try_from(messages).unwrap_or(u32::MAX);
    let limits = Limits { retained_messages_max, retained_bytes_max: u64::MAX, ..Limits::default() };
    apply(&mut state, Op::Boot(QueueLimits::from(&limits)));
    let offline_clients = messages / QUEUE_LENGTH;
    for number in 0..offline_clients {
        let session = attach(&mut state, format!("away-{number}"));
        let filter = TopicFilter::parse(&format!("away/{number}").into()).expect("a valid filter");
        let options = SubscriptionOptions { qos: QoS::AtLeastOnce, ..SubscriptionOptions::default() };
        apply(&mut state, Op::Subscribe { session, subscription_id: None, filters: vec![(filter, options)] });
    }
    let session = attach(&mut state, "publisher".to_owned());
    for number in 0..offline_clients * QUEUE_LENGTH {
        publish(&mut state, session, format!("away/{}", number % offline_clients), false);
    }
    for number in 0..messages {
        publish(
            &mut state,
            session,
            format!("site/{}/device/{}", number / QUEUE_LENGTH, number % QUEUE_LENGTH),
            true,
        );
    }
    state
}

fn attach(state: &mut ShardState, client_id: String) -> FencingToken {
    let attach = AttachOp {
        client_id: client_id.into(),
        clean_start: false,
        expiry_s: 3_600,
        window: 16,
        will: None,
        old: TakeoverDeliveryState::Unknown,
        expected: AttachPrecondition::Anything,
    };
    match apply(state, Op::Attach(Box::new(attach))) {
        ApplyResult::Attached { session, .. } => session,
        other => panic!("the shard refused a new client: {other:?}"),
    }
}

fn publish(state: &mut ShardState, session: FencingToken, topic: String, retain: bool) {
    let message = Message {
        topic: TopicName::parse(topic.into()).expect("a valid topic"),
        payload: Bytes::from_static(&[b'x'; 64]),
        qos: QoS::AtLeastOnce,
        retain,
        properties: PublishProperties::default(),
        publisher: "publisher".into(),
        expires_at: None,
    };
    let verdict = apply(state, Op::Publish(PublishOp { session, inbound: None, message: Rc::new(message) }));
    assert!(matches!(verdict, ApplyResult::Accepted { .. }), "{verdict:?}");
}

fn apply(state: &mut ShardState, op: Op) -> ApplyResult {
    state.apply(&ShardEntry { at: WallTime::from_millis(1), stamp: None, op }, &mut Vec::new())
}
