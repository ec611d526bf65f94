use super::peer::PeerOp;
use super::queue::{Queued, Slot};
use super::session::Subscription;
use super::session::migration::MigrationChunk;
use super::snapshot::{self, Added, OwnedState, WITH_READ_RULES, WITH_REPEATED};
use super::{
    Attach, Attachment, CachedResponse, Claim, DeliveryStep, Entry, Expected, GatewayId, OldConnection, Op,
    Owner, Producer, Publish, ReadRules, ShardState, Stamp, UnloggedPublishId, Verdict,
};
use crate::auth::{Action, Permissions, Rule};
use crate::base::feature_level::FeatureLevel;
use crate::base::format::{
    self,
    tests::{check_golden_nested, hold},
};
use crate::base::ids::{Epoch, Incarnation, NodeId, Offset, PacketId, Position};
use crate::base::time::{ClockOffset, WallTime};
use crate::codec::ReasonCode;
use crate::codec::packet::{PayloadFormat, PublishProperties, QoS, RetainHandling, SubscriptionOptions};
use crate::membership::Placement;
use crate::message::Message;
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
fn moved() -> MigrationChunk {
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

/// A publish that may already have been delivered through the unlogged path.
fn publish_again(session: Attachment) -> Op {
    let gateway = GatewayId { node: NodeId(2), life: 300, generation: 2 };
    let publish = Publish { session, inbound: None, message: message().into() };
    Op::PublishAgain { publish, passage: UnloggedPublishId { gateway, number: 300 } }
}

/// Rules that deny one topic.
fn read_rules() -> Option<Rc<ReadRules>> {
    let filter = TopicFilter::parse(&"t".into()).expect("valid");
    let rules = vec![Rule { allow: false, action: Action::Subscribe, filter }];
    ReadRules::of(&Permissions { rules, otherwise: true })
}

fn adopt(moved: MigrationChunk) -> Op {
    let (client_id, user) = ("sensor 1".into(), Owner::User("alice".into()));
    Op::Adopt { client_id, user, expiry_s: 300, moved: Box::new(moved) }
}

#[test]
fn migrated_queue_keeps_its_positions() {
    let mut machine = ShardState::sole();
    let mut ask = |op| machine.apply(&Entry { at: WallTime::default(), stamp: None, op }, &mut Vec::new());
    let next =
        |base: u64, sent: u64| MigrationChunk { base: Position(base), sent: Position(sent), ..moved() };
    assert_eq!(ask(adopt(next(300, 302))), Verdict::Applied);
    assert_eq!(ask(adopt(next(302, 303))), Verdict::Applied);
    let elsewhere = next(900, 901);
    assert_eq!(ask(adopt(elsewhere)), Verdict::Applied, "from a third node");
    machine.check();
    let session = machine.session_of("sensor 1").expect("it was made");
    assert_eq!((session.expiry_s, session.gateway), (300, None));
    assert_eq!(machine.owner(session.incarnation), Some(&Owner::User("alice".into())));
    let held = machine.participant(session.incarnation).expect("it is held");
    assert_eq!(
        (held.queue.base(), held.queue.sent(), held.queue.tail()),
        (Position(300), Position(303), Position(305))
    );
    assert_eq!((held.queue.backlog(), held.inbound.len(), held.routes.len()), ((3, 9), 1, 1));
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
        ("Adopt", adopt(moved())),
        ("PublishAgain", publish_again(session)),
        ("AskTaken", Op::AskTaken { session, id: PacketId::new(7).expect("not zero") }),
        ("SetReadRules", Op::SetReadRules { session, rules: read_rules(), is_joining: true }),
        ("Declined", Op::Progress { session, steps: vec![(Position(7), DeliveryStep::Declined)] }),
    ];
    check_golden_nested("Op", &new);
    check_golden_nested(
        "PeerOp",
        &[("ReadRules", PeerOp::ReadRules { incarnation: session.incarnation, rules: read_rules() })],
    );
    check_golden_nested("Verdict", &[("NotOwner", Verdict::NotOwner { owner: Owner::Anonymous })]);
    check_golden_nested::<Slot>("Slot", &[]);
    check_golden_nested::<CachedResponse>("Answered", &[]);
}

/// A restored state machine, together with the decoded contents of its snapshot.
struct SnapshotState(ShardState, OwnedState, Added);

impl fmt::Debug for SnapshotState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}, {:?}", self.1, self.2)
    }
}

