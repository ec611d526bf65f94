//! Tests of packed queues, and of the formats of message segments.

use super::{BacklogOp, QueueRange};
use crate::base::backlog_policy::{BacklogOptions, BacklogPolicy, Overflow};
use crate::base::feature_level::FeatureLevel;
use crate::base::format;
use crate::base::format::tests::check_golden_nested;
use crate::base::ids::{Offset, QueuePos, SessionId};
use crate::base::rng::mix;
use crate::base::time::WallTime;
use crate::codec::packet::QoS;
use crate::message::Message;
use crate::shard::entry::{AttachPrecondition, DetachOp};
use crate::shard::queue::encoding::{QueueEncoding, elements};
use crate::shard::queue::slots::SlotDeque;
use crate::shard::queue::{QueueSlot, QueuedMessage};
use crate::shard::session::SessionRecord;
use crate::shard::session_state::retired::RELEASE_STEP;
use crate::shard::state::ExpiryCursor;
use crate::shard::tests::{
    apply, apply_at, attach_as, attach_op, attach_op_as, attached, filter, message, round_trip, subscribe,
};
use crate::shard::{AttachOp, GatewayId, Op, ShardEntry, ShardState, SideEffect};
use proptest::prelude::{ProptestConfig, any, prop, prop_assert, prop_assert_eq, proptest};
use std::collections::VecDeque;
use std::rc::Rc;

const POLICY: BacklogPolicy =
    BacklogPolicy { segment_bytes: 100, memory_bytes: 200, is_unlimited: true, overflow: Overflow::Refuse };

fn slot(number: u64) -> QueueSlot {
    let subscription_ids = vec![7; (number % 3) as usize];
    match number % 11 {
        0 => QueueSlot::Done,
        1 => QueueSlot::Received,
        _ => QueueSlot::Waiting(QueuedMessage {
            offset: Offset(number),
            qos: QoS::AtLeastOnce,
            retain: false,
            subscription_ids,
            group: number.is_multiple_of(701).then(|| Rc::new(filter("$share/g/t"))),
        }),
    }
}

/// A state whose session had `count` queued messages when segments were enabled.
fn upgraded(count: usize) -> ShardState {
    let mut state = ShardState::standalone();
    let session = attached(&apply(&mut state, attach_as("alice")));
    apply(&mut state, subscribe(session, "#"));
    for _ in 0..count {
        apply(&mut state, Op::Report(Rc::new(Message { retain: true, ..message() })));
    }
    apply(&mut state, Op::Backlog(Box::new(BacklogOp::SetPolicy(POLICY))));
    state
}

#[test]
fn queue_of_an_older_version_is_sealed_and_survives_a_snapshot() {
    let state = upgraded(300);
    let restored = round_trip(&state);
    restored.check();
    let (_, session_state) = restored.session_states().next().expect("a queue");
    let Some(QueueSlot::Waiting(first)) = session_state.queue.get(QueuePos(0)) else {
        panic!("a queued message")
    };
    assert!(restored.pending(session_state, QueuePos(0)).is_none(), "the message is sealed");
    assert_eq!(
        restored.message_in_memory(first.offset).expect("the file is unwritten").payload,
        message().payload
    );
}

#[test]
fn snapshot_for_a_transfer_does_not_depend_on_the_files_written() {
    let mut state = upgraded(10);
    let before = state.freeze_for_transfer().into_chunks();
    let first = state.segments().ids().next().expect("a segment");
    state.segments_mut().mark_written(first);
    assert_eq!(state.freeze_for_transfer().into_chunks(), before);
}

#[test]
fn encodings_are_stable() {
    let state = upgraded(4);
    let compact = BacklogOp::Compact(
        state.segments().ids().next().expect("a segment"),
        vec![(Offset(1), Rc::new(message()))],
    );
    check_golden_nested("BacklogOp", &[("set_policy", BacklogOp::SetPolicy(POLICY)), ("compact", compact)]);
    // The snapshot includes a segment's index and file.
    check_golden_nested("BacklogSnapshot", &[("sealed", state.snapshot())]);
}

