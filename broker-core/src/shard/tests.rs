use super::admin::AdminOp;
use super::admin::tests::settings_change;
use super::clean_batch::{CleanChange, CleanSubscribed};
use super::connection_op::ConnectionOp;
use super::cross_shard::CrossShardOp;
use super::downtime::DowntimeOp;
use super::late_wills::{RetainedWrites, WillOp, WillTimes};
use super::presence::ConnectionInfo;
use super::queue::{QueueSlot, QueuedMessage};
use super::retained_op::RetainedOp;
use super::session::Subscription;
use super::session::migration::MigrationChunk;
use super::session_state::locks::BacklogLock;
use super::session_state::recordings::UnreportedGap;
use super::session_state::suspension::DeliverySuspensions;
use super::snapshot::{
    self, BaseSnapshot, SnapshotExtension, WITH_ADMIN, WITH_READ_RULES, WITH_UNLOGGED_IDS,
};
use super::stuck_messages::StuckMessageRecord;
use super::suspension_op::{SuspensionOp, UNREACHABLE};
use super::{
    ApplyResult, AttachOp, AttachPrecondition, CachedResponse, DeliveryStep, FencingToken, GatewayId, Op,
    OwnerClaim, PublishOp, QueueLimits, ReadRules, RequestSender, SequenceStamp, SessionOwner, ShardEntry,
    ShardState, TakeoverDeliveryState, UnloggedPublishId,
};
use crate::auth::{AclEntry, Action, Permissions};
use crate::base::backlog_policy::Overflow;
use crate::base::feature_level::FeatureLevel;
use crate::base::format::{
    self,
    tests::{check_golden_nested, hold},
};
use crate::base::ids::{NodeId, Offset, PacketId, QueuePos, SessionEpoch, SessionId};
use crate::base::incremental::IncrementalTask;
use crate::base::time::{ClockOffset, Duration, WallTime};
use crate::codec::ReasonCode;
use crate::codec::packet::{PayloadFormat, QoS, RetainHandling, SubscriptionOptions};
use crate::membership::ShardMap;
use crate::message::Message;
use crate::message::recording::RecordingGap;
use crate::topic::{TopicFilter, TopicName};
use std::fmt;
use std::rc::Rc;

/// The CONNECT of a durable session.
pub(super) fn attach_op() -> AttachOp {
    AttachOp {
        client_id: "sensor 1".into(),
        clean_start: false,
        expiry_s: 300,
        window: 16,
        will: None,
        old: TakeoverDeliveryState::Unknown,
        expected: AttachPrecondition::Anything,
    }
}

/// An `AttachAs` operation, which requires feature level [`FeatureLevel::OWNED_SESSIONS`].
pub(crate) fn attach_as(user: &'static str) -> Op {
    attach_op_as(user, attach_op())
}

pub(super) fn attach_op_as(user: &'static str, attach: AttachOp) -> Op {
    let claim = OwnerClaim { user: SessionOwner::User(user.into()), takes_anonymous: true };
    Op::AttachAs { claim, attach: Box::new(attach) }
}

pub(super) fn filter(text: &str) -> TopicFilter {
    TopicFilter::parse(&text.into()).expect("valid")
}

/// A SUBSCRIBE to one filter with QoS 1.
pub(super) fn subscribe(session: FencingToken, text: &str) -> Op {
    let options = SubscriptionOptions { qos: QoS::AtLeastOnce, ..SubscriptionOptions::default() };
    Op::Subscribe { session, subscription_id: None, filters: vec![(filter(text), options)] }
}

pub(super) fn apply(state: &mut ShardState, op: Op) -> ApplyResult {
    apply_at(state, WallTime::default(), op)
}

pub(super) fn apply_at(state: &mut ShardState, at: WallTime, op: Op) -> ApplyResult {
    state.apply(&ShardEntry { at, stamp: None, op }, &mut Vec::new())
}

/// The session of an attach, which must have succeeded.
#[track_caller]
pub(super) fn attached(result: &ApplyResult) -> FencingToken {
    match result {
        ApplyResult::Attached { session, .. } => *session,
        other => panic!("the attach was refused: {other:?}"),
    }
}

/// Restores a snapshot of `state`, and asserts that the copy is equal.
#[track_caller]
pub(super) fn round_trip(state: &ShardState) -> ShardState {
    let restored = ShardState::restore_standalone(&state.snapshot()).expect("a fresh snapshot decodes");
    assert_eq!(state.first_difference(&restored).map(|(part, ..)| part), None);
    restored
}

