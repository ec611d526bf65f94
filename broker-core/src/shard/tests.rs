use super::admin::AdminOp;
use super::admin::tests::settings_change;
use super::connection_op::ConnectionOp;
use super::downtime::DowntimeOp;
use super::late_wills::{RetainedWrites, WillOp, WillTimes};
use super::participant::locks::Lock;
use super::participant::recordings::UnreportedGap;
use super::participant::suspension::Suspensions;
use super::peer::PeerOp;
use super::presence::ConnectionInfo;
use super::queue::{Queued, Slot};
use super::retained_op::RetainedOp;
use super::session::Subscription;
use super::session::migration::MigrationChunk;
use super::snapshot::{
    self, BaseSnapshot, SnapshotExtension, WITH_ADMIN, WITH_READ_RULES, WITH_UNLOGGED_IDS,
};
use super::stuck::StuckRecord;
use super::suspension_op::{SuspensionOp, UNREACHABLE};
use super::{
    Attach, Attachment, CachedResponse, Claim, DeliveryStep, Entry, Expected, GatewayId, OldConnection, Op,
    Owner, Producer, Publish, QueueLimits, ReadRules, ShardState, Stamp, UnloggedPublishId, Verdict,
};
use crate::auth::{Action, Permissions, Rule};
use crate::base::backlog_policy::Overflow;
use crate::base::feature_level::FeatureLevel;
use crate::base::format::{
    self,
    tests::{check_golden_nested, hold},
};
use crate::base::ids::{Epoch, Incarnation, NodeId, Offset, PacketId, Position};
use crate::base::stepwise::Stepwise;
use crate::base::time::{ClockOffset, Duration, WallTime};
use crate::codec::ReasonCode;
use crate::codec::packet::{PayloadFormat, PublishProperties, QoS, RetainHandling, SubscriptionOptions};
use crate::membership::Placement;
use crate::message::Message;
use crate::message::recording::Gap;
use crate::topic::{TopicFilter, TopicName};
use std::fmt;
use std::rc::Rc;

/// An `AttachAs` operation, which requires feature level [`FeatureLevel::OWNED_SESSIONS`].
pub(crate) fn attach_as(user: &'static str) -> Op {
    let attach = Attach {
        client_id: "sensor 1".into(),
        clean_start: false,
        expiry_s: 300,
        window: 16,
        will: None,
        old: OldConnection::Unknown,
        expected: Expected::Anything,
    };
    let claim = Claim { user: Owner::User(user.into()), takes_anonymous: true };
    Op::AttachAs { claim, attach: Box::new(attach) }
}

pub(super) fn message() -> Message {
    Message {
        topic: TopicName::parse("t".into()).expect("valid"),
        payload: bytes::Bytes::from_static(b"21"),
        qos: QoS::ExactlyOnce,
        retain: false,
        properties: PublishProperties::default(),
        publisher: "sensor 2".into(),
        expires_at: None,
    }
}

/// A migrating session with two queue slots: a sent message and a pending PUBREL.
fn migration_chunk() -> MigrationChunk {
    let queued = Queued {
        offset: Offset(0),
        qos: QoS::ExactlyOnce,
        retain: false,
        subscription_ids: vec![3],
        group: None,
    };
    let subscription = Subscription { options: SubscriptionOptions::default(), id: Some(3) };
    MigrationChunk {
        base: Position(300),
        sent: Position(302),
        slots: vec![Slot::Waiting(queued), Slot::Received],
        messages: vec![message().into()],
        inbound: PacketId::new(7).into_iter().collect(),
        subscriptions: vec![(TopicFilter::parse(&"t".into()).expect("valid"), subscription)],
    }
}

/// A publish that may already have been delivered once without a log entry.
fn publish_again(session: Attachment) -> Op {
    let gateway = GatewayId { node: NodeId(2), life: 300, generation: 2 };
    let publish = Publish { session, inbound: None, message: message().into() };
    Op::PublishAgain { publish, passage: UnloggedPublishId { gateway, number: 300 } }
}

/// Rules that deny one topic.
pub(super) fn read_rules() -> Option<Rc<ReadRules>> {
    let filter = TopicFilter::parse(&"t".into()).expect("valid");
    let rules = vec![Rule { allow: false, action: Action::Subscribe, filter }];
    ReadRules::of(&Permissions { rules, otherwise: true })
}

