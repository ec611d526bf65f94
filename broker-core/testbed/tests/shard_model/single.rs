//! Property test of a single shard: the same entries produce the same snapshot, restoring a
//! snapshot does not change behavior, and the state is consistent after every entry.

use broker_core::codec::packet::{QoS, RetainHandling, SubscriptionOptions};
use broker_core::ids::{Lsn, PacketId, QueuePos, SessionEpoch, ShardId};
use broker_core::internal::message::Message;
use broker_core::internal::replication::local::{StandaloneLog, decode};
use broker_core::internal::shard::entry::{AttachPrecondition, StoredWill, TakeoverDeliveryState};
use broker_core::internal::shard::{
    ApplyResult, AttachOp, DeliveryStep, DetachOp, FencingToken, Op, PublishOp, QueueLimits, ShardEntry,
    ShardSnapshotEncoder, ShardState, SideEffect,
};
use broker_core::time::{Duration, Instant, WallTime};
use broker_core::{Durability, FeatureLevel};
use bytestring::ByteString;
use proptest::prelude::*;
use quorate_testbed::packets::{stored_message, topic_filter};
use std::collections::BTreeMap;
use std::rc::Rc;

const CLIENTS: [&str; 4] = ["a", "b", "c", "d"];
const TOPICS: [&str; 4] = ["t", "t/1", "u", "$s"];
const FILTERS: [&str; 7] = ["t", "t/#", "#", "+/1", "$share/g/t/#", "$share/h/#", "$share/g/u"];

/// A random action of one client. Its numbers are resolved against the shard's state when it runs.
#[derive(Clone, Debug)]
enum RandomAction {
    Attach { clean_start: bool, expiry_s: u32, window: u16, will: Option<(u32, bool)>, old: u8 },
    Detach { expiry_s: Option<u32>, discard_will: bool, sent: u64, grace_ms: u32 },
    Publish { topic: usize, qos: QoS, retain: bool, bytes: usize, expiry_s: Option<u32>, id: u16 },
    Release { id: u16 },
    Subscribe { filters: Vec<(usize, SubscriptionOptions)>, id: Option<u32> },
    Unsubscribe { filter: usize },
    Progress { steps: Vec<(u64, bool)> },
    Boot { queue_messages_max: u32 },
    Tick,
    Upgrade,
}

fn qos() -> impl Strategy<Value = QoS> {
    prop_oneof![Just(QoS::AtMostOnce), Just(QoS::AtLeastOnce), Just(QoS::ExactlyOnce)]
}

fn options() -> impl Strategy<Value = SubscriptionOptions> {
    let handling =
        prop_oneof![Just(RetainHandling::Always), Just(RetainHandling::IfNew), Just(RetainHandling::Never)];
    (qos(), any::<bool>(), any::<bool>(), handling).prop_map(
        |(qos, no_local, retain_as_published, retain_handling)| SubscriptionOptions {
            qos,
            no_local,
            retain_as_published,
            retain_handling,
        },
    )
}

fn expiry() -> impl Strategy<Value = u32> {
    prop_oneof![Just(0), 1..30_u32, Just(u32::MAX)]
}

fn action() -> impl Strategy<Value = RandomAction> {
    let will = proptest::option::of((0..20_u32, any::<bool>()));
    let attach = (any::<bool>(), expiry(), 1..6_u16, will, 0..3_u8).prop_map(
        |(clean_start, expiry_s, window, will, old)| RandomAction::Attach {
            clean_start: clean_start && window == 1,
            expiry_s,
            window,
            will,
            old,
        },
    );
    let grace_ms = prop_oneof![Just(0_u32), 1..9_000_u32];
    let detach = (proptest::option::of(expiry()), any::<bool>(), 0..9_u64, grace_ms).prop_map(
        |(expiry_s, discard_will, sent, grace_ms)| RandomAction::Detach {
            expiry_s,
            discard_will,
            sent,
            grace_ms,
        },
    );
    let size = prop_oneof![Just(0_usize), 1..40_usize];
    let publish = (0..TOPICS.len(), qos(), any::<bool>(), size, proptest::option::of(1..20_u32), 0..5_u16)
        .prop_map(|(topic, qos, retain, bytes, expiry_s, id)| RandomAction::Publish {
            topic,
            qos,
            retain,
            bytes,
            expiry_s,
            id,
        });
    let release = (1..5_u16).prop_map(|id| RandomAction::Release { id });
    let filters = proptest::collection::vec((0..FILTERS.len(), options()), 1..4);
    let subscribe = (filters, proptest::option::of(1..9_u32))
        .prop_map(|(filters, id)| RandomAction::Subscribe { filters, id });
    let unsubscribe = (0..FILTERS.len()).prop_map(|filter| RandomAction::Unsubscribe { filter });
    let steps = proptest::collection::vec((0..9_u64, any::<bool>()), 1..5);
    let progress = steps.prop_map(|steps| RandomAction::Progress { steps });
    prop_oneof![
        4 => attach,
        2 => detach,
        8 => publish,
        2 => release,
        4 => subscribe,
        1 => unsubscribe,
        5 => progress,
        1 => (1..6_u32).prop_map(|queue_messages_max| RandomAction::Boot { queue_messages_max }),
        1 => Just(RandomAction::Tick),
        1 => Just(RandomAction::Upgrade),
    ]
}