pub(super) fn message() -> Message {
    let topic = TopicName::parse("t".into()).expect("valid");
    Message { publisher: "sensor 2".into(), ..Message::new(topic, "21".into(), QoS::ExactlyOnce) }
}

/// A migrating session with two queue slots: a sent message and a pending PUBREL.
fn migration_chunk() -> MigrationChunk {
    let queued = QueuedMessage {
        offset: Offset(0),
        qos: QoS::ExactlyOnce,
        retain: false,
        subscription_ids: vec![3],
        group: None,
    };
    let subscription = Subscription { options: SubscriptionOptions::default(), id: Some(3) };
    MigrationChunk {
        base: QueuePos(300),
        sent: QueuePos(302),
        slots: vec![QueueSlot::Waiting(queued), QueueSlot::Received],
        messages: vec![message().into()],
        inbound: PacketId::new(7).into_iter().collect(),
        subscriptions: vec![(filter("t"), subscription)],
    }
}

/// A publish that may already have been delivered once without a log entry.
fn publish_again(session: FencingToken) -> Op {
    let gateway = GatewayId { node: NodeId(2), boot_epoch: 300, generation: 2 };
    let publish = PublishOp { session, inbound: None, message: message().into() };
    Op::RetryUnlogged { publish, unlogged_id: UnloggedPublishId { gateway, number: 300 } }
}

/// Rules that deny one topic.
pub(super) fn read_rules() -> Option<Rc<ReadRules>> {
    let rules = vec![AclEntry { allow: false, action: Action::Subscribe, filter: filter("t") }];
    ReadRules::of(&Permissions { rules: rules.into(), otherwise: true })
}

fn adopt(moved: MigrationChunk) -> Op {
    let (client_id, user) = ("sensor 1".into(), SessionOwner::User("alice".into()));
    Op::Adopt { client_id, user, expiry_s: 300, moved: Box::new(moved) }
}

#[test]
fn a_migration_extends_the_expiry_of_a_leftover_session() {
    let mut state = ShardState::standalone();
    for (seconds, op) in
        [(0, Op::Level(FeatureLevel::THIRD)), (0, adopt(migration_chunk())), (200, adopt(migration_chunk()))]
    {
        apply_at(&mut state, WallTime::from_millis(seconds * 1_000), op);
    }
    state.check();
    let session = state.session_of("sensor 1").expect("the import creates the session");
    assert_eq!(session.expires_at, Some(WallTime::from_millis(510_000)));
}

#[test]
fn migrated_queue_keeps_its_positions() {
    let mut state = ShardState::standalone();
    let next = |base: u64, sent: u64| MigrationChunk {
        base: QueuePos(base),
        sent: QueuePos(sent),
        ..migration_chunk()
    };
    assert_eq!(apply(&mut state, adopt(next(300, 302))), ApplyResult::Applied);
    assert_eq!(apply(&mut state, adopt(next(302, 303))), ApplyResult::Applied);
    let elsewhere = next(900, 901);
    assert_eq!(apply(&mut state, adopt(elsewhere)), ApplyResult::Applied, "from a third node");
    state.check();
    let session = state.session_of("sensor 1").expect("the import creates the session");
    assert_eq!((session.expiry_s, session.gateway), (300, None));
    assert_eq!(state.owner(session.session_id), Some(&SessionOwner::User("alice".into())));
    let session_state = state.session_state(session.session_id).expect("the session is a participant");
    assert_eq!(
        (session_state.queue.base(), session_state.queue.sent(), session_state.queue.tail()),
        (QueuePos(300), QueuePos(303), QueuePos(305))
    );
    assert_eq!(
        (session_state.queue.backlog(), session_state.inbound.len(), session_state.routes.len()),
        ((3, 9), 1, 1)
    );
}

