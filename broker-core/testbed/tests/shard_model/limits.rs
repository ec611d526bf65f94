//! The limits of a shard in a multi-shard cluster, and the operations that it sends to other
//! shards.

use super::shard::{
    apply, attach, attached, gateway, home_shard, publish, request, retained_publish, session, topic_shard,
};
use broker_core::codec::packet::{QoS, SubscriptionOptions};
use broker_core::ids::{QueuePos, SessionEpoch, ShardId};
use broker_core::internal::message::Message;
use broker_core::internal::shard::cross_shard::SendProgress;
use broker_core::internal::shard::entry::{StoredWill, TakeoverDeliveryState};
use broker_core::internal::shard::{
    ApplyResult, CrossShardOp, FencingToken, Op, PublishOp, QueueLimits, RequestSender, ShardState,
    SideEffect, SnapshotError,
};
use broker_core::limits::Limits;
use broker_core::membership::ShardMap;
use bytestring::ByteString;
use quorate_testbed::packets::{topic_filter, topic_name};
use std::rc::Rc;

#[test]
fn touching_nonexistent_shard_is_fenced() {
    let (mut state, gateway) = (home_shard(4), gateway(1, 1, 0));
    let session = attached(&mut state, gateway);
    let mut touch = |shard| request(&mut state, gateway, Op::Touch { session, shard: ShardId(shard) });
    assert_eq!((touch(3), touch(4)), (ApplyResult::Touched, ApplyResult::Fenced));
}

#[test]
fn shard_reports_sessions_and_counts() {
    let (mut state, gateway) = (home_shard(1), gateway(1, 1, 0));
    assert_eq!((state.counts(), state.last_fencing_token("a")), ((0, 0), None));
    let session = attached(&mut state, gateway);
    request(&mut state, gateway, publish(1, None, "retained"));
    assert_eq!((state.counts(), state.last_fencing_token("a")), ((1, 1), Some(session)));
    assert!(state.sessions().map(|record| &record.client_id).eq(["a"]));
}

#[test]
fn current_leaders_limits_apply() {
    let (mut state, gateway) = (topic_shard(), gateway(1, 1, 0));
    assert_eq!(
        request(&mut state, gateway, publish(1, None, "one")),
        ApplyResult::Accepted { matched: false }
    );
    let limits = Limits { retained_messages_max: 0, ..Limits::default() };
    apply(&mut state, None, Op::Lead(QueueLimits::from(&limits)));
    assert_eq!(request(&mut state, gateway, publish(1, None, "another")), ApplyResult::RetainedFull);
}

#[test]
fn shard_wants_topic_only_if_message_would_be_queued() {
    let topic = topic_name("t");
    let wants = |filter: &str, qos| {
        let (mut state, gateway) = (home_shard(1), gateway(1, 1, 0));
        let session = attached(&mut state, gateway);
        let filter = topic_filter(filter);
        let filters = vec![(filter, SubscriptionOptions { qos, ..SubscriptionOptions::default() })];
        request(&mut state, gateway, Op::Subscribe { session, subscription_id: None, filters });
        state.has_queueing_subscriber(&topic)
    };
    assert!(wants("+", QoS::AtLeastOnce) && wants("$share/g/+", QoS::AtMostOnce));
    assert!(!wants("+", QoS::AtMostOnce) && !wants("u", QoS::AtLeastOnce));
}

/// Asserts that publishes grow a queue only within its limits. `backlog` returns the queue's
/// message count and bytes.
fn assert_queue_limits(state: &mut ShardState, backlog: impl Fn(&ShardState) -> (u64, u64)) {
    let gateway = gateway(1, 1, 0);
    let mut backlog_after = |limits: Limits| {
        apply(state, None, Op::Lead(QueueLimits::from(&limits)));
        request(state, gateway, publish(1, None, "payload"));
        backlog(state)
    };
    let (one, size) = backlog_after(Limits::default());
    assert_eq!(one, 1);
    let bytes = |queue_bytes_max| Limits { queue_bytes_max, ..Limits::default() };
    assert_eq!(backlog_after(bytes(2 * size - 1)), (1, size), "the message does not fit");
    assert_eq!(backlog_after(bytes(2 * size)), (2, 2 * size));
    assert_eq!(backlog_after(bytes(2 * size)), (2, 2 * size), "the queue is full");
    let messages = |queue_messages_max| Limits { queue_messages_max, ..Limits::default() };
    assert_eq!(backlog_after(messages(2)), (2, 2 * size));
    assert_eq!(backlog_after(messages(3)), (3, 3 * size));
}

