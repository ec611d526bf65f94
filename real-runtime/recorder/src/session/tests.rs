//! Runs the session against a model of Quorate's queues and of the database.

use super::{CloseReason, RESPONSE_TIMEOUT, RecorderSession, SUBSCRIBE_RETRY, StoredSession, UserNotice};
use crate::record::{DatabaseChange, GapRow};
use crate::redelivery::RedeliveryFilter;
use broker_core::codec::packet::{AckProperties, ConnAck, Publish, SubAck};
use broker_core::codec::{Packet, QoS, ReasonCode, Version};
use broker_core::ids::PacketId;
use broker_core::internal::annotation::ARRIVAL_PROPERTY;
use proptest::prelude::{Just, ProptestConfig, Strategy, any};
use proptest::{collection, prop_oneof, proptest};
use std::time::Duration;

const NOW: Duration = Duration::ZERO;
/// The packet identifiers and the span of a shard, in a cluster with the most shards.
const RANGE: usize = 1_008;
const SPAN: usize = RANGE / 2;

fn stored(deliveries: RedeliveryFilter) -> StoredSession {
    StoredSession {
        client_id: "recorder".to_owned(),
        filters: ["#".to_owned()].into(),
        has_new_filters: false,
        obsolete_filters: ["old".to_owned()].into(),
        recorded_until_ms: Some(5),
        version: Some(Version::V5),
        deliveries,
    }
}

fn connect(session: &mut RecorderSession, version: Version, is_quorate: bool) {
    let mut ack = ConnAck::new(true, ReasonCode::Success);
    ack.properties.user.extend(is_quorate.then(|| (ARRIVAL_PROPERTY.into(), "1".into())));
    session.on_connected(NOW, version);
    session.on_packet(NOW, 0, Packet::ConnAck(ack)).expect("accepted");
    assert!(matches!(session.outgoing.pop(), Some(Packet::Subscribe(_))));
}

fn connected(version: Version, is_quorate: bool) -> RecorderSession {
    let mut session = RecorderSession::new(stored(RedeliveryFilter::new()));
    connect(&mut session, version, is_quorate);
    session
}

/// All payloads are equal. Only the expiry interval, which deduplication must ignore, reveals the position.
fn message(shard: usize, position: usize, arrived_ms: usize) -> Publish {
    let mut publish = Publish::new(shard.to_string(), "21.5");
    // Neighbouring ranges can cause a repeat in the largest bursts, so the model's ranges lie apart.
    (publish.qos, publish.id) =
        (QoS::AtLeastOnce, PacketId::new((1 + 2 * shard * RANGE + position % RANGE) as u16));
    publish.properties.user.push((ARRIVAL_PROPERTY.into(), arrived_ms.to_string().into()));
    publish.properties.message_expiry_s = Some(position as u32);
    publish
}

#[derive(Clone, Copy, Debug)]
enum ModelStep {
    Deliver {
        shard: usize,
        count: usize,
    },
    /// Hands a batch to the writer. Until the next `Commit`, its writes fail.
    Submit,
    Commit,
    /// The broker receives this many acknowledgements.
    Acknowledge(usize),
    /// The broker commits its progress.
    SaveProgress,
    /// The node fails, and forgets its unsaved progress.
    Failover,
    /// The recorder is killed, perhaps between a commit and its acknowledgements.
    Crash {
        after_commit: bool,
    },
}

/// Positions in a shard's queue.
#[derive(Clone, Copy, Default)]
struct ModelShard {
    saved: usize,
    acknowledged: usize,
    sent: usize,
    possibly_sent: usize,
    in_database: usize,
}

struct BrokerModel {
    session: RecorderSession,
    shards: [ModelShard; 2],
    messages_per_ms: usize,
    batch: Option<Vec<DatabaseChange>>,
    delivery_log: Vec<u8>,
}