fn adopt(moved: MigrationChunk) -> Op {
    let (client_id, user) = ("sensor 1".into(), Owner::User("alice".into()));
    Op::Adopt { client_id, user, expiry_s: 300, moved: Box::new(moved) }
}

#[test]
fn a_migration_extends_the_expiry_of_a_leftover_session() {
    let mut state = ShardState::standalone();
    for (seconds, op) in
        [(0, Op::Level(FeatureLevel::THIRD)), (0, adopt(migration_chunk())), (200, adopt(migration_chunk()))]
    {
        state.apply(&Entry { at: WallTime::from_millis(seconds * 1_000), stamp: None, op }, &mut Vec::new());
    }
    state.check();
    let session = state.session_of("sensor 1").expect("the import creates the session");
    assert_eq!(session.expires_at, Some(WallTime::from_millis(510_000)));
}

#[test]
fn migrated_queue_keeps_its_positions() {
    let mut state = ShardState::standalone();
    let mut apply = |op| state.apply(&Entry { at: WallTime::default(), stamp: None, op }, &mut Vec::new());
    let next = |base: u64, sent: u64| MigrationChunk {
        base: Position(base),
        sent: Position(sent),
        ..migration_chunk()
    };
    assert_eq!(apply(adopt(next(300, 302))), Verdict::Applied);
    assert_eq!(apply(adopt(next(302, 303))), Verdict::Applied);
    let elsewhere = next(900, 901);
    assert_eq!(apply(adopt(elsewhere)), Verdict::Applied, "from a third node");
    state.check();
    let session = state.session_of("sensor 1").expect("the import creates the session");
    assert_eq!((session.expiry_s, session.gateway), (300, None));
    assert_eq!(state.owner(session.incarnation), Some(&Owner::User("alice".into())));
    let participant = state.participant(session.incarnation).expect("the session is a participant");
    assert_eq!(
        (participant.queue.base(), participant.queue.sent(), participant.queue.tail()),
        (Position(300), Position(303), Position(305))
    );
    assert_eq!(
        (participant.queue.backlog(), participant.inbound.len(), participant.routes.len()),
        ((3, 9), 1, 1)
    );
}

