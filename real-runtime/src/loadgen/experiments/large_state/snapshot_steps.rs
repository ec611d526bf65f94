//! Measures how long one step of incremental snapshot encoding blocks the event loop. This runs on
//! the core alone, because client latency also includes noise from other processes.

use broker_core::codec::packet::{PublishProperties, QoS, SubscriptionOptions};
use broker_core::internal::message::Message;
use broker_core::internal::shard::entry::{Expected, OldConnection};
use broker_core::internal::shard::{
    Attach, Attachment, Entry, Op, Publish, QueueLimits, ShardState, Verdict,
};
use broker_core::limits::Limits;
use broker_core::time::WallTime;
use broker_core::{TopicFilter, TopicName};
use bytes::Bytes;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// The number of bytes that a node encodes per step.
const PIECE_BYTES: usize = 128 << 10;
/// Each step is timed this many times, and the minimum is used.
const ROUNDS: usize = 7;
/// The number of queued messages per offline client.
const QUEUE: usize = 1_000;

/// The duration of the slowest encoding step, for a state with `messages` retained messages and as
/// many queued messages.
pub(super) fn longest(messages: usize) -> Duration {
    let machine = filled(messages);
    let mut pieces: Vec<Duration> = Vec::new();
    for _ in 0..ROUNDS {
        let begun = Instant::now();
        let mut frozen = machine.freeze();
        let mut took = begun.elapsed();
        for place in 0.. {
            let begun = Instant::now();
            let is_done = frozen.encode_step(PIECE_BYTES);
            // The first step includes the time to freeze the state, which happens in the same
            // event-loop turn.
            took += begun.elapsed();
            match pieces.get_mut(place) {
                Some(least) => *least = took.min(*least),
                None => pieces.push(took),
            }
            if is_done {
                break;
            }
            took = Duration::ZERO;
        }
    }
    pieces.into_iter().max().unwrap_or_default()
}

fn filled(messages: usize) -> ShardState {
    let mut machine = ShardState::standalone();
    let retained_messages_max = u32::try_from(messages).unwrap_or(u32::MAX);
    let limits = Limits { retained_messages_max, retained_bytes_max: u64::MAX, ..Limits::default() };
    ask(&mut machine, Op::Boot(QueueLimits::from(&limits)));
    let away = messages / QUEUE;
    for number in 0..away {
        let session = attach(&mut machine, format!("away-{number}"));
        let filter = TopicFilter::parse(&format!("away/{number}").into()).expect("a valid filter");
        let options = SubscriptionOptions { qos: QoS::AtLeastOnce, ..SubscriptionOptions::default() };
        ask(&mut machine, Op::Subscribe { session, subscription_id: None, filters: vec![(filter, options)] });
    }
    let session = attach(&mut machine, "publisher".to_owned());
    for number in 0..away * QUEUE {
        publish(&mut machine, session, format!("away/{}", number % away), false);
    }
    for number in 0..messages {
        publish(&mut machine, session, format!("site/{}/device/{}", number / QUEUE, number % QUEUE), true);
    }
    machine
}

fn attach(machine: &mut ShardState, client_id: String) -> Attachment {
    let attach = Attach {
        client_id: client_id.into(),
        clean_start: false,
        expiry_s: 3_600,
        window: 16,
        will: None,
        old: OldConnection::Unknown,
        expected: Expected::Anything,
    };
    match ask(machine, Op::Attach(Box::new(attach))) {
        Verdict::Attached { session, .. } => session,
        other => panic!("a new client is refused: {other:?}"),
    }
}

fn publish(machine: &mut ShardState, session: Attachment, topic: String, retain: bool) {
    let message = Message {
        topic: TopicName::parse(topic.into()).expect("a valid topic"),
        payload: Bytes::from_static(&[b'x'; 64]),
        qos: QoS::AtLeastOnce,
        retain,
        properties: PublishProperties::default(),
        publisher: "publisher".into(),
        expires_at: None,
    };
    let verdict = ask(machine, Op::Publish(Publish { session, inbound: None, message: Rc::new(message) }));
    assert!(matches!(verdict, Verdict::Accepted { .. }), "{verdict:?}");
}

fn ask(machine: &mut ShardState, op: Op) -> Verdict {
    machine.apply(&Entry { at: WallTime::from_millis(1), stamp: None, op }, &mut Vec::new())
}
