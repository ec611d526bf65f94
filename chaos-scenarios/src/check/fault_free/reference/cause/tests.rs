//! Tests of the explanations, with a model that is driven directly.

use super::super::choices::ChoicePath;
use super::super::journal::ModelJournal;
use super::super::sessions::{ArchitectureDifferences, ModelSessions};
use super::{ConnId, FilterRefCounts, MessageKey, MismatchInspector, Packet, ReferenceModel, ShardId};
use broker_core::TopicName;
use broker_core::codec::packet::{Connect, Publish, QoS, Unsubscribe, Version, Will, WillProperties};
use broker_core::ids::PacketId;
use broker_core::limits::Limits;

fn model() -> ReferenceModel {
    let mut sessions = ModelSessions::new(0, ArchitectureDifferences::default(), None);
    sessions.journal = ModelJournal::enabled();
    ReferenceModel::new(Limits::default(), sessions)
}

fn connect(model: &mut ReferenceModel, conn: u64, will: Option<Will>) {
    let mut packet = Connect { clean_start: false, will, ..Connect::new(Version::V5, "c") };
    packet.properties.session_expiry_s = Some(60);
    model.connect(ConnId(conn), 0, &packet, &mut ChoicePath::default());
}

fn explain(model: &ReferenceModel, conn: u64, packet: &Packet) -> String {
    MismatchInspector::install().explain_unexpected(model, ConnId(conn), Some(packet))
}

#[test]
fn a_cancelled_will_is_traced_to_its_connection_and_to_the_record_that_kept_it() {
    let mut model = model();
    let will = Will {
        topic: TopicName::parse("w".into()).unwrap(),
        payload: "1".into(),
        qos: QoS::AtMostOnce,
        retain: false,
        properties: WillProperties { delay_s: Some(5), ..WillProperties::default() },
    };
    let stored = [(MessageKey::new("w", &will.payload), "the record".to_owned())];
    let packet = Packet::Publish(Publish::new("w", "1"));
    connect(&mut model, 1, Some(will));
    model.sessions.journal.begin_round(&stored);
    assert!(!explain(&model, 1, &packet).contains("kept"));

    connect(&mut model, 2, None);
    model.sessions.journal.begin_round(&stored);
    let cause = explain(&model, 2, &packet);
    assert!(cause.contains("kept this will in the record after a CONNECT without a will resumed"), "{cause}");
    assert!(cause.contains("connection 1 set it as its will"), "{cause}");
}

#[test]
fn an_unexpected_message_is_traced_to_its_publish_and_its_routing() {
    let mut model = model();
    let packet = Packet::Publish(Publish::new("a", "1"));
    connect(&mut model, 1, None);
    assert!(explain(&model, 1, &packet).contains("no client has sent this message"));

    model.handle(ConnId(1), &packet, &mut ChoicePath::default());
    let cause = explain(&model, 1, &packet);
    assert!(cause.contains("connection 1 published it"), "{cause}");
    assert!(cause.contains("none of the session's non-shared subscriptions [] selected it"), "{cause}");
}

#[test]
fn a_request_is_described_in_the_terms_of_the_model() {
    let mut model = model();
    connect(&mut model, 1, None);
    let id = PacketId::new(1).unwrap();
    let packet = Packet::Unsubscribe(Unsubscribe { id, user: Vec::new(), filters: vec!["a".into()] });
    model.handle(ConnId(1), &packet, &mut ChoicePath::default());
    model.sessions.journal.begin_round(&[]);
    let cause = explain(&model, 1, &Packet::PingResp);
    assert!(
        cause.contains("UNSUBSCRIBE from 'c' of 'a' (a filter that this session does not hold"),
        "{cause}"
    );
}

#[test]
fn each_subscriber_must_account_for_one_reference() {
    let imbalance = |acquired, released, subscribers| {
        FilterRefCounts { acquired, released }.imbalance(ShardId(0), "a", subscribers).unwrap_or_default()
    };
    assert_eq!(imbalance(3, 2, 1), "");
    assert!(imbalance(1, 2, 0).starts_with("released a reference that it did not own in shard 0"));
    assert!(imbalance(2, 2, 1).starts_with("released a reference that it did not own, or failed"));
    assert!(imbalance(2, 1, 0).starts_with("leaked a reference"));
}