#[test]
fn long_queue_of_an_ended_session_is_released_in_steps_that_survive_a_snapshot() {
    let mut state = upgraded(2 * RELEASE_STEP + 5);
    apply(&mut state, Op::Level(FeatureLevel::FOURTH));
    let expected = AttachPrecondition::Last(state.sessions().next().map(SessionRecord::fencing_token));
    let clean_start = attach_op_as("alice", AttachOp { clean_start: true, expected, ..attach_op() });
    let steps = [(clean_start, 0), (Op::Tick, RELEASE_STEP), (Op::Tick, RELEASE_STEP), (Op::Tick, 5)];
    for (op, expected) in steps {
        let mut effects = Vec::new();
        state.apply(&ShardEntry { at: WallTime::default(), stamp: None, op }, &mut effects);
        let counts = effects.into_iter().map(|effect| match effect {
            SideEffect::Dropped { .. } => 1,
            SideEffect::BacklogDropped { count, .. } => count as usize,
            _ => 0,
        });
        assert_eq!(counts.sum::<usize>(), expected);
        assert_eq!(state.next_deadline() == Some(state.time()), expected != 5, "a tick is due until the end");
        round_trip(&state).check();
    }
    assert!(state.segments().is_empty());
}

#[test]
fn encodings_of_level_4_are_stable_and_refused_at_level_3() {
    let mut state = upgraded(4);
    let op = BacklogOp::SetFullSessions(state.sessions().map(|record| record.session_id).collect());
    apply(&mut state, Op::Backlog(Box::new(op.clone())));
    assert!(ShardState::check_snapshot(FeatureLevel::THIRD, &state.snapshot()).is_err());
    let restored = ShardState::restore_standalone(&state.snapshot()).expect("a fresh snapshot decodes");
    assert_eq!(restored.full_sessions().len(), 1);
    check_golden_nested("FullSessions", &[("op_and_snapshot", (op, state.snapshot()))]);
}

#[test]
fn encodings_of_group_queues_are_stable() {
    let mut state = ShardState::standalone();
    apply(&mut state, Op::Level(FeatureLevel::GROUP_QUEUES));
    let session = attached(&apply(&mut state, attach_as("alice")));
    apply(&mut state, subscribe(session, "$share/g/t"));
    // The group's only member is assigned the first message at a lower QoS, and disconnects before the
    // second.
    for op in [
        Op::Report(Rc::new(message())),
        Op::GatewayLost(GatewayId::default()),
        Op::Report(Rc::new(message())),
    ] {
        apply(&mut state, op);
    }
    let restored = round_trip(&state);
    assert_eq!(restored.session_states().filter(|(id, _)| crate::shard::is_subqueue(*id)).count(), 1);
    check_golden_nested(
        "GroupQueues",
        &[("op_and_snapshot", (BacklogOp::ForgoGroupQueues, state.snapshot()))],
    );
}

const LATER: WallTime = WallTime::from_millis(10_000);

/// A disconnected session whose queue has `lasting` messages without expiry, then `expiring` ones with it.
fn with_expiring(lasting: usize, expiring: u64) -> ShardState {
    let mut state = upgraded(lasting);
    apply(&mut state, Op::Level(FeatureLevel::EAGER_EXPIRY));
    let session = state.sessions().next().expect("a session").fencing_token();
    let sent = vec![(state.shard(), QueuePos(0))];
    apply(
        &mut state,
        Op::Detach(DetachOp { session, expiry_s: None, discard_will: false, sent, grace_ms: 0 }),
    );
    for number in 0..expiring {
        let expires_at = Some(WallTime::from_millis(1_000 + number % 3 * 700));
        apply(&mut state, Op::Report(Rc::new(Message { expires_at, ..message() })));
    }
    state
}

#[test]
fn expiry_takes_bounded_steps_and_leaves_bounded_gaps() {
    // Behind an unexpired message, every 4,096th position (4,095 and 8,191) keeps its expired message.
    for (lasting, kept) in [(0, 0), (1, 3)] {
        let snapshot = with_expiring(lasting, 9_000).snapshot();
        let mut state = ShardState::restore_standalone(&snapshot).expect("a fresh snapshot decodes");
        let waiting =
            |state: &ShardState| state.session_states().next().expect("a queue").1.queue.backlog().0;
        let mut cursor = ExpiryCursor::default();
        for _ in 0..9 {
            let (before, op) =
                (waiting(&state), state.find_expired(&mut cursor, 1_001, LATER).expect("an entry"));
            round_trip(&state);
            apply_at(&mut state, LATER, Op::Backlog(Box::new(op)));
            state.check();
            assert!(before - waiting(&state) <= 1_001);
        }
        assert_eq!(
            (waiting(&state), state.find_expired(&mut ExpiryCursor::default(), 10_000, LATER)),
            (kept, None)
        );
    }
}