#[test]
fn migrated_session_keeps_its_subscriptions_beyond_the_limit_from_level_3() {
    for (level, kept) in [(FeatureLevel::OWNED_SESSIONS, 1), (FeatureLevel::THIRD, 3)] {
        let mut state = ShardState::standalone();
        let mut chunk = migration_chunk();
        let subscription = chunk.subscriptions[0].1;
        chunk.subscriptions.extend(["u", "v"].map(|text| (filter(text), subscription)));
        let limits = crate::base::limits::Limits { subscriptions_max: 1, ..Default::default() };
        for op in [Op::Boot(QueueLimits::from(&limits)), Op::Level(level), adopt(chunk)] {
            apply(&mut state, op);
        }
        state.check();
        let session = state.session_of("sensor 1").expect("the import creates the session");
        assert_eq!(session.subscriptions.len(), kept, "{level:?}");
    }
}

#[test]
fn op_and_verdict_encodings_are_stable() {
    check_golden_nested::<ReasonCode>("ReasonCode", &[]);
    check_golden_nested::<QoS>("QoS", &[]);
    check_golden_nested::<RetainHandling>("RetainHandling", &[]);
    check_golden_nested::<PayloadFormat>("PayloadFormat", &[]);
    check_golden_nested::<Message>("Message", &[]);
    let session = FencingToken { session_id: SessionId(300), epoch: SessionEpoch(2) };
    let clock = ClockOffset::between(WallTime::from_millis(100), WallTime::from_millis(1_000));
    let new = [
        ("Level", Op::Level(FeatureLevel::OWNED_SESSIONS)),
        ("AttachAs", attach_as("alice")),
        ("Own", Op::Own { session, user: SessionOwner::User("alice".into()) }),
        ("Clock", Op::Clock(clock)),
        ("Adopt", adopt(migration_chunk())),
        ("PublishAgain", publish_again(session)),
        ("AskTaken", Op::AskTaken { session, id: PacketId::new(7).expect("not zero") }),
        ("SetReadRules", Op::SetReadRules { session, rules: read_rules(), is_joining: true }),
        ("Declined", Op::Progress { session, steps: vec![(QueuePos(7), DeliveryStep::Declined)] }),
        ("Locked", Op::Progress { session, steps: vec![(QueuePos(7), DeliveryStep::Locked)] }),
        (
            "Unlock",
            Op::Progress {
                session,
                steps: vec![(QueuePos(7), DeliveryStep::Requeue), (QueuePos(300), DeliveryStep::Unlock)],
            },
        ),
        ("ProgressBatch", Op::ProgressBatch(vec![(session, vec![(QueuePos(7), DeliveryStep::Done)])])),
    ];
    check_golden_nested("Op", &new);
    let at = WallTime::from_millis(300);
    let closed = Op::Will(WillOp::Closed { session, at, is_gateway_lost: true });
    let alive = Op::Will(WillOp::GatewaysAlive(vec![(GatewayId::default(), at)]));
    check_golden_nested("Op", &[("WillClosed", closed), ("GatewaysAlive", alive)]);
    let suspension = SuspensionOp { alive_from: vec![(NodeId(2), UNREACHABLE)], resumed: vec![session] };
    check_golden_nested("Op", &[("Suspension", Op::Suspension(Box::new(suspension)))]);
    let (resume, correct) = (DowntimeOp::Resume, DowntimeOp::Correct { total_ms: 300 });
    check_golden_nested("DowntimeOp", &[("Resume", resume), ("Correct", correct)]);
    check_golden_nested("Op", &[("Downtime", Op::Downtime(correct))]);
    let retained = [
        ("FetchRetained", RetainedOp::Fetch { session, sent: QueuePos(7) }),
        ("FetchCleanRetained", RetainedOp::FetchClean { tag: 7 }),
        ("CloseCleanRetained", RetainedOp::CloseClean { tag: 7 }),
    ];
    check_golden_nested("Op", &retained.map(|(name, op)| (name, Op::Retained(op))));
    let changes = vec![
        CleanChange::Subscribe { filter: filter("lab/#"), retained: true, tag: 400 },
        CleanChange::Unsubscribe { filter: filter("lab/#") },
    ];
    check_golden_nested("Op", &[("CleanBatch", Op::CleanBatch(changes))]);
    let subscribed = vec![
        CleanSubscribed::Started { from: QueuePos(7) },
        CleanSubscribed::CursorOpened { from: QueuePos(8) },
        CleanSubscribed::Busy { tail: QueuePos(9), retained: 300 },
    ];
    let mut suspensions = DeliverySuspensions::default();
    suspensions.alive_from.insert(NodeId(2), 3);
    suspensions.pushed_end.insert(session.session_id, QueuePos(7));
    check_golden_nested("Suspensions", &[("state", suspensions)]);
    check_golden_nested(
        "Lock",
        &[("state", BacklogLock { earlier: read_rules(), until: QueuePos(300), is_confirmed: true })],
    );
    let mut times = WillTimes::default();
    times.on_closed(session.session_id, at, true);
    times.on_alive(GatewayId::default(), at);
    let mut writes = RetainedWrites::default();
    writes.on_deleted(&message(), at);
    writes.stored_at.insert(Offset(7), at);
    check_golden_nested("LateWills", &[("state", (times.clone(), writes))]);
    let due = times.take_due(session.session_id, Duration::ZERO, at + Duration::from_secs(1));
    let will = CrossShardOp::PublishDue {
        message: message().into(),
        expiry_s: None,
        due: due.expect("closed above"),
    };
    let session_id = session.session_id;
    let peer_ops = [
        ("PublishDue", will),
        ("ReadRules", CrossShardOp::ReadRules { session_id, rules: read_rules() }),
        ("CleanMember", CrossShardOp::CleanMember { session_id }),
    ];
    check_golden_nested("PeerOp", &peer_ops);
    let verdicts = [
        ("NotOwner", ApplyResult::NotOwner { owner: SessionOwner::Anonymous }),
        ("QueueFull", ApplyResult::QueueFull),
        ("PartlyFenced", ApplyResult::PartlyFenced(vec![session])),
        ("BehindRefusal", ApplyResult::BehindRefusal),
        ("CleanBatch", ApplyResult::CleanBatch(subscribed)),
    ];
    check_golden_nested("Verdict", &verdicts);
    check_golden_nested("Overflow", &[("RefuseIfAllFull", Overflow::RefuseIfAllFull)]);
    check_golden_nested::<QueueSlot>("Slot", &[]);
    check_golden_nested::<CachedResponse>("Answered", &[]);
}

