use super::{
    ApplyResult, Bytes, DiskStatus, FeatureLevel, FeatureLevels, FencingToken, Frame, GatewayId,
    LeaderTermCondition, Message, NodeId, Op, OwnerClaim, PeerHello, PeerStatus, PushedItem, Qos0Sequence,
    QueuePos, Rc, SessionOwner, ShardId, UnloggedMessage, UnloggedPublishId, UnloggedPublishItem,
};
use crate::base::format::tests::{check_golden_bytes, check_golden_nested};
use crate::base::ids::{SessionEpoch, SessionId, Term};
use crate::base::time::WallTime;
use crate::codec::packet::{PublishProperties, QoS};
use crate::membership::{MemberChange, MemberChangeError, ReplicaCountError};
use crate::replication::configuration::RaftConfig;
use crate::shard::tests::attach_as;
use crate::topic::TopicName;

const SHARD: ShardId = ShardId(9);
const GATEWAY: GatewayId = GatewayId { node: NodeId(2), boot_epoch: 300, generation: 2 };

fn request(op: Op) -> Frame {
    let wall = WallTime::from_millis(1_797_000_000_000);
    Frame::Request { shard: SHARD, gateway: GATEWAY, sequence: 1_000, answered: 999, wall, op }
}

fn hello(levels: FeatureLevels) -> Frame {
    Frame::Hello(PeerHello { folder: 77, boot_epoch: 3, start: 5 }, levels)
}

/// Checks all stored encodings of frames, and that `new` are among them.
pub(crate) fn check_golden_frames(new: &[(&str, Frame)]) {
    check_golden_bytes("Frame", |bytes| Frame::decode(FeatureLevel::NEWEST, bytes).ok(), Frame::encode, new);
}