impl BrokerModel {
    fn apply(&mut self, step: ModelStep) {
        match step {
            ModelStep::Deliver { shard: index, count } => {
                let shard = &mut self.shards[index];
                for position in shard.sent..(shard.sent + count).min(shard.saved + SPAN) {
                    let mut publish = message(index, position, position / self.messages_per_ms);
                    (publish.dup, shard.sent) = (position < shard.possibly_sent, position + 1);
                    self.session.on_packet(NOW, 0, Packet::Publish(publish)).expect("valid");
                }
            }
            ModelStep::Submit => {
                if let Some(batch) = self.session.take_batch() {
                    assert!(self.batch.replace(batch).is_none(), "two commits are in progress");
                }
            }
            ModelStep::Commit => self.commit(),
            ModelStep::Acknowledge(count) => {
                let outgoing = &mut self.session.outgoing;
                for packet in outgoing.drain(..count.min(outgoing.len())) {
                    let Packet::PubAck(ack) = packet else { panic!("unexpected {packet:?}") };
                    let id = usize::from(ack.id.get()) - 1;
                    let shard = &mut self.shards[id / (2 * RANGE)];
                    assert_eq!(id % RANGE, shard.acknowledged % RANGE, "acknowledged out of order");
                    shard.acknowledged += 1;
                    assert!(
                        shard.acknowledged <= shard.in_database.min(shard.sent),
                        "acknowledged too early"
                    );
                }
            }
            ModelStep::SaveProgress => {
                self.shards.iter_mut().for_each(|shard| shard.saved = shard.acknowledged);
            }
            ModelStep::Failover => {
                for shard in &mut self.shards {
                    (shard.acknowledged, shard.sent, shard.possibly_sent) =
                        (shard.saved, shard.saved, shard.saved + SPAN);
                }
                self.session.on_disconnected();
                connect(&mut self.session, Version::V5, true);
            }
            ModelStep::Crash { after_commit } => {
                if after_commit {
                    self.commit();
                }
                let mut deliveries = RedeliveryFilter::new();
                deliveries.replay(&self.delivery_log);
                (self.delivery_log, self.batch) = (deliveries.snapshot(), None);
                self.session = RecorderSession::new(stored(deliveries));
                self.apply(ModelStep::Failover);
            }
        }
    }

    fn commit(&mut self) {
        let Some(batch) = self.batch.take() else { return };
        for record in batch {
            let DatabaseChange::Reading(reading) = record else { panic!("unexpected {record:?}") };
            let shard = &mut self.shards[reading.topic.parse::<usize>().expect("a shard")];
            let next = format!("{{\"message_expiry_s\":{}}}", shard.in_database);
            assert_eq!(reading.properties, Some(next), "a reading is lost or repeated");
            shard.in_database += 1;
            reading.delivery.expect("it has an arrival time").encode(&mut self.delivery_log);
        }
        self.session.on_committed();
    }

    /// Runs without faults for one span.
    fn drain(&mut self) {
        (0..2).for_each(|shard| self.apply(ModelStep::Deliver { shard, count: SPAN }));
        while !self.session.is_all_committed() {
            self.apply(ModelStep::Submit);
            self.commit();
        }
        self.apply(ModelStep::Acknowledge(usize::MAX));
        self.apply(ModelStep::SaveProgress);
        assert!(self.shards.iter().all(|shard| shard.saved == shard.sent && shard.in_database == shard.sent));
    }
}

