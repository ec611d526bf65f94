use super::{MESSAGES_PER_SESSION_MAX, MESSAGES_TOTAL_MAX, Qos0Recipient, Qos0Sequence, ReconnectBuffer};
use crate::architecture::ownership::clock::ClockReading;
use crate::base::ids::{NodeId, SessionEpoch, SessionId, Term};
use crate::base::time::{Instant, WallTime};
use crate::codec::packet::QoS;
use crate::message::Message;
use crate::shard::{FencingToken, GatewayId};
use crate::topic::TopicName;
use std::rc::Rc;

const SESSION: SessionId = SessionId(1);
const ALL: [NodeId; 2] = [NodeId(1), NodeId(2)];

fn at(ms: u64) -> Instant {
    Instant::from_nanos(ms * 1_000_000)
}

fn fencing_token(epoch: u64) -> FencingToken {
    FencingToken { session_id: SESSION, epoch: SessionEpoch(epoch) }
}

fn gateway(node: u32) -> GatewayId {
    GatewayId { node: NodeId(node), boot_epoch: 1, generation: 0 }
}

impl ReconnectBuffer {
    fn keep_number(&mut self, number: u64, epoch: u64, now: Instant) {
        self.keep_at(fencing_token(epoch), number, now);
    }

    fn keep_for(&mut self, session_id: SessionId, number: u64, now: Instant) {
        self.keep_at(FencingToken { session_id, epoch: SessionEpoch(1) }, number, now);
    }

    fn keep_at(&mut self, session: FencingToken, number: u64, now: Instant) {
        let message = Message::new(TopicName::parse("t".into()).expect("valid"), "m".into(), QoS::AtMostOnce);
        let target = Qos0Recipient { session, retain: false, subscription_ids: Vec::new() };
        let clock = ClockReading { time: WallTime::default(), now };
        self.keep(Qos0Sequence { term: Term(2), number }, Rc::new(message), None, target, clock);
    }

    fn take_numbers(&mut self, now: Instant) -> Vec<u64> {
        self.take(SESSION, now).map(|waiting| waiting.sequence.number).collect()
    }
}

#[test]
fn returned_messages_precede_later_ones() {
    let mut buffer = ReconnectBuffer::default();
    buffer.keep_number(7, 2, at(0));
    buffer.keep_number(5, 1, at(1));
    buffer.keep_number(8, 2, at(2));
    buffer.keep_number(6, 1, at(3));
    assert_eq!(buffer.take_numbers(at(4)), [5, 6, 7, 8]);
    assert!(buffer.take_numbers(at(4)).is_empty());
    assert_eq!(buffer.count, 0);
}

#[test]
fn messages_and_recalls_expire_after_one_second() {
    let mut buffer = ReconnectBuffer::default();
    buffer.keep_number(1, 1, at(0));
    buffer.keep_number(2, 1, at(600));
    assert_eq!(buffer.take_numbers(at(1_000)), [2]);
    buffer.on_connection_left(fencing_token(1), gateway(1), at(1_000));
    assert!(buffer.recall(SESSION, &ALL, at(1_999)).is_some());
    assert_eq!(buffer.on_timer(at(2_998), |_| None), []);
    assert_eq!(buffer.on_timer(at(2_999), |_| None), [SESSION]);
    assert!(!buffer.is_recalling(SESSION));
    buffer.on_connection_left(fencing_token(2), gateway(1), at(3_000));
    assert!(
        buffer.recall(SESSION, &ALL, at(4_000)).is_none(),
        "the previous connection is too old to recall"
    );
}

#[test]
fn messages_do_not_time_out_while_a_connection_waits() {
    let mut buffer = ReconnectBuffer::default();
    buffer.keep_number(1, 1, at(0));
    buffer.keep_number(2, 1, at(600));
    buffer.keep_number(3, 1, at(1_500));
    for ms in [2_000, 3_000, 4_000] {
        buffer.on_timer(at(ms), |_| Some(at(1_000)));
    }
    assert_eq!(buffer.take_numbers(at(1_000)), [2, 3], "the first message timed out before the request");

    buffer.keep_number(4, 1, at(5_000));
    buffer.on_timer(at(6_000), |_| Some(at(5_000)));
    assert_eq!(buffer.count, 1);
    // The connection has ended.
    buffer.on_timer(at(7_000), |_| None);
    assert_eq!((buffer.count, buffer.waiting.len(), buffer.order.len()), (0, 0, 0));
}

