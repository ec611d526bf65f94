use super::record::{DeliveryBackup, Qos2Exchanges, Record, SessionBackup, WillBackup};
use super::restore::{RestoreItem, RestoreOp, RestoreProgress, RestoreStatus};
use super::{AdminOp, AdminOpResult, BarrierId};
use crate::base::format::tests::check_golden_nested;
use crate::base::ids::{NodeId, PacketId, QueuePos, SessionId, ShardId};
use crate::base::time::WallTime;
use crate::codec::packet::{PublishProperties, QoS, SubscriptionOptions};
use crate::membership::settings::{SettingsChange, SettingsRefusal};
use crate::message::Message;
use crate::shard::session::Subscription;
use crate::shard::tests::read_rules;
use crate::shard::{ApplyResult, GatewayId, Op, SessionOwner};
use crate::topic::{TopicFilter, TopicName};
use std::rc::Rc;

const SESSION: SessionId = SessionId(300);
pub(crate) const BARRIER: BarrierId =
    BarrierId(Some((GatewayId { node: NodeId(2), boot_epoch: 300, generation: 2 }, 1_000)));

fn message() -> Rc<Message> {
    Rc::new(Message {
        topic: TopicName::of_parsed("t".into()),
        payload: "21.5".into(),
        qos: QoS::ExactlyOnce,
        retain: true,
        properties: PublishProperties::default(),
        publisher: "sensor 1".into(),
        expires_at: Some(WallTime::from_millis(5_000)),
    })
}

fn filter() -> TopicFilter {
    TopicFilter::parse(&"$share/g/t".into()).expect("valid")
}

fn will() -> WillBackup {
    WillBackup { message: message(), expiry_s: Some(60) }
}

pub(crate) fn exchanges() -> Qos2Exchanges {
    let ids = |id| PacketId::new(id).into_iter().collect();
    Qos2Exchanges { inbound: ids(7), releases: ids(8) }
}

fn session() -> Box<SessionBackup> {
    Box::new(SessionBackup {
        key: SESSION,
        client_id: "logger".into(),
        owner: Some(SessionOwner::User("alice".into())),
        expiry_s: 300,
        expires_in_ms: Some(200_000),
        will: Some((will(), 2_000)),
        subscriptions: vec![(
            filter(),
            Subscription { options: SubscriptionOptions::default(), id: Some(4) },
        )],
        read_rules: read_rules(),
        exchanges: exchanges(),
    })
}

fn deliveries() -> Vec<DeliveryBackup> {
    vec![DeliveryBackup {
        session: SESSION,
        position: QueuePos(9),
        maybe_sent: true,
        qos: QoS::AtLeastOnce,
        retain: false,
        subscription_ids: vec![4],
        group: Some(Rc::new(filter())),
    }]
}

/// One record of each kind.
pub(crate) fn records() -> Vec<Record> {
    vec![
        Record::Session(session()),
        Record::Will(will()),
        Record::Inbound { session: SESSION, ids: exchanges().inbound.into_iter().collect() },
        Record::Release { session: SESSION, shard: ShardId(3), position: QueuePos(8) },
        Record::Queued { message: message(), deliveries: deliveries() },
        Record::Retained(message()),
    ]
}

/// A change that sets one key and removes another.
pub(crate) fn settings_change(expected_revision: u64) -> SettingsChange {
    let entries = vec![("a".to_owned(), Some("1".into())), ("b".to_owned(), None)];
    SettingsChange { expected_revision: Some(expected_revision), entries }
}

#[test]
fn operation_encodings_are_stable() {
    let (backup, routes) = (77, session().subscriptions);
    let items = vec![
        RestoreItem::Session { session: session(), consuming: [ShardId(3)].into_iter().collect() },
        RestoreItem::SessionState { session: SESSION, client_id: "logger".into(), routes, read_rules: None },
        RestoreItem::Queued { message: message(), deliveries: deliveries(), keeps_positions: true },
        RestoreItem::Release { session: SESSION, position: QueuePos(8) },
        RestoreItem::Retained(message()),
        RestoreItem::Reassigned { message: message(), group: Rc::new(filter()) },
        RestoreItem::Timers { session: SESSION, expires_in_ms: Some(200_000), will: Some((will(), 2_000)) },
        RestoreItem::Will(will()),
    ];
    let ops = [
        AdminOp::ChangeSettings(settings_change(5)),
        AdminOp::DeleteSession("logger".into()),
        AdminOp::DeleteSessionsOf("alice".into()),
        AdminOp::Barrier,
        AdminOp::Restore(RestoreOp::Query),
        AdminOp::Restore(RestoreOp::Begin { backup }),
        AdminOp::Restore(RestoreOp::Abort { backup }),
        AdminOp::Restore(RestoreOp::Load { backup, first: 300, items }),
        AdminOp::Restore(RestoreOp::Finish { backup }),
        AdminOp::ForgetExchanges { session: SESSION, releases_too: true },
        AdminOp::VerifyEpoch {
            session: crate::shard::FencingToken { session_id: SESSION, epoch: crate::ids::SessionEpoch(2) },
            release_inbound: true,
        },
        AdminOp::MarkArchive { session: SESSION, token: 9 },
        AdminOp::DeleteOwnedSession { client_id: "logger".into(), user: "alice".into() },
    ];
    check_golden_nested("Op", &ops.map(|op| ("Admin", Op::Admin(Box::new(op)))));
}

#[test]
fn verdict_encodings_are_stable() {
    let progress = RestoreProgress { backup: 77, first_session: SESSION, items: 8, is_finished: true };
    let verdicts = [
        AdminOpResult::Settings(Ok(6)),
        AdminOpResult::Settings(Err(SettingsRefusal::Conflict)),
        AdminOpResult::Settings(Err(SettingsRefusal::Full)),
        AdminOpResult::Deleted(2),
        AdminOpResult::Barrier(BARRIER),
        AdminOpResult::Restore(RestoreStatus { progress: Some(progress), sessions: 1, retained: 2 }),
        AdminOpResult::Restoring,
        AdminOpResult::Applied,
        AdminOpResult::Fenced,
        AdminOpResult::Verified(PacketId::new(7).into_iter().collect()),
    ];
    check_golden_nested("Verdict", &verdicts.map(|verdict| ("Admin", ApplyResult::Admin(verdict))));
}