fn step() -> impl Strategy<Value = ModelStep> {
    prop_oneof![
        4 => (0..2_usize, 1..SPAN).prop_map(|(shard, count)| ModelStep::Deliver { shard, count }),
        3 => Just(ModelStep::Submit),
        3 => Just(ModelStep::Commit),
        3 => (1..RANGE).prop_map(ModelStep::Acknowledge),
        2 => Just(ModelStep::SaveProgress),
        1 => Just(ModelStep::Failover),
        1 => any::<bool>().prop_map(|after_commit| ModelStep::Crash { after_commit }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn each_message_is_stored_once_before_it_is_acknowledged(
        phases in collection::vec(collection::vec(step(), 0..30), 4),
        messages_per_ms in prop_oneof![1..50_usize, Just(usize::MAX)],
    ) {
        let (session, shards) = (connected(Version::V5, true), Default::default());
        let mut model = BrokerModel { session, shards, messages_per_ms, batch: None, delivery_log: Vec::new() };
        for steps in phases {
            steps.into_iter().for_each(|step| model.apply(step));
            model.drain();
        }
    }
}

#[test]
fn an_unconfirmed_arrival_time_is_an_ordinary_property() {
    let mut session = connected(Version::V5, false);
    assert_eq!(session.notices, [UserNotice::NoArrivalTimes(Version::V5)]);
    for dup in [false, true] {
        session.on_packet(NOW, 99, Packet::Publish(Publish { dup, ..message(0, 0, 1) })).expect("valid");
    }
    let batch = session.take_batch().expect("a batch");
    let [_, DatabaseChange::Reading(repeat)] = &batch[..] else { panic!("{batch:?}") };
    assert_eq!(repeat.arrived_ms, 99);
    assert!(repeat.properties.as_ref().is_some_and(|json| json.contains(ARRIVAL_PROPERTY)));
}

#[test]
fn the_retain_flag_marks_a_copy_only_in_a_session_of_mqtt_3() {
    use Version::{V3, V5};
    for (known, is_v5_refused, version, records) in [
        (Some(V3), false, V3, 0),
        (None, true, V3, 0),
        (None, false, V3, 1),
        (Some(V5), false, V3, 1),
        (Some(V5), true, V3, 1),
        (Some(V5), false, V5, 1),
        // The first record is the new version.
        (Some(V3), false, V5, 2),
    ] {
        let mut session =
            RecorderSession::new(StoredSession { version: known, ..stored(RedeliveryFilter::new()) });
        if is_v5_refused {
            session.on_v5_refused();
        }
        connect(&mut session, version, false);
        session
            .on_packet(NOW, 0, Packet::Publish(Publish { retain: true, ..message(0, 0, 0) }))
            .expect("valid");
        assert_eq!(session.take_batch().map(|batch| batch.len()), Some(records));
        session.on_committed();
        assert!(matches!(session.outgoing[..], [Packet::PubAck(_)]));
    }
}

#[test]
fn a_full_session_pings_and_does_not_time_out() {
    let mut session = connected(Version::V5, true);
    session.on_packet(NOW, 0, Packet::Publish(Publish::new("large", vec![0; 32 << 20]))).expect("valid");
    assert!(session.is_full() && session.take_batch().is_some());
    assert_eq!(session.on_tick(RESPONSE_TIMEOUT), Ok(()));
    assert_eq!(session.outgoing, [Packet::PingReq]);
    session.on_committed();
    assert_eq!(session.on_tick(2 * RESPONSE_TIMEOUT), Err(CloseReason::Timeout));
}

#[test]
fn old_filters_stay_until_the_new_ones_are_accepted() {
    let id = PacketId::new(1).expect("not 0");
    let suback =
        |reason| Packet::SubAck(SubAck { id, properties: AckProperties::default(), reasons: vec![reason] });
    let mut session = connected(Version::V5, true);
    session.on_packet(NOW, 0, suback(ReasonCode::NotAuthorized)).expect("valid");
    session.on_tick(SUBSCRIBE_RETRY).expect("in time");
    session.on_packet(SUBSCRIBE_RETRY, 0, suback(ReasonCode::GRANTED_QOS_0)).expect("valid");
    assert!(matches!(session.outgoing[..], [Packet::PingReq, Packet::Subscribe(_), Packet::Unsubscribe(_)]));
    assert!(matches!(session.notices[..], [UserNotice::Refused { .. }, UserNotice::Downgraded { .. }]));
}

#[test]
fn old_filters_stay_until_the_change_is_committed() {
    let mut session =
        RecorderSession::new(StoredSession { has_new_filters: true, ..stored(RedeliveryFilter::new()) });
    connect(&mut session, Version::V5, true);
    let (id, reasons) = (PacketId::new(1).expect("not 0"), vec![ReasonCode::GRANTED_QOS_0]);
    let suback = SubAck { id, properties: AckProperties::default(), reasons };
    session.on_packet(NOW, 0, Packet::SubAck(suback)).expect("valid");
    assert!(session.outgoing.is_empty());
    assert!(matches!(session.take_batch().as_deref(), Some([DatabaseChange::Subscribed { .. }])));
    session.on_committed();
    assert!(matches!(session.outgoing[..], [Packet::Unsubscribe(_)]));
}

#[test]
fn a_capped_expiry_and_a_lost_session_are_reported() {
    let mut session = RecorderSession::new(stored(RedeliveryFilter::new()));
    let mut ack = ConnAck::new(false, ReasonCode::Success);
    ack.properties.session_expiry_s = Some(60);
    session.on_connected(NOW, Version::V5);
    session.on_packet(NOW, 9, Packet::ConnAck(ack)).expect("accepted");
    assert_eq!(
        session.notices[1..],
        [UserNotice::ExpiryCapped { seconds: 60 }, UserNotice::SessionLost { from_ms: 5 }]
    );
    let lost = GapRow { from_ms: 5, to_ms: 9, reason: GapRow::SESSION_LOST };
    assert!(matches!(session.take_batch().as_deref(), Some([DatabaseChange::Gap(gap)]) if *gap == lost));
}

#[test]
fn a_denied_filter_has_a_gap_until_it_is_accepted_again() {
    let mut session = connected(Version::V5, true);
    let (denied, granted) = (ReasonCode::NotAuthorized, ReasonCode::GRANTED_QOS_0);
    let mut gaps = Vec::new();
    for (wall_ms, reason) in [(10, denied), (20, denied), (30, granted), (40, granted)] {
        let (id, properties) = (PacketId::new(1).expect("not 0"), AckProperties::default());
        session
            .on_packet(NOW, wall_ms, Packet::SubAck(SubAck { id, properties, reasons: vec![reason] }))
            .expect("valid");
    }
    for record in session.take_batch().expect("a batch") {
        let DatabaseChange::Gap(GapRow { from_ms, to_ms, reason: GapRow::NOT_AUTHORIZED }) = record else {
            panic!("{record:?}")
        };
        gaps.push((from_ms, to_ms));
    }
    assert_eq!(gaps, [(5, 10), (5, 20), (5, 30)]);
}