#[test]
fn frame_encodings_are_stable() {
    let (shard, gateway) = (SHARD, GATEWAY);
    let user = SessionOwner::User("alice".into());
    let answer = ApplyResult::NotOwner { owner: user.clone() };
    let claim = OwnerClaim { user: user.clone(), takes_anonymous: false };
    let client_id = || "sensor 1".into();
    let wall = WallTime::from_millis(1_797_000_000_000);
    let message = Rc::new(Message {
        topic: TopicName::parse("hall/1".into()).expect("valid"),
        payload: Bytes::from_static(b"21"),
        qos: QoS::AtLeastOnce,
        retain: false,
        properties: PublishProperties::default(),
        publisher: "sensor 2".into(),
        expires_at: None,
    });
    let session = FencingToken { session_id: SessionId(7), epoch: SessionEpoch(3) };
    let unlogged_id = UnloggedPublishId { gateway, number: 300 };
    let messages = vec![UnloggedMessage { from: 0, number: 300, message: message.clone() }];
    let position = QueuePos(7);
    let provided = Some(LeaderTermCondition { term: Term(2), votes: true });
    let publishes = vec![UnloggedPublishItem { session, message: message.clone() }];
    let voters = RaftConfig::of(&[NodeId(1), NodeId(2), NodeId(3)]);
    let push = Frame::Qos0PushFrom {
        publisher: session,
        shard,
        sequence: Qos0Sequence { term: Term(2), number: 300 },
        wall,
        message: message.clone(),
        live: true,
        targets: Vec::new(),
    };
    let volatile = Frame::Qos0PublishInTerm { shard, term: Term(2), session, wall, message: message.clone() };
    let query = Frame::SessionQueryInTerm { term: Term(2), client_id: client_id(), claim };
    check_golden_frames(&[
        ("Request", request(attach_as("alice"))),
        ("Answer", Frame::Answer { shard, gateway, sequence: 7, verdict: answer }),
        ("Introduction", hello(FeatureLevels::of(FeatureLevel::OWNED_SESSIONS, FeatureLevel::FIRST))),
        ("Cluster", Frame::EncodedMetadata(Bytes::from_static(b"directory"))),
        ("OutOfLevel", Frame::UnsupportedLevel(FeatureLevel::OWNED_SESSIONS)),
        ("SessionIsTo", Frame::UserSessionResponse { shard, client_id: client_id(), user, last: None }),
        ("Pass", Frame::UnloggedPublish { shard, gateway, wall, answered: 4, first: 300, publishes }),
        (
            "Passed",
            Frame::UnloggedAnswer { shard, gateway, answers: vec![(4, None), (5, Some(true))], provided },
        ),
        ("PassPush", Frame::UnloggedPush { shard, term: Term(2), wall, from: vec![(GATEWAY, 4)], messages }),
        ("Follows", Frame::LeaderCheck { shard, term: Term(2), upto: 300 }),
        (
            "Following",
            Frame::LeaderCheckResponse {
                shard,
                term: Term(2),
                upto: 300,
                accepts_leader: true,
                votes: false,
            },
        ),
        ("HubPushAgain", Frame::CleanPushRetry { shard, gateway, wall, position, message, unlogged_id }),
        ("Vouch", Frame::DelegateAnswer { shard, term: Term(2), upto: 300, gateway, numbers: vec![4, 300] }),
        ("NotVouched", Frame::DelegationDeclined { shard, term: Term(2), gateway, numbers: vec![4, 300] }),
        (
            "StillLeads",
            Frame::CoalescedHeartbeat { shards: [ShardId(0), SHARD].into_iter().collect(), meta: true },
        ),
        ("Identity", Frame::Identity(Some(crate::membership::identity::ClusterId::Founded(300)))),
        ("Identity", Frame::Identity(Some(crate::membership::identity::ClusterId::Upgraded(300)))),
        ("Change", Frame::Change { request: 902, change: MemberChange::Replicas(5) }),
        (
            "Changed",
            Frame::Changed {
                request: 902,
                result: Err(MemberChangeError::ReplicaCount(ReplicaCountError::Zero)),
            },
        ),
        ("Disk", Frame::Disk(DiskStatus { is_full: true, credit_bytes: 300, stalled: [(SHARD, 7)].into() })),
        (
            "Status",
            Frame::Status(PeerStatus { linked: vec![NodeId(1), NodeId(2)], led: [(SHARD, voters)].into() }),
        ),
        ("VolatilePushFrom", push),
        ("VolatileInTerm", volatile),
        ("AskSessionInTerm", query),
    ]);
    check_golden_nested::<PushedItem>("Pushed", &[]);
}

#[test]
fn an_introduction_without_levels_is_from_level_1_and_other_frames_have_no_suffix() {
    for levels in [FeatureLevels::default(), FeatureLevels::of(FeatureLevel::NEWEST, FeatureLevel::FIRST)] {
        let frame = hello(levels);
        assert_eq!(Frame::decode(FeatureLevel::NEWEST, &frame.encode()), Ok(frame));
    }
    let mut longer = request(Op::Tick).encode().to_vec();
    longer.push(0);
    assert!(Frame::decode(FeatureLevel::NEWEST, &longer).is_err(), "trailing bytes are rejected");
}

#[test]
fn encodings_of_batches_and_segments_are_stable() {
    use super::{PushBatch, QueuePos, SegmentFrame};
    use crate::base::ids::{LogIndex, Offset};
    use crate::wal::message_files::SegmentId;

    let push = |session| Frame::Push {
        shard: SHARD,
        session: FencingToken { session_id: SessionId(session), epoch: SessionEpoch(1) },
        wall: WallTime::from_millis(5),
        first: QueuePos(2),
        end: QueuePos(9),
        items: vec![PushedItem::Release],
    };
    let id = SegmentId { shard: SHARD, first: Offset(3), len: 1, checksum: 7 };
    let segment = |frame| Frame::Segment(Box::new(frame));
    check_golden_frames(&[
        ("Fetch", segment(SegmentFrame::Fetch(id, LogIndex(4)))),
        ("File", segment(SegmentFrame::File(id, Bytes::from_static(b"x")))),
        ("Obsolete", segment(SegmentFrame::Obsolete(id))),
        ("Unavailable", segment(SegmentFrame::Unavailable(id))),
        ("ShardKey", Frame::ShardKey(2)),
        ("PushBatch", PushBatch::merge(&[&push(1), &push(2)]).expect("two pushes merge").1),
        ("Batch", Frame::Batch(vec![push(1).encode()])),
    ]);
}