#[test]
fn replica_keeps_the_messages_of_a_logged_range_that_have_not_expired() {
    let mut state = with_expiring(1, 30);
    let op = state.find_expired(&mut ExpiryCursor::default(), 100, LATER).expect("an entry");
    apply_at(&mut state, WallTime::from_millis(1_699), Op::Backlog(Box::new(op)));
    let waiting = state.session_states().next().expect("a queue").1.queue.backlog().0;
    assert!((21..31).contains(&waiting), "{waiting} messages are left, and 10 of 31 have expired");
}

#[test]
fn encodings_of_expiry_are_stable() {
    let range = QueueRange { session: SessionId(1), from: QueuePos(2), to: QueuePos(300) };
    let value = (BacklogOp::DropExpired(vec![range]), with_expiring(0, 4).snapshot());
    check_golden_nested("Expiry", &[("op_and_snapshot", value)]);
}

#[test]
fn encodings_of_compressed_indexes_are_stable() {
    let mut state = with_expiring(70, 6);
    apply(&mut state, Op::Level(FeatureLevel::COMPRESSED_INDEXES));
    round_trip(&state);
    let (queue, mut bytes) = (&state.session_states().next().expect("a queue").1.queue, Vec::new());
    let last = state.segments().by_last.values().last().expect("a segment");
    last.describe(FeatureLevel::COMPRESSED_INDEXES, &mut bytes);
    bytes.extend(encode(queue.slots(), queue.base(), QueueEncoding::Columns));
    check_golden_nested("CompressedIndexes", &[("segment_and_slots", bytes)]);
}

#[test]
fn reading_on_disk_takes_less_than_a_byte_of_memory() {
    let mut state = with_expiring(0, 0);
    apply(&mut state, Op::Backlog(Box::new(BacklogOp::SetPolicy(BacklogOptions::new(16 << 20, 16).policy))));
    let mut memory_after = |count: u64| {
        for number in 0..count {
            let payload = vec![0; 20 + mix(number) as usize % 16].into();
            apply(&mut state, Op::Report(Rc::new(Message { payload, ..message() })));
        }
        state.segments().index_bytes()
            + state.session_states().next().expect("a queue").1.queue.memory_bytes()
    };
    let (before, after) = (memory_after(16_384), memory_after(65_536));
    assert!((16_384..65_536).contains(&(after - before)), "{before} bytes grew to {after}");
}

fn encode(slots: &SlotDeque, base: QueuePos, packing: QueueEncoding) -> Vec<u8> {
    let ((count, elements), mut bytes) = (elements(slots, base, packing), Vec::new());
    format::append(&count, &mut bytes);
    elements.for_each(|(element, _)| format::append(&element, &mut bytes));
    bytes
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn packed_slots_behave_like_a_plain_queue(
        rounds in prop::collection::vec((any::<u64>(), 0..6_000_u64, 0..3_000_usize, 0..2_000_usize), 1..6),
    ) {
        let (mut slots, mut model, mut base) = (SlotDeque::default(), VecDeque::new(), QueuePos(0));
        for (first, pushes, pops, index) in rounds {
            for number in (0..pushes).map(|nth| first.wrapping_add(nth)) {
                slots.push_back(base, slot(number));
                model.push_back(slot(number));
            }
            base.0 += pops.min(model.len()) as u64;
            for _ in 0..pops {
                prop_assert_eq!(slots.pop_front(), model.pop_front());
            }
            let dropped: Vec<_> = (0..model.len()).step_by(1 + index).collect();
            slots.update(&dropped, |slot| *slot = QueueSlot::Done);
            dropped.iter().for_each(|index| model[*index] = QueueSlot::Done);
            prop_assert!(slots.iter().eq(&model));
            prop_assert!(slots.scan(index).eq(model.iter().skip(index).cloned()));
            let is_shared = |at: &usize| matches!(&model[*at], QueueSlot::Waiting(it) if it.group.is_some());
            prop_assert!(slots.shared().map(|(at, _)| at).eq((0..model.len()).filter(is_shared)));
            let canonical = encode(&slots, base, QueueEncoding::Columns);
            for packing in [QueueEncoding::None, QueueEncoding::Varints, QueueEncoding::Columns] {
                let decoded = format::exactly::<SlotDeque>(&encode(&slots, base, packing)).expect("valid");
                prop_assert!(decoded == slots && encode(&decoded, base, QueueEncoding::Columns) == canonical);
                if first.is_multiple_of(3) {
                    slots = decoded;
                }
            }
            prop_assert_eq!(slots.get_mut(index), model.get_mut(index));
        }
    }
}