#[test]
fn gateway_queue_has_same_limits_as_session_queue() {
    let (mut state, gateway) = (topic_shard(), gateway(1, 1, 0));
    let filter = topic_filter("t");
    request(&mut state, gateway, Op::SubscribeClean { filter: filter.clone(), retained: false, tag: 1 });
    let backlog =
        |state: &ShardState| state.clean_queue(gateway).expect("the gateway has a hub queue").backlog();
    assert_queue_limits(&mut state, backlog);
    let before = backlog(&state);
    let mut live = retained_publish(1, None, "x");
    live.message = Rc::new(Message { qos: QoS::AtMostOnce, ..(*live.message).clone() });
    let (_, effects) = apply(&mut state, Some(RequestSender::Gateway(gateway)), Op::Publish(live.clone()));
    assert_eq!(effects, [SideEffect::Live { message: live.message, subscriber_gateways: vec![gateway] }]);
    assert_eq!(backlog(&state), before, "QoS 0 is not kept");

    let mut state = home_shard(1);
    let session = attached(&mut state, gateway);
    let options = SubscriptionOptions { qos: QoS::AtLeastOnce, ..SubscriptionOptions::default() };
    let filters = vec![(filter, options)];
    request(&mut state, gateway, Op::Subscribe { session, subscription_id: None, filters });
    assert_queue_limits(&mut state, |state| {
        let session_state = state.session_state(session.session_id).expect("the session is subscribed");
        let (messages, bytes) = session_state.queue.backlog();
        (messages.into(), bytes)
    });
}

#[test]
fn unbind_carries_sent_position_only_for_current_epoch() {
    for (epochs_ago, expected) in [(0, SendProgress::Below(QueuePos(5))), (1, SendProgress::Unknown)] {
        let (mut state, gateway) = (home_shard(4), gateway(1, 1, 0));
        attached(&mut state, gateway);
        let session = attached(&mut state, gateway);
        request(&mut state, gateway, Op::Touch { session, shard: ShardId(3) });
        let by = FencingToken { epoch: SessionEpoch(session.epoch.0 - epochs_ago), ..session };
        let old = TakeoverDeliveryState::Sent(by, vec![(ShardId(3), QueuePos(5))]);
        request(&mut state, gateway, attach(old));
        let unbinds: Vec<&CrossShardOp> = state.outbox(ShardId(3), 1).map(|(_, op)| op).collect();
        assert!(
            unbinds.contains(&&CrossShardOp::Unbind { fencing_token: session, sent: expected }),
            "{unbinds:?}"
        );
        assert!(state.outbox_shards().eq([ShardId(3)]) && state.gateways().eq([gateway]));
    }
}

#[test]
fn attach_response_waits_for_will_publication() {
    let placement = ShardMap::new(4);
    let (mut state, gateway) = (ShardState::new(ShardId(0), placement), gateway(1, 1, 0));
    let publish = retained_publish(1, None, "gone");
    let topics = ["u", "v", "w", "x"].map(topic_name);
    let topic = topics.into_iter().find(|topic| placement.topic_shard(topic) != ShardId(0));
    let topic = topic.expect("some topic belongs to another shard");
    let topic_shard = placement.topic_shard(&topic);
    let Op::Attach(mut with_will) = attach(TakeoverDeliveryState::Unknown) else {
        unreachable!("the helper builds this operation")
    };
    with_will.will = Some(StoredWill {
        delay_s: 0,
        expiry_s: None,
        message: Message { topic, ..(*publish.message).clone() },
    });
    request(&mut state, gateway, Op::Attach(with_will));
    request(&mut state, gateway, attach(TakeoverDeliveryState::Unknown));
    let answer =
        state.cached_response(RequestSender::Gateway(gateway), 2).expect("the response is still cached");
    assert_eq!(answer.awaits, [(topic_shard, 1)]);
}