#[test]
fn migrated_session_keeps_its_subscriptions_beyond_the_limit_from_level_3() {
    for (level, kept) in [(FeatureLevel::OWNED_SESSIONS, 1), (FeatureLevel::THIRD, 3)] {
        let mut state = ShardState::standalone();
        let mut chunk = migration_chunk();
        let subscription = chunk.subscriptions[0].1;
        let filters = ["u", "v"].map(|filter| TopicFilter::parse(&filter.into()).expect("valid"));
        chunk.subscriptions.extend(filters.map(|filter| (filter, subscription)));
        let limits = crate::base::limits::Limits { subscriptions_max: 1, ..Default::default() };
        for op in [Op::Boot(QueueLimits::from(&limits)), Op::Level(level), adopt(chunk)] {
            state.apply(&Entry { at: WallTime::default(), stamp: None, op }, &mut Vec::new());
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
    let session = Attachment { incarnation: Incarnation(300), epoch: Epoch(2) };
    let clock = ClockOffset::between(WallTime::from_millis(100), WallTime::from_millis(1_000));
    let new = [
        ("Level", Op::Level(FeatureLevel::OWNED_SESSIONS)),
        ("AttachAs", attach_as("alice")),
        ("Own", Op::Own { session, user: Owner::User("alice".into()) }),
        ("Clock", Op::Clock(clock)),
        ("Adopt", adopt(migration_chunk())),
        ("PublishAgain", publish_again(session)),
        ("AskTaken", Op::AskTaken { session, id: PacketId::new(7).expect("not zero") }),
        ("SetReadRules", Op::SetReadRules { session, rules: read_rules(), is_joining: true }),
        ("Declined", Op::Progress { session, steps: vec![(Position(7), DeliveryStep::Declined)] }),
        ("Locked", Op::Progress { session, steps: vec![(Position(7), DeliveryStep::Locked)] }),
        (
            "Unlock",
            Op::Progress {
                session,
                steps: vec![(Position(7), DeliveryStep::Requeue), (Position(300), DeliveryStep::Unlock)],
            },
        ),
        ("ProgressBatch", Op::ProgressBatch(vec![(session, vec![(Position(7), DeliveryStep::Done)])])),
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
        ("FetchRetained", RetainedOp::Fetch { session, sent: Position(7) }),
        ("FetchCleanRetained", RetainedOp::FetchClean { tag: 7 }),
        ("CloseCleanRetained", RetainedOp::CloseClean { tag: 7 }),
    ];
    check_golden_nested("Op", &retained.map(|(name, op)| (name, Op::Retained(op))));
    let mut suspensions = Suspensions::default();
    suspensions.alive_from.insert(NodeId(2), 3);
    suspensions.pushed_end.insert(session.incarnation, Position(7));
    check_golden_nested("Suspensions", &[("state", suspensions)]);
    check_golden_nested("Lock", &[("state", Lock { earlier: read_rules(), until: Position(300) })]);
    let mut times = WillTimes::default();
    times.on_closed(session.incarnation, at, true);
    times.on_alive(GatewayId::default(), at);
    let mut writes = RetainedWrites::default();
    writes.on_deleted(&message(), at);
    writes.stored_at.insert(Offset(7), at);
    check_golden_nested("LateWills", &[("state", (times.clone(), writes))]);
    let due = times.take_due(session.incarnation, Duration::ZERO, at + Duration::from_secs(1));
    let will =
        PeerOp::PublishDue { message: message().into(), expiry_s: None, due: due.expect("closed above") };
    check_golden_nested("PeerOp", &[("PublishDue", will)]);
    check_golden_nested(
        "PeerOp",
        &[("ReadRules", PeerOp::ReadRules { incarnation: session.incarnation, rules: read_rules() })],
    );
    check_golden_nested("Verdict", &[("NotOwner", Verdict::NotOwner { owner: Owner::Anonymous })]);
    check_golden_nested(
        "Verdict",
        &[("QueueFull", Verdict::QueueFull), ("PartlyFenced", Verdict::PartlyFenced(vec![session]))],
    );
    check_golden_nested("Verdict", &[("BehindRefusal", Verdict::BehindRefusal)]);
    check_golden_nested(
        "PeerOp",
        &[("CleanMember", PeerOp::CleanMember { incarnation: session.incarnation })],
    );
    check_golden_nested("Overflow", &[("RefuseIfAllFull", Overflow::RefuseIfAllFull)]);
    check_golden_nested::<Slot>("Slot", &[]);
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
            Stepwise::new(|budget| snapshot::decode(chunks.to_vec(), budget)).finish().ok()?;
        let state = ShardState::restore(chunks, Placement::new(base.shards)).ok()?;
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
    let gateway = GatewayId { node: NodeId(1), life: 1, generation: 0 };
    let mut sequence = 0;
    let mut apply = |op| {
        sequence += 1;
        let stamp = Stamp { producer: Producer::Gateway(gateway), sequence, answered: 1 };
        state.apply(&Entry { at, stamp: Some(stamp), op }, &mut Vec::new())
    };
    let Verdict::Attached { session, .. } = apply(attach_as("alice")) else {
        panic!("the first attach must succeed")
    };
    apply(Op::Hear { filter: TopicFilter::parse(&"t".into()).expect("valid"), retained: false, tag: 1 });
    assert_eq!(apply(publish_again(session)), Verdict::Accepted { matched: true });
    assert_eq!(apply(Op::SetReadRules { session, rules: read_rules(), is_joining: true }), Verdict::Applied);
    let decode = |state: &ShardState| read(&state.snapshot()).expect("a fresh snapshot decodes");
    let with_rules = decode(&state);
    let op = Op::Admin(Box::new(AdminOp::ChangeSettings(settings_change(0))));
    state.apply(&Entry { at, stamp: None, op }, &mut Vec::new());
    let new = [("read_rules", with_rules), ("admin", decode(&state))];
    hold("ShardState", read, |SnapshotState(state, ..)| state.snapshot(), &new);
}

#[test]
fn connection_reports_keep_their_encoding_and_survive_a_snapshot() {
    let mut state = ShardState::standalone();
    let at = WallTime::from_millis(300);
    let mut apply = |op| state.apply(&Entry { at, stamp: None, op }, &mut Vec::new());
    apply(adopt(migration_chunk()));
    let Verdict::Attached { session, .. } = apply(attach_as("alice")) else {
        panic!("alice owns the session")
    };
    let info = ConnectionInfo { topic: "$SYS/a".into(), fields: r#""b":1"#.into() };
    let position = Position(300);
    let ops = [
        (
            "Connected",
            ConnectionOp::Connected { session, info, details: r#""c":2"#.into(), announced_at: None },
        ),
        ("Stuck", ConnectionOp::Stuck { session: session.incarnation, position }),
        ("Closed", ConnectionOp::Closed { session, reason: "normal".into() }),
        ("Skip", ConnectionOp::Skip { session: session.incarnation, position }),
    ];
    for (_, op) in &ops {
        state.apply(&Entry { at, stamp: None, op: Op::Connection(Box::new(op.clone())) }, &mut Vec::new());
        let restored = ShardState::restore_standalone(&state.snapshot()).expect("a fresh snapshot decodes");
        assert_eq!(restored.first_difference(&state).map(|(part, ..)| part), None);
    }
    check_golden_nested("ConnectionOp", &ops);
    let info = ConnectionInfo { topic: "a".into(), fields: "b".into() };
    let record = StuckRecord { position, closes: 2, is_skipped: true };
    check_golden_nested("ConnectionReports", &[("state", ((info, 300_u64), record))]);
}

#[test]
fn unreported_gap_keeps_its_encoding() {
    let gap = Gap::of(Some(WallTime::from_millis(300))).merge(Gap::of(Some(WallTime::from_millis(2))));
    check_golden_nested("UnreportedGap", &[("state", UnreportedGap { gap, position: Position(7) })]);
}

#[test]
fn session_rejects_other_users() {
    let mut state = ShardState::standalone();
    let mut apply = |op| state.apply(&Entry { at: WallTime::default(), stamp: None, op }, &mut Vec::new());
    let Verdict::Attached { session, present: false, .. } = apply(attach_as("alice")) else {
        panic!("the first attach must succeed")
    };
    assert_eq!(apply(attach_as("bob")), Verdict::NotOwner { owner: Owner::User("alice".into()) });
    // A connect request without a user, from a gateway that has not yet enabled session ownership,
    // must be retried.
    let Op::AttachAs { attach, .. } = attach_as("bob") else {
        unreachable!("`attach_as` returns `Op::AttachAs`")
    };
    assert_eq!(apply(Op::Attach(attach)), Verdict::AttachedSince { last: Some(session) });
    let again = apply(attach_as("alice"));
    assert!(matches!(again, Verdict::Attached { present: true, .. }), "nothing has changed: {again:?}");
    assert_eq!(state.owner(session.incarnation), Some(&Owner::User("alice".into())));
    state.check();
}

#[test]
fn unowned_session_goes_to_first_user_to_resume_it() {
    let mut state = ShardState::standalone();
    let mut apply = |op| state.apply(&Entry { at: WallTime::default(), stamp: None, op }, &mut Vec::new());
    let Op::AttachAs { attach, .. } = attach_as("alice") else {
        unreachable!("`attach_as` returns `Op::AttachAs`")
    };
    apply(Op::Attach(attach));
    assert!(matches!(apply(attach_as("bob")), Verdict::Attached { present: true, .. }));
    assert_eq!(apply(attach_as("alice")), Verdict::NotOwner { owner: Owner::User("bob".into()) });
}

#[test]
fn connected_user_keeps_session_when_ownership_is_introduced() {
    let mut state = ShardState::standalone();
    let mut apply = |op| state.apply(&Entry { at: WallTime::default(), stamp: None, op }, &mut Vec::new());
    let Op::AttachAs { attach, .. } = attach_as("alice") else {
        unreachable!("`attach_as` returns `Op::AttachAs`")
    };
    let Verdict::Attached { session, .. } = apply(Op::Attach(attach)) else {
        panic!("the first attach must succeed")
    };
    for (user, before) in [("alice", Verdict::Applied), ("bob", Verdict::Applied)] {
        assert_eq!(apply(Op::Own { session, user: Owner::User(user.into()) }), before);
    }
    assert_eq!(apply(attach_as("bob")), Verdict::NotOwner { owner: Owner::User("alice".into()) });
    assert!(matches!(apply(attach_as("alice")), Verdict::Attached { present: true, .. }));
    assert_eq!(
        apply(Op::Own { session, user: Owner::Anonymous }),
        Verdict::Fenced,
        "the earlier connection is fenced"
    );
}