/// A client, its action, the delay before it in milliseconds, and whether it comes from a stale connection.
type RandomStep = (usize, RandomAction, u64, bool);

/// Generates the steps, and the index of the step at which to snapshot.
fn run() -> impl Strategy<Value = (Vec<RandomStep>, usize)> {
    let step = (0..CLIENTS.len(), action(), 0..4_000_u64, proptest::bool::weighted(0.05));
    (proptest::collection::vec(step, 1..80), 0..80_usize)
}

fn fencing_token(state: &ShardState, client: usize, stale: bool) -> Option<FencingToken> {
    let mut fencing_token = state.session_of(CLIENTS[client])?.fencing_token();
    if stale {
        fencing_token.epoch = SessionEpoch(fencing_token.epoch.0.checked_sub(1)?);
    }
    Some(fencing_token)
}

fn position(state: &ShardState, client: usize, ahead: u64) -> Option<QueuePos> {
    let session = state.session_of(CLIENTS[client])?.session_id;
    let base =
        state.session_state(session).map(|session_state| session_state.queue.base()).unwrap_or_default();
    Some(QueuePos(base.0 + ahead))
}

/// The operation for `action` in the current state, or `None` if no gateway could propose it.
fn op(state: &ShardState, client: usize, action: &RandomAction, stale: bool) -> Option<Op> {
    let session = fencing_token(state, client, stale);
    Some(match *action {
        RandomAction::Attach { clean_start, expiry_s, window, will, old } => {
            let session_state = fencing_token(state, client, false);
            let will = will.map(|(delay_s, retain)| StoredWill {
                delay_s,
                expiry_s: None,
                message: message(client, 0, QoS::AtLeastOnce, retain, 5),
            });
            let old = match (old, session_state) {
                (0, Some(session_state)) => TakeoverDeliveryState::Sent(
                    session_state,
                    vec![(ShardId(0), position(state, client, 2)?)],
                ),
                (1, _) => TakeoverDeliveryState::Silent,
                _ => TakeoverDeliveryState::Unknown,
            };
            let client_id = ByteString::from_static(CLIENTS[client]);
            Op::Attach(Box::new(AttachOp {
                client_id,
                clean_start,
                expiry_s,
                window,
                will,
                old,
                expected: AttachPrecondition::Anything,
            }))
        }
        RandomAction::Detach { expiry_s, discard_will, sent, grace_ms } => {
            // The gateway rejects a DISCONNECT that sets an expiry if CONNECT had none.
            // [MQTT-3.14.2-2]
            let expiry_s =
                expiry_s.filter(|_| state.session_of(CLIENTS[client]).is_some_and(|s| s.expiry_s > 0));
            Op::Detach(DetachOp {
                session: session?,
                expiry_s,
                discard_will,
                sent: vec![(ShardId(0), position(state, client, sent)?)],
                grace_ms,
            })
        }
        RandomAction::Publish { topic, qos, retain, bytes, expiry_s, id } => {
            let durable = state.session_of(CLIENTS[client])?.durable;
            let at = state.time();
            let expires_at = expiry_s.map(|seconds| at + Duration::from_secs(u64::from(seconds)));
            Op::Publish(PublishOp {
                session: session?,
                inbound: PacketId::new(id).filter(|_| durable && qos == QoS::ExactlyOnce),
                message: Rc::new(Message { expires_at, ..message(client, topic, qos, retain, bytes) }),
            })
        }
        RandomAction::Release { id } => Op::Release { session: session?, id: PacketId::new(id)? },
        RandomAction::Subscribe { ref filters, id } => {
            let durable = state.session_of(CLIENTS[client])?.durable;
            let requested = filters.iter().map(|(at, options)| (topic_filter(FILTERS[*at]), *options));
            let filters = requested.filter(|(filter, _)| durable || filter.share().is_some()).collect();
            Op::Subscribe { session: session?, subscription_id: id, filters }
        }
        RandomAction::Unsubscribe { filter: at } => {
            Op::Unsubscribe { session: session?, filters: vec![topic_filter(FILTERS[at])] }
        }
        RandomAction::Progress { ref steps } => {
            let base = position(state, client, 0)?;
            let step = |(ahead, received): &(u64, bool)| {
                (
                    QueuePos(base.0 + ahead),
                    if *received { DeliveryStep::Received } else { DeliveryStep::Done },
                )
            };
            Op::Progress { session: session?, steps: steps.iter().map(step).collect() }
        }
        RandomAction::Boot { queue_messages_max } => Op::Boot(limits(queue_messages_max)),
        RandomAction::Tick => Op::Tick,
        // The newest level gives shared subscriptions their own queues.
        RandomAction::Upgrade => Op::Level(FeatureLevel::NEWEST),
    })
}

