//! Counts the steps in which large states are encoded and restored.

use crate::base::backlog_policy::BacklogOptions;
use crate::base::feature_level::FeatureLevel;
use crate::membership::ShardMap;
use crate::message::Message;
use crate::shard::backlog::BacklogOp;
use crate::shard::tests::{apply, attach_op, attach_op_as, attached, message, subscribe};
use crate::shard::{AttachOp, Op, ShardState, SnapshotError};
use crate::topic::TopicName;
use std::rc::Rc;

/// The byte budget of one step, followed by the most queue slots and other items that a step may process.
const STEP: usize = 16 << 10;
const STEP_SLOTS: usize = 1_024;
const STEP_ITEMS: usize = 256;

/// A state in which each of `sessions` has the same `messages` in its queue.
fn with_queues(sessions: usize, messages: usize) -> ShardState {
    with_queues_at(FeatureLevel::NEWEST, sessions, messages)
}

fn with_queues_at(level: FeatureLevel, sessions: usize, messages: usize) -> ShardState {
    let mut state = ShardState::standalone();
    apply(&mut state, Op::Level(level));
    let policy = BacklogOptions::new(0, 16).policy.at_level(level);
    apply(&mut state, Op::Backlog(Box::new(BacklogOp::SetPolicy(policy))));
    for number in 0..sessions {
        let attach = attach_op_as("alice", AttachOp { client_id: number.to_string().into(), ..attach_op() });
        let session = attached(&apply(&mut state, attach));
        apply(&mut state, subscribe(session, "#"));
    }
    (0..messages).for_each(|_| drop(apply(&mut state, Op::Report(Rc::new(message())))));
    state
}

/// The number of steps that encode `state`, and of those that restore it.
fn steps(state: &ShardState) -> (usize, usize) {
    let mut encoder = state.freeze_for_transfer();
    let encoding = (1..).find(|_| encoder.encode_step(STEP)).expect("the encoding ends");
    let mut restore = ShardState::restore_stepwise(encoder.into_chunks(), ShardMap::new(1));
    let (restoring, restored) =
        (1..).find_map(|count| Some((count, restore.step(STEP)?))).expect("the restoring ends");
    let restored = restored.expect("a fresh snapshot decodes");
    restored.check();
    assert!(state.first_difference(&restored).is_none());
    (encoding, restoring)
}

#[test]
fn step_covers_a_bounded_number_of_packed_slots() {
    let (sessions, messages) = (8, 16 * STEP_SLOTS);
    let (encoding, restoring) = steps(&with_queues_at(FeatureLevel::FOURTH, sessions, messages));
    let pass = sessions * messages / STEP_SLOTS;
    // Restoring decodes the slots, and then checks their references.
    assert!(encoding >= pass && restoring >= 2 * pass, "{encoding} and {restoring} steps");
}

#[test]
fn snapshot_reuses_the_blocks_of_a_long_queue() {
    let (encoding, restoring) = steps(&with_queues(2, 64 * STEP_SLOTS));
    // Only the first block of each queue is packed again. Restoring checks every reference.
    assert!((2..16).contains(&encoding) && restoring >= 2 * 64, "{encoding} and {restoring} steps");
}

#[test]
fn step_covers_a_bounded_number_of_sessions() {
    let (encoding, restoring) = steps(&with_queues(16 * STEP_ITEMS, 0));
    // Each session has a record, a queue and an owner. Restoring also indexes the first two.
    assert!(encoding >= 3 * 16 && restoring >= 6 * 16, "{encoding} and {restoring} steps");
}

#[test]
fn step_covers_a_bounded_number_of_retained_messages() {
    let mut state = with_queues(0, 0);
    for number in 0..16 * STEP_ITEMS {
        let topic = TopicName::parse(number.to_string().into()).expect("valid");
        apply(&mut state, Op::Report(Rc::new(Message { topic, retain: true, ..message() })));
    }
    let (encoding, restoring) = steps(&state);
    // Each retained message is two items, the message and its topic. Restoring also indexes the topics.
    assert!(encoding >= 2 * 16 && restoring >= 3 * 16, "{encoding} and {restoring} steps");
}

#[test]
fn reference_to_the_wrong_message_is_detected() {
    let mut bytes = with_queues(1, 3).snapshot().concat();
    // The encoding of two queue slots that hold unacknowledged QoS 1 messages at offsets 0 and 1.
    let slots = [0, 0, 1, 0, 0, 0, 0, 1, 1, 0, 0, 0];
    let at = bytes.windows(slots.len()).rposition(|part| part == slots).expect("the snapshot has the slots");
    bytes[at + 1] = 1;
    assert_eq!(ShardState::restore_standalone(&[bytes.into()]).err(), Some(SnapshotError::Malformed));
}