#[test]
fn frames_of_level_4_are_stable() {
    let session = FencingToken { session_id: SessionId(7), epoch: SessionEpoch(1) };
    let verdict = ApplyResult::CleanBusy { tail: QueuePos(5_000), retained: 300 };
    check_golden_frames(&[
        ("DiskLatency", Frame::DiskLatency(super::DiskLatency { millis: 2_048, is_stalled: true })),
        ("HubBusy", Frame::Answer { shard: SHARD, gateway: GatewayId::default(), sequence: 2, verdict }),
        ("FlushFeed", Frame::FlushStream { shard: SHARD, session }),
        ("FeedFlushed", Frame::StreamFlushed { shard: SHARD, session }),
    ]);
}

#[test]
fn frames_of_retained_cursors_are_stable() {
    let (session, end) = (FencingToken { session_id: SessionId(7), epoch: SessionEpoch(1) }, QueuePos(300));
    let answer =
        |verdict| Frame::Answer { shard: SHARD, gateway: GatewayId::default(), sequence: 2, verdict };
    check_golden_frames(&[
        ("RetainedPending", Frame::RetainedPending { shard: SHARD, session, end }),
        ("CursorOpened", answer(ApplyResult::CursorOpened { from: end })),
        ("RetainedBatch", answer(ApplyResult::RetainedBatch { end, is_last: true })),
    ]);
}

#[test]
fn frames_of_the_start_history_are_stable() {
    check_golden_frames(&[
        ("StartQuery", Frame::StartQuery(PeerHello { folder: 77, boot_epoch: 3, start: 5 })),
        ("StartResponse", Frame::StartResponse { is_in_history: true }),
    ]);
}

#[test]
fn clock_reports_are_stable() {
    let (time, by_wall) = (WallTime::from_millis(5), Some(WallTime::from_millis(300)));
    let frame =
        Frame::Clocks(vec![super::ClockReport { shard: ShardId(2), time, is_synchronized: true, by_wall }]);
    check_golden_frames(&[("Clocks", frame)]);
}

#[test]
fn frames_of_deferred_syncs_are_stable() {
    check_golden_frames(&[
        ("DeferrableAppend", Frame::DeferrableAppend { shard: SHARD, message: Bytes::from_static(b"a") }),
        ("Expedite", Frame::Expedite { shard: SHARD }),
    ]);
}

#[test]
fn frames_of_drained_transfers_are_stable() {
    check_golden_frames(&[
        ("Drain", Frame::Drain { shard: SHARD, term: Term(2), sent: 300 }),
        ("Drained", Frame::Drained { shard: SHARD, term: Term(2), sent: 300 }),
    ]);
}

#[test]
fn recorded_filters_are_stable() {
    let filters = Some(vec![crate::topic::TopicFilter::parse(&"lab/#".into()).expect("valid")]);
    check_golden_frames(&[(
        "RecordedFilters",
        Frame::RecordedFilters { shard: SHARD, term: Term(2), filters },
    )]);
}

#[test]
fn frames_of_hung_up_clients_are_stable() {
    let Op::AttachAs { claim, attach } = attach_as("alice") else { unreachable!("an attach") };
    let client_id = attach.client_id;
    check_golden_frames(&[
        ("Superseded", Frame::Superseded { shard: SHARD, client_id: client_id.clone() }),
        (
            "SessionQueryWithAge",
            Frame::SessionQueryWithAge { shard: SHARD, term: Term(2), client_id, claim, age_ms: 300 },
        ),
    ]);
}