#[test]
fn snapshot_round_trips_at_every_feature_level() {
    let read = |chunks: &[bytes::Bytes]| {
        let (state, added) = snapshot::decode(chunks).ok()?;
        let machine = ShardState::restore(chunks, Placement::new(state.shards)).ok()?;
        machine.check();
        let written = match (chunks[0][0], added.level) {
            (version, FeatureLevel::FIRST) => format::encode(version, &state),
            (WITH_REPEATED, _) => format::encode(WITH_REPEATED, &(&state, &added, &added.repeated)),
            (WITH_READ_RULES, _) => {
                format::encode(WITH_READ_RULES, &(&state, &added, &added.repeated, &added.read_rules))
            }
            (version, _) => format::encode(version, &(&state, &added)),
        };
        assert_eq!(written, chunks.concat(), "piece by piece it is the same as at once");
        Some(SnapshotState(machine, state, added))
    };
    let at = WallTime::from_millis(1_797_000_000_000);
    let mut repeated = ShardState::sole();
    let gateway = GatewayId { node: NodeId(1), life: 1, generation: 0 };
    let mut sequence = 0;
    let mut ask = |op| {
        sequence += 1;
        let stamp = Stamp { producer: Producer::Gateway(gateway), sequence, answered: 1 };
        repeated.apply(&Entry { at, stamp: Some(stamp), op }, &mut Vec::new())
    };
    let Verdict::Attached { session, .. } = ask(attach_as("alice")) else { panic!("it is new") };
    ask(Op::Hear { filter: TopicFilter::parse(&"t".into()).expect("valid"), retained: false, tag: 1 });
    assert_eq!(ask(publish_again(session)), Verdict::Accepted { matched: true });
    assert_eq!(ask(Op::SetReadRules { session, rules: read_rules(), is_joining: true }), Verdict::Applied);
    let newest = read(&repeated.snapshot()).expect("it was just written");
    hold("ShardState", read, |SnapshotState(machine, ..)| machine.snapshot(), &[("read_rules", newest)]);
}

#[test]
fn session_rejects_other_users() {
    let mut machine = ShardState::sole();
    let mut ask = |op| machine.apply(&Entry { at: WallTime::default(), stamp: None, op }, &mut Vec::new());
    let Verdict::Attached { session, present: false, .. } = ask(attach_as("alice")) else {
        panic!("it is new")
    };
    assert_eq!(ask(attach_as("bob")), Verdict::NotOwner { owner: Owner::User("alice".into()) });
    // A gateway that is still below the feature level for session owners must retry.
    let Op::AttachAs { attach, .. } = attach_as("bob") else { unreachable!("it is one") };
    assert_eq!(ask(Op::Attach(attach)), Verdict::AttachedSince { last: Some(session) });
    let again = ask(attach_as("alice"));
    assert!(matches!(again, Verdict::Attached { present: true, .. }), "nothing has changed: {again:?}");
    assert_eq!(machine.owner(session.incarnation), Some(&Owner::User("alice".into())));
    machine.check();
}

#[test]
fn unowned_session_goes_to_first_user_to_resume_it() {
    let mut machine = ShardState::sole();
    let mut ask = |op| machine.apply(&Entry { at: WallTime::default(), stamp: None, op }, &mut Vec::new());
    let Op::AttachAs { attach, .. } = attach_as("alice") else { unreachable!("it is one") };
    ask(Op::Attach(attach));
    assert!(matches!(ask(attach_as("bob")), Verdict::Attached { present: true, .. }));
    assert_eq!(ask(attach_as("alice")), Verdict::NotOwner { owner: Owner::User("bob".into()) });
}

#[test]
fn connected_user_keeps_session_when_ownership_is_introduced() {
    let mut machine = ShardState::sole();
    let mut ask = |op| machine.apply(&Entry { at: WallTime::default(), stamp: None, op }, &mut Vec::new());
    let Op::AttachAs { attach, .. } = attach_as("alice") else { unreachable!("it is one") };
    let Verdict::Attached { session, .. } = ask(Op::Attach(attach)) else { panic!("it is new") };
    for (user, before) in [("alice", Verdict::Applied), ("bob", Verdict::Applied)] {
        assert_eq!(ask(Op::Own { session, user: Owner::User(user.into()) }), before);
    }
    assert_eq!(ask(attach_as("bob")), Verdict::NotOwner { owner: Owner::User("alice".into()) });
    assert!(matches!(ask(attach_as("alice")), Verdict::Attached { present: true, .. }));
    assert_eq!(ask(Op::Own { session, user: Owner::Anonymous }), Verdict::Fenced, "that connection is gone");
}