/// A restored state machine, together with the decoded contents of its snapshot.
struct SnapshotState(ShardState, BaseSnapshot, SnapshotExtension);

impl fmt::Debug for SnapshotState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}, {:?}", self.1, self.2)
    }
}

#[test]
fn snapshot_round_trips_at_every_feature_level() {
    let read = |chunks: &[bytes::Bytes]| {
        let (base, extension) =
            IncrementalTask::new(|budget| snapshot::decode(chunks.to_vec(), budget)).finish().ok()?;
        let state = ShardState::restore(chunks, ShardMap::new(base.shards)).ok()?;
        state.check();
        let written = match (chunks[0][0], extension.level) {
            (version, FeatureLevel::FIRST) => format::encode(version, &base),
            (WITH_UNLOGGED_IDS, _) => {
                format::encode(WITH_UNLOGGED_IDS, &(&base, &extension, &extension.unlogged_ids))
            }
            (WITH_READ_RULES, _) => format::encode(
                WITH_READ_RULES,
                &(&base, &extension, &extension.unlogged_ids, &extension.read_rules),
            ),
            (WITH_ADMIN, _) => format::encode(
                WITH_ADMIN,
                &(&base, &extension, &extension.unlogged_ids, &extension.read_rules, &extension.admin),
            ),
            (version, _) => format::encode(version, &(&base, &extension)),
        };
        assert_eq!(written, chunks.concat(), "incremental encoding must match one-shot encoding");
        Some(SnapshotState(state, base, extension))
    };
    let at = WallTime::from_millis(1_797_000_000_000);
    let mut state = ShardState::standalone();
    let gateway = GatewayId { node: NodeId(1), boot_epoch: 1, generation: 0 };
    let mut sequence = 0;
    let mut apply = |op| {
        sequence += 1;
        let stamp = SequenceStamp { producer: RequestSender::Gateway(gateway), sequence, answered: 1 };
        state.apply(&ShardEntry { at, stamp: Some(stamp), op }, &mut Vec::new())
    };
    let session = attached(&apply(attach_as("alice")));
    apply(Op::SubscribeClean { filter: filter("t"), retained: false, tag: 1 });
    assert_eq!(apply(publish_again(session)), ApplyResult::Accepted { matched: true });
    assert_eq!(
        apply(Op::SetReadRules { session, rules: read_rules(), is_joining: true }),
        ApplyResult::Applied
    );
    let decode = |state: &ShardState| read(&state.snapshot()).expect("a fresh snapshot decodes");
    let with_rules = decode(&state);
    let op = Op::Admin(Box::new(AdminOp::ChangeSettings(settings_change(0))));
    apply_at(&mut state, at, op);
    let new = [("read_rules", with_rules), ("admin", decode(&state))];
    hold("ShardState", read, |SnapshotState(state, ..)| state.snapshot(), &new);
}