#[test]
fn only_matching_answer_ends_recall() {
    let mut buffer = ReconnectBuffer::default();
    buffer.on_connection_left(fencing_token(3), gateway(1), at(0));
    assert!(buffer.recall(SESSION, &ALL, at(1)).is_some());
    assert!(!buffer.on_recalled(NodeId(2), fencing_token(3)));
    assert!(!buffer.on_recalled(NodeId(1), fencing_token(2)));
    assert!(buffer.is_recalling(SESSION));
    assert!(buffer.on_recalled(NodeId(1), fencing_token(3)));
    assert!(!buffer.is_recalling(SESSION));
    // The buffer stops waiting for undelivered messages from a node when the link to it is lost.
    buffer.on_connection_left(fencing_token(4), gateway(1), at(2));
    assert!(buffer.recall(SESSION, &ALL, at(3)).is_some());
    assert_eq!(buffer.on_peer_down(NodeId(2)), []);
    assert_eq!(buffer.on_peer_down(NodeId(1)), [SESSION]);
}

#[test]
fn connection_that_received_nothing_is_not_recalled() {
    let mut buffer = ReconnectBuffer::default();
    buffer.on_connection_left(fencing_token(1), gateway(1), at(0));
    assert!(buffer.recall(SESSION, &ALL, at(1)).is_some());
    // The session is taken over again before the first gateway has answered.
    buffer.on_connection_left(fencing_token(2), gateway(2), at(2));
    assert!(buffer.on_recalled(NodeId(1), fencing_token(1)));
    assert!(buffer.recall(SESSION, &ALL, at(3)).is_none());
    // The session is taken over again before the second gateway has requested the queue.
    buffer.on_connection_left(fencing_token(3), gateway(1), at(4));
    buffer.on_connection_left(fencing_token(4), gateway(2), at(5));
    assert_eq!(buffer.recall(SESSION, &ALL, at(6)).map(|earlier| earlier.session), Some(fencing_token(3)));
}

#[test]
fn unreachable_gateway_is_not_recalled() {
    let mut buffer = ReconnectBuffer::default();
    buffer.on_connection_left(fencing_token(1), gateway(1), at(0));
    assert!(buffer.recall(SESSION, &ALL[1..], at(1)).is_none());
    assert!(!buffer.is_recalling(SESSION) && !buffer.must_buffer(SESSION));
}

#[test]
fn total_limit_evicts_oldest_sessions_without_leaks() {
    let mut buffer = ReconnectBuffer::default();
    let sessions = MESSAGES_TOTAL_MAX as u64 + 10;
    for number in 0..sessions {
        buffer.keep_for(SessionId(number), number, at(number / 100));
    }
    assert_eq!((buffer.count, buffer.waiting.len()), (MESSAGES_TOTAL_MAX, MESSAGES_TOTAL_MAX));
    assert!(!buffer.must_buffer(SessionId(9)) && buffer.must_buffer(SessionId(10)));
    assert_eq!(buffer.on_timer(at(2_000), |_| None), []);
    assert_eq!((buffer.count, buffer.waiting.len(), buffer.order.len()), (0, 0, 0));
}

#[test]
fn late_returned_message_is_rejected() {
    let mut buffer = ReconnectBuffer::default();
    let (first, second, third) = (fencing_token(1), fencing_token(2), fencing_token(3));
    // The leader does not know yet that the first connection has closed.
    assert!(buffer.accepts_returned(first, Some(first)));
    buffer.on_connection_left(first, gateway(1), at(0));
    assert!(buffer.accepts_returned(first, None));
    assert!(buffer.recall(SESSION, &ALL, at(1)).is_some());
    assert!(buffer.accepts_returned(first, Some(second)));
    assert_eq!(buffer.on_timer(at(2_000), |_| None), [SESSION]);
    assert!(
        !buffer.accepts_returned(first, Some(second)),
        "the second connection already received the buffered messages"
    );
    buffer.on_connection_left(second, gateway(2), at(2_001));
    assert!(buffer.recall(SESSION, &ALL, at(2_002)).is_some());
    assert!(!buffer.accepts_returned(first, Some(third)));
}

#[test]
fn session_limit_keeps_newest_messages() {
    let mut buffer = ReconnectBuffer::default();
    for number in 10..10 + MESSAGES_PER_SESSION_MAX as u64 {
        buffer.keep_number(number, 1, at(0));
    }
    buffer.keep_number(9, 1, at(0));
    buffer.keep_number(1_000, 1, at(0));
    let kept = buffer.take_numbers(at(0));
    assert_eq!((kept.len(), kept.first(), kept.last()), (MESSAGES_PER_SESSION_MAX, Some(&11), Some(&1_000)));
}
