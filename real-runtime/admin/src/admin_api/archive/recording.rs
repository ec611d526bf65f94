//! Keeps a holder's session subscribed, and acknowledges each delivery after its commit.

use super::{TICK, now_ms};
use crate::admin_api::archive_state::barriers::ArchiveSubscription;
use crate::admin_api::state::ApiServer;
use broker_core::TopicFilter;
use broker_core::codec::packet::{RetainHandling, SubscriptionOptions, Unsubscribe};
use broker_core::codec::{Packet, QoS, ReasonCode};
use broker_core::ids::{PacketId, SessionId, ShardId};
use broker_core::internal::annotation::RECORDING_ID;
use broker_core::internal::archive::{ArchiveDelivery, BARRIER_TOPIC};
use futures_util::future::{Either, select};
use quorate_common::admin_types::archive::{ArchiveFilter, ArchivePolicy};
use quorate_node::mqtt_client::subscribe_packet;
use quorate_node::node::archive_connection::{ArchiveConnection, ReceivedEvents};
use quorate_node::production::ProductionNet;
use quorate_node::transport::Net;
use quorate_recorder::archive::QueueEvent;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The longest time for which a reading waits for its commit. The queue keeps it meanwhile, so rare commits lose
/// nothing, and spare the disk.
const COMMIT_DELAY: Duration = Duration::from_secs(5);
/// A commit is due at half of the connection's window, so that the other half arrives during the sync.
const COMMIT_DELIVERIES: usize = 512;
const COMMIT_BYTES: u64 = 2 << 20;
/// The delay after a failure doubles from the first value to the second.
const RETRY_DELAYS: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(4));

pub(super) async fn run(server: Rc<ApiServer>) {
    let mut delay = RETRY_DELAYS.0;
    loop {
        if server.holder_policy().is_none() {
            server.archive.wait(TICK).await;
            continue;
        }
        let began = Instant::now();
        let error = record(&server).await.err();
        server.archive.barriers.set_feed(None);
        server.archive.observations.borrow_mut().connection_error = error;
        server.archive.changed.notify_waiters();
        delay = if began.elapsed() > RETRY_DELAYS.1 { RETRY_DELAYS.0 } else { RETRY_DELAYS.1.min(2 * delay) };
        sleep(delay).await;
    }
}

/// Runs one connection, until it fails or this node is no longer a holder.
async fn record(server: &ApiServer) -> Result<(), String> {
    server.write_archive(|_| Ok(())).await?;
    let connection = ArchiveConnection::open(server.cluster.node()).ok_or("the node is stopping")?;
    let mut recording = RecordingTask {
        server,
        connection,
        session: None,
        requested: None,
        subscribed: None,
        batch: CommitBatch::default(),
    };
    while let Some(policy) = server.holder_policy() {
        recording.subscribe(&policy);
        let limit =
            recording.batch.due_at.map_or(COMMIT_DELAY, |at| at.saturating_duration_since(Instant::now()));
        let received = {
            let (poll, wait) =
                (pin!(poll_fn(|cx| recording.connection.poll(cx))), pin!(server.archive.wait(limit)));
            if let Either::Left((received, _)) = select(poll, wait).await {
                received
            } else {
                ReceivedEvents::default()
            }
        };
        received.packets.into_iter().try_for_each(|packet| recording.on_packet(packet))?;
        if received.is_closed {
            return Err("the node has closed the connection".to_owned());
        }
        received.deliveries.into_iter().for_each(|delivery| recording.batch.add(delivery));
        if recording.batch.due_at.is_some_and(|at| at <= Instant::now()) {
            recording.commit().await?;
        }
        if recording.session.is_some() && !server.archive.copy.state().summary.is_attached {
            return Err("the file has been reopened".to_owned());
        }
    }
    Ok(())
}

struct RecordingTask<'s> {
    server: &'s ApiServer,
    connection: ArchiveConnection<<ProductionNet as Net>::Stream>,
    session: Option<SessionId>,
    /// The filters of the requests in flight, and the number of their missing responses.
    requested: Option<(Vec<ArchiveFilter>, usize)>,
    subscribed: Option<Vec<ArchiveFilter>>,
    batch: CommitBatch,
}