fn limits(queue_messages_max: u32) -> QueueLimits {
    QueueLimits {
        queue_messages_max,
        queue_bytes_max: 150,
        subscriptions_max: 4,
        sessions_max: 3,
        retained_messages_max: 2,
        retained_bytes_max: 60,
    }
}

fn message(client: usize, topic: usize, qos: QoS, retain: bool, bytes: usize) -> Message {
    let publisher = ByteString::from_static(CLIENTS[client]);
    Message { retain, publisher, ..stored_message(TOPICS[topic], vec![b'x'; bytes], qos) }
}

/// Round-trips an entry through its WAL encoding.
fn wal_round_trip(group: &mut StandaloneLog<()>, entry: &ShardEntry) -> ShardEntry {
    group.propose(entry.clone(), (), true);
    let write = group.take_write(Instant::ZERO).expect("a record");
    let read = decode(&write.records[0]).expect("the written record is readable");
    assert_eq!(read, *entry);
    read
}

/// The tail position of each durable session's queue.
fn tails(state: &ShardState) -> BTreeMap<ByteString, u64> {
    let durable = state.sessions().filter(|record| record.durable);
    let tail = |session| state.session_state(session).map_or(0, |session_state| session_state.queue.tail().0);
    durable.map(|record| (record.client_id.clone(), tail(record.session_id))).collect()
}

/// The sessions that must receive `publish` with QoS 1 or 2 through a non-shared subscription.
fn wanted_by(state: &ShardState, publish: &PublishOp) -> Vec<ByteString> {
    let message = &publish.message;
    let is_subscribed = |record: &&broker_core::internal::shard::session::SessionRecord| {
        record.subscriptions.iter().any(|(filter, subscription)| {
            let own = subscription.options.no_local && record.client_id == message.publisher;
            filter.share().is_none()
                && filter.matches(&message.topic)
                && !own
                && subscription.options.qos.min(message.qos) > QoS::AtMostOnce
        })
    };
    state.sessions().filter(is_subscribed).map(|record| record.client_id.clone()).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]

    #[test]
    fn snapshot_at_any_entry_preserves_behavior_and_invariants((actions, snapshot_at) in run()) {
        let mut group = StandaloneLog::new(Durability::Sync, Lsn(0), 0, Instant::ZERO);
        let (mut live, mut entries) = (ShardState::standalone(), Vec::new());
        let mut restored: Option<ShardState> = None;
        let mut frozen = None;
        let mut wall = WallTime::from_millis(1_000);
        let first = (0, RandomAction::Boot { queue_messages_max: 3 }, 0, false);
        for (at, (client, action, pause_ms, stale)) in std::iter::once(&first).chain(&actions).enumerate() {
            wall = wall + Duration::from_millis(*pause_ms);
            let Some(op) = op(&live, *client, action, *stale) else { continue };
            let entry = wal_round_trip(&mut group, &ShardEntry { at: wall, stamp: None, op });
            let quiet = live.next_deadline().is_none_or(|due| due > wall);
            let before = tails(&live);
            let wanted = match &entry.op {
                Op::Publish(publish) if quiet => wanted_by(&live, publish),
                _ => Vec::new(),
            };
            let mut effects = Vec::new();
            let verdict = live.apply(&entry, &mut effects);
            live.check();
            if matches!(verdict, ApplyResult::Accepted { .. }) {
                for client in &wanted {
                    let queued = tails(&live)[client] > before[client];
                    let dropped = effects.iter().any(|effect| {
                        matches!(effect, SideEffect::Dropped { client_id: Some(id), .. } if id == client)
                    });
                    prop_assert!(queued || dropped, "the message for {client} was neither queued nor reported as dropped");
                }
            }
            if matches!(verdict, ApplyResult::Fenced) && quiet {
                prop_assert!(effects.is_empty(), "a fenced request changes nothing");
                prop_assert_eq!(&before, &tails(&live));
            }
            if let Some((frozen, _)) = &mut frozen {
                ShardSnapshotEncoder::encode_step(frozen, 64);
            }
            if let Some(restored) = &mut restored {
                let mut again = Vec::new();
                prop_assert_eq!(restored.apply(&entry, &mut again), verdict);
                prop_assert_eq!(again, effects);
                restored.check();
            } else if at >= snapshot_at {
                let copy = ShardState::restore_standalone(&live.snapshot()).expect("a snapshot can be read");
                copy.check();
                prop_assert_eq!(copy.snapshot(), live.snapshot());
                restored = Some(copy);
                frozen = Some((live.freeze(), live.snapshot()));
            }
            entries.push(entry);
        }
        if let Some((frozen, then)) = frozen {
            prop_assert_eq!(frozen.into_chunks(), then, "a frozen copy encodes the state at the time of freezing");
        }
        let mut replayed = ShardState::standalone();
        for entry in &entries {
            replayed.apply(entry, &mut Vec::new());
        }
        prop_assert_eq!(replayed.snapshot(), live.snapshot());
        if let Some(restored) = restored {
            prop_assert_eq!(restored.snapshot(), live.snapshot());
        }
    }
}