#[test]
fn connection_reports_keep_their_encoding_and_survive_a_snapshot() {
    let mut state = ShardState::standalone();
    let at = WallTime::from_millis(300);
    let mut apply = |op| apply_at(&mut state, at, op);
    apply(adopt(migration_chunk()));
    let session = attached(&apply(attach_as("alice")));
    let info = ConnectionInfo { topic: "$SYS/a".into(), fields: r#""b":1"#.into() };
    let position = QueuePos(300);
    let ops = [
        (
            "Connected",
            ConnectionOp::Connected { session, info, details: r#""c":2"#.into(), announced_at: None },
        ),
        ("Stuck", ConnectionOp::Stuck { session: session.session_id, position }),
        ("Closed", ConnectionOp::Closed { session, reason: "normal".into() }),
        ("Skip", ConnectionOp::Skip { session: session.session_id, position }),
    ];
    for (_, op) in &ops {
        apply_at(&mut state, at, Op::Connection(Box::new(op.clone())));
        round_trip(&state);
    }
    check_golden_nested("ConnectionOp", &ops);
    let info = ConnectionInfo { topic: "a".into(), fields: "b".into() };
    let record = StuckMessageRecord { position, closes: 2, is_skipped: true };
    check_golden_nested("ConnectionReports", &[("state", ((info, 300_u64), record))]);
}

#[test]
fn unreported_gap_keeps_its_encoding() {
    let gap = RecordingGap::of(Some(WallTime::from_millis(300)))
        .merge(RecordingGap::of(Some(WallTime::from_millis(2))));
    check_golden_nested("UnreportedGap", &[("state", UnreportedGap { gap, position: QueuePos(7) })]);
}

/// The refusal of an attach to the session of another `user`.
fn owned_by(user: &'static str) -> ApplyResult {
    ApplyResult::NotOwner { owner: SessionOwner::User(user.into()) }
}

#[test]
fn session_rejects_other_users() {
    let mut state = ShardState::standalone();
    let ApplyResult::Attached { session, present: false, .. } = apply(&mut state, attach_as("alice")) else {
        panic!("the first attach must succeed")
    };
    assert_eq!(apply(&mut state, attach_as("bob")), owned_by("alice"));
    // A connect request without a user, from a gateway that has not yet enabled session ownership,
    // must be retried.
    assert_eq!(
        apply(&mut state, Op::Attach(Box::new(attach_op()))),
        ApplyResult::AttachedSince { last: Some(session) }
    );
    let again = apply(&mut state, attach_as("alice"));
    assert!(matches!(again, ApplyResult::Attached { present: true, .. }), "nothing has changed: {again:?}");
    assert_eq!(state.owner(session.session_id), Some(&SessionOwner::User("alice".into())));
    state.check();
}

#[test]
fn unowned_session_goes_to_first_user_to_resume_it() {
    let mut state = ShardState::standalone();
    apply(&mut state, Op::Attach(Box::new(attach_op())));
    assert!(matches!(apply(&mut state, attach_as("bob")), ApplyResult::Attached { present: true, .. }));
    assert_eq!(apply(&mut state, attach_as("alice")), owned_by("bob"));
}

#[test]
fn connected_user_keeps_session_when_ownership_is_introduced() {
    let mut state = ShardState::standalone();
    let session = attached(&apply(&mut state, Op::Attach(Box::new(attach_op()))));
    for user in ["alice", "bob"] {
        let own = Op::Own { session, user: SessionOwner::User(user.into()) };
        assert_eq!(apply(&mut state, own), ApplyResult::Applied);
    }
    assert_eq!(apply(&mut state, attach_as("bob")), owned_by("alice"));
    assert!(matches!(apply(&mut state, attach_as("alice")), ApplyResult::Attached { present: true, .. }));
    assert_eq!(
        apply(&mut state, Op::Own { session, user: SessionOwner::Anonymous }),
        ApplyResult::Fenced,
        "the earlier connection is fenced"
    );
}