impl RecordingTask<'_> {
    /// Brings the subscriptions up to date.
    fn subscribe(&mut self, policy: &ArchivePolicy) {
        let is_current =
            self.subscribed.as_ref().is_some_and(|filters| ArchiveSubscription::has_filters(filters, policy));
        if self.session.is_none() || self.requested.is_some() || is_current {
            return;
        }
        let mut packets = Vec::new();
        if !policy.filters.is_empty() {
            let options = SubscriptionOptions {
                qos: QoS::AtLeastOnce,
                retain_handling: RetainHandling::Never,
                ..Default::default()
            };
            let mut packet = subscribe_packet(policy.filters.iter().map(|it| it.filter.as_str()), options);
            if let Packet::Subscribe(subscribe) = &mut packet {
                subscribe.properties.subscription_id = Some(RECORDING_ID);
            }
            packets.push(packet);
        }
        if let Some(id) = PacketId::new(2).filter(|_| !policy.removed_filters.is_empty()) {
            let filters = policy.removed_filters.iter().map(|filter| filter.as_str().into()).collect();
            packets.push(Packet::Unsubscribe(Unsubscribe { id, user: Vec::new(), filters }));
        }
        self.requested = Some((policy.filters.clone(), packets.len()));
        self.connection.send(packets);
        self.finish_subscribing();
    }

    fn on_packet(&mut self, packet: Packet) -> Result<(), String> {
        let check = |reasons: &[ReasonCode], text: Option<&str>| match reasons.iter().find(|it| it.is_error())
        {
            Some(reason) => Err(text.unwrap_or(reason.name()).to_owned()),
            None => Ok(()),
        };
        let reasons = match packet {
            Packet::ConnAck(ack) => {
                check(&[ack.reason], ack.properties.reason_string.as_deref())?;
                let session = self.connection.session().ok_or("the node has closed the connection")?;
                self.session = Some(session);
                self.batch
                    .add_urgent(QueueEvent::Attached { session: session.0, is_present: ack.session_present });
                return Ok(());
            }
            Packet::Disconnect(end) => return check(&[end.reason], end.properties.reason_string.as_deref()),
            Packet::SubAck(ack) => ack.reasons,
            Packet::UnsubAck(ack) => ack.reasons,
            _ => return Ok(()),
        };
        check(&reasons, None).map_err(|reason| format!("a subscription is refused: {reason}"))?;
        self.requested.iter_mut().for_each(|(_, missing)| *missing -= 1);
        self.finish_subscribing();
        Ok(())
    }

    fn finish_subscribing(&mut self) {
        if let Some((filters, _)) = self.requested.take_if(|(_, missing)| *missing == 0) {
            self.batch.add_urgent(QueueEvent::Subscribed(filters.clone()));
            (self.subscribed, self.batch.has_subscribed) = (Some(filters), true);
        }
    }

    async fn commit(&mut self) -> Result<(), String> {
        let CommitBatch { mut events, ids, bytes, markers, has_subscribed, .. } =
            std::mem::take(&mut self.batch);
        let (archive, now_ms) = (&self.server.archive, now_ms());
        events.extend(archive.barriers.take_synced_ms().map(QueueEvent::Synced));
        self.server.write_archive(move |store| store.record(events, now_ms)).await?;
        self.connection.acknowledge(ids, bytes);
        if let Some((session, filters)) = self.session.zip(self.subscribed.clone()).filter(|_| has_subscribed)
        {
            let parsed =
                Vec::from_iter(filters.iter().flat_map(|it| TopicFilter::parse(&it.filter.as_str().into())));
            let shards = self.server.cluster.node().borrow_mut().shards_of(&parsed);
            archive.barriers.set_feed(Some(ArchiveSubscription { session, filters, shards }));
        }
        if has_subscribed || !markers.is_empty() {
            archive.barriers.on_stored(&markers);
            archive.changed.notify_waiters();
        }
        Ok(())
    }
}

/// The events of the next commit.
#[derive(Default)]
struct CommitBatch {
    events: Vec<QueueEvent>,
    ids: Vec<PacketId>,
    bytes: u64,
    /// The token and the shard of each barrier's marker.
    markers: Vec<(u64, ShardId)>,
    has_subscribed: bool,
    due_at: Option<Instant>,
}

impl CommitBatch {
    fn add(&mut self, delivery: ArchiveDelivery) {
        let message = &delivery.message;
        let token = message.payload[..].try_into().ok().filter(|_| message.topic.as_str() == BARRIER_TOPIC);
        self.markers.extend(token.map(|token| (u64::from_le_bytes(token), delivery.shard)));
        self.bytes += message.size();
        self.ids.push(delivery.id);
        self.events.push(QueueEvent::Delivery(Box::new(delivery)));
        if token.is_some() || self.ids.len() >= COMMIT_DELIVERIES || self.bytes >= COMMIT_BYTES {
            self.due_at = Some(Instant::now());
        }
        self.due_at.get_or_insert_with(|| Instant::now() + COMMIT_DELAY);
    }

    fn add_urgent(&mut self, event: QueueEvent) {
        self.events.push(event);
        self.due_at = Some(Instant::now());
    }
}