#[test]
fn superseded_connection_is_unbound_once() {
    let mut state = topic_shard();
    let (old, new) = (gateway(1, 1, 0), gateway(2, 1, 0));
    let mut unbound = |epoch, gateway| {
        let (fencing_token, client_id) = (session(epoch), ByteString::from("a"));
        let bind = CrossShardOp::Bind { fencing_token, client_id, window: 4, gateway: Some(gateway) };
        let (_, mut effects) = apply(&mut state, Some(RequestSender::Shard(ShardId(0))), Op::Peer(bind));
        effects.retain(|effect| matches!(effect, SideEffect::Unbound { .. }));
        effects
    };
    assert_eq!(unbound(1, old), []);
    assert_eq!(unbound(1, old), []);
    assert_eq!(unbound(2, new), [SideEffect::Unbound { session: session(1), gateway: old }]);
}

#[test]
fn retained_limits_account_for_replaced_messages() {
    let gateway = gateway(1, 1, 0);
    let one = retained_publish(1, None, "payload");
    let size = one.message.size();
    let on = |topic: &'static str, payload: &'static str| {
        let topic = topic_name(topic);
        let message = Message { topic, payload: payload.into(), ..(*one.message).clone() };
        Op::Publish(PublishOp { message: Rc::new(message), ..one.clone() })
    };
    let fits = |limits: Limits, earlier: &[Op], op: Op| {
        let mut state = home_shard(1);
        apply(&mut state, None, Op::Lead(QueueLimits::from(&limits)));
        request(&mut state, gateway, attach(TakeoverDeliveryState::Unknown));
        for op in earlier {
            assert_eq!(request(&mut state, gateway, op.clone()), ApplyResult::Accepted { matched: false });
        }
        request(&mut state, gateway, op) != ApplyResult::RetainedFull
    };
    let bytes = |retained_bytes_max| Limits { retained_bytes_max, ..Limits::default() };
    let messages = |retained_messages_max| Limits { retained_messages_max, ..Limits::default() };
    assert!(fits(bytes(size), &[], on("t", "payload")) && !fits(bytes(size - 1), &[], on("t", "payload")));
    let earlier = [on("t", "payload")];
    for (limit, both) in
        [(bytes(2 * size), true), (bytes(2 * size - 1), false), (messages(2), true), (messages(1), false)]
    {
        assert_eq!(fits(limit.clone(), &earlier, on("u", "payload")), both);
        assert!(
            fits(limit, &earlier, on("t", "another")),
            "a replacement reuses the space of the old message"
        );
    }
    assert!(!fits(
        bytes(2 * size - 1),
        &earlier,
        on("t", "a payload that needs much more room than the last")
    ));
    assert!(fits(bytes(0), &[], on("t", "")), "an empty payload is a deletion");
    let deleted = [on("t", "payload"), on("t", ""), on("u", "payload"), on("u", "another")];
    assert!(fits(bytes(2 * size), &deleted, on("v", "payload")), "deleted messages use no space");
}

#[test]
fn snapshot_restore_requires_same_shard_count() {
    let snapshot = |shard| ShardState::new(ShardId(shard), ShardMap::new(4)).snapshot();
    assert!(ShardState::restore(&snapshot(3), ShardMap::new(4)).is_ok());
    let expected = SnapshotError::Shards { held: 4, expected: 8 };
    assert_eq!(ShardState::restore(&snapshot(3), ShardMap::new(8)).err(), Some(expected));
    assert!(ShardState::restore(&snapshot(4), ShardMap::new(4)).is_err(), "there is no such shard");
}
