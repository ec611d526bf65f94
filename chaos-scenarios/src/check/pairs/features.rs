//! The features of a cluster, each with its options and the evidence that it took effect.
//!
//! A test compares the options with the configuration reference, so a new option needs a row.

use super::evidence::RunEvidence;
use broker_core::event::{DropReason, Event};
use broker_core::internal::annotation::ARRIVAL_PROPERTY;
use chaos_checkers::coverage_points::MIXED;
use sim::history::{AdminEvent, ArchiveAnswer, BackupEvent, EventKind, Packet, QoS, RowChange};
use sim::scenario::BrokerOption;

/// A behaviour of the broker core that clients or operators can observe.
#[derive(Debug)]
pub struct BrokerFeature {
    /// The name in reports and result files.
    pub name: &'static str,
    /// The options that control the feature.
    pub options: &'static [&'static str],
    pub(super) took_effect: fn(&RunEvidence<'_>) -> bool,
}

impl BrokerFeature {
    const fn with(self, options: &'static [&'static str]) -> Self {
        BrokerFeature { options, ..self }
    }
}

const fn row(name: &'static str, took_effect: fn(&RunEvidence<'_>) -> bool) -> BrokerFeature {
    BrokerFeature { name, options: &[], took_effect }
}

/// All features.
pub const FEATURES: &[BrokerFeature] = &[
    // Messages and subscriptions.
    row("MQTT 3.1", |run| run.delivered(|_, conn| run.speaks_mqtt31(conn))),
    row("MQTT 3.1.1", |run| run.delivered(|_, conn| !conn.is_v5() && !run.speaks_mqtt31(conn))),
    row("MQTT 5.0", |run| run.delivered(|_, conn| conn.is_v5())),
    row("QoS 0", |run| run.delivered_packet(|it| it.qos == QoS::AtMostOnce)),
    row("QoS 1", |run| run.delivered_packet(|it| it.qos == QoS::AtLeastOnce)),
    row("QoS 2", |run| run.delivered_packet(|it| it.qos == QoS::ExactlyOnce)),
    row("retained messages", |run| run.delivered_packet(|it| it.retain)),
    row("retained deletion", |run| run.reached("retained message cleared")),
    row("message expiry", |run| run.dropped(DropReason::Expired)),
    row("message properties", |run| run.delivered_packet(|it| it.correlation.is_some())),
    row("topic aliases", |run| run.delivered_packet(|it| !it.topic_on_wire))
        .with(&["limits.topic_alias_max", "limits.topic_alias_out_max"]),
    row("shared subscriptions", |run| run.delivered_for(|sub, _| sub.is_shared())),
    row("subscription identifiers", |run| run.delivered_packet(|it| !it.subscription_ids.is_empty())),
    row("subscription options", |run| {
        run.delivered_for(|sub, it| sub.options.retain_handling == 2 && it.retain)
    }),
    row("unsubscribing", |run| run.received(|it| matches!(it, Packet::UnsubAck(_)))),
    row("unlogged publishes", |run| run.reached("marker: unlogged-publish-accepted")),
    row("queued QoS 0", |run| run.queued_qos0()).with(&["messages.queue_qos0"]),
    row("upgraded QoS 0", |run| run.delivered(|message, _| message.is_upgraded()))
        .with(&["messages.upgrade_qos0"]),
    row("control character check", |run| run.refused_character())
        .with(&["validation.refuse_control_characters"]),
    row("arrival times", |run| {
        run.delivered_packet(|it| it.user_properties.iter().any(|(name, _)| name == ARRIVAL_PROPERTY))
    })
    .with(&["messages.arrival_property"]),
    row("$SYS statistics", |run| run.reached("node heard of on another node")).with(&["sys_interval_s"]),
    // Sessions and kinds of clients.
    row("offline queues", |run| run.delivered(|message, conn| run.was_queued(message, conn))),
    row("roaming sessions", |run| run.reached("session resumed on another node")),
    row("session takeover", |run| run.closed(0x8E)),
    row("session expiry", |run| run.reached("session expired")),
    row("keep-alive timeout", |run| run.closed(0x8D)),
    row("assigned identifiers", |run| run.connack(|it| it.assigned_client_id.is_some())),
    row("wills", |run| run.delivered_will(|_| true)),
    row("delayed wills", |run| run.delivered_will(|will| will.delay_s > 0)),
    row("presence", |run| run.delivered_will(|will| will.retain)),
    row("superseded wills", |run| run.event(|it| matches!(it, Event::WillSuperseded { .. }))),
    row("sleeping devices", |run| run.woke_and_slept()),
    row("pipelining", |run| run.pipelined()),
    row("client's Receive Maximum", |run| run.reached("messages held back by Receive Maximum")),
    row("client's packet limit", |run| run.dropped(DropReason::PacketTooLarge)),
    row("refused deliveries", |run| run.reached("delivery refused by the client")),
    row("protocol errors", |run| run.reached("client closed for a protocol error")),
    // Access.
    row("access rules", |run| run.dropped(DropReason::NotAuthorized)).with(&["acl"]),
    row("session owners", |run| run.refused_other_user()),
    row("wide subscriptions", |run| run.delivered_for_wide_filter()).with(&["wide_subscriptions"]),
    row("identifier prefixes", |run| run.refused_prefix()).with(&["client_id_prefixes"]),
    // All clients send the same identifier, so two sessions exist only if it is replaced.
    row("user names as identifiers", |run| {
        run.model.scenario.has_option(BrokerOption::UserNameAsClientId)
            && run.delivered(|message, conn| conn.resumed() && message.client_id != conn.client_id())
    })
    .with(&["user_name_as_client_id"]),
    row("enhanced authentication", |run| run.received(|it| matches!(it, Packet::Auth { .. }))),
    // Limits.
    row("queue limits", |run| run.dropped(DropReason::QueueFull))
        .with(&["limits.queue_messages_max", "limits.queue_bytes_max"]),
    row("dropping the oldest", |run| run.dropped_oldest()).with(&["backlog.when_full"]),
    row("refusing when full", |run| run.refused_for_full_queue()),
    row("retained limits", |run| run.dropped(DropReason::RetainedFull) || run.limit("retained_"))
        .with(&["limits.retained_messages_max", "limits.retained_bytes_max"]),
    row("subscription limit", |run| {
        run.limit("subscriptions_max")
            || run.received(
                |it| matches!(it, Packet::SubAck(ack) if matches!(ack.reasons[..], [..0x80, .., 0x97])),
            )
    })
    .with(&["limits.subscriptions_max"]),
    row("topic limits", |run| run.limit("topic_levels_max"))
        .with(&["limits.topic_levels_max", "limits.topic_bytes_max"]),
    row("packet limit", |run| run.limit("packet_bytes_max")).with(&["limits.packet_bytes_max"]),
    row("identifier limit", |run| run.limit("client_id_bytes_max")).with(&["limits.client_id_bytes_max"]),
    row("connection limit", |run| run.limit("connections_max")).with(&["limits.connections_max"]),
    row("session limit", |run| run.limit("sessions_max")).with(&["limits.sessions_max"]),
    row("receive limit", |run| run.limit("receive_max")).with(&["limits.receive_max"]),
    row("in-flight limit", |run| run.filled_window()).with(&["limits.inflight_max"]),
    row("slow consumers", |run| run.dropped(DropReason::SlowConsumer) || run.limit("outbox_bytes_max"))
        .with(&["limits.outbox_bytes_max"]),
    row("session expiry limit", |run| run.connack(|it| it.session_expiry_s.is_some()))
        .with(&["limits.session_expiry_max_s"]),
    row("keep-alive limit", |run| run.connack(|it| it.keep_alive_s.is_some()))
        .with(&["limits.keep_alive_max_s"]),
    row("connect timeout", |run| {
        run.event(|it| matches!(it, Event::Refused { why, .. } if why.starts_with("timed out waiting")))
    })
    .with(&["limits.connect_timeout_ms"]),
    row("rate limits", |run| run.limit("per_second_max"))
        .with(&["protection.publishes_per_second_max", "protection.bytes_per_second_max"]),
    row("load shedding", |run| run.limit("memory_max_mib")).with(&["protection.memory_max_mib"]),
    // Storage and replication.
    row("log compaction", |run| run.reached("marker: wal-compacted"))
        .with(&["storage.segment_bytes", "storage.snapshot_log_bytes"]),
    row("backlog on disk", |run| run.reached("marker: message-page-loaded")),
    row("disk budget", |run| run.reached("marker: disk-budget-proposed")).with(&["backlog.bounded_by_disk"]),
    row("segment repair", |run| run.reached("marker: message-segment-repaired")),
    row("snapshot transfer", |run| run.reached("marker: snapshot-installed")),
    row("leader changes", |run| run.reached("leadership moved to another node")),
    row("gateway leases", |run| run.lease_expired()),
    row("disk stall detection", |run| run.event(|it| *it == Event::DiskStalled)),
    row("slow link detection", |run| run.reached("variant: LinkFrame::Lagging")),
    row("shard keys", |run| run.used_shard_key()).with(&["sharding.key_levels", "cluster.shards"]),
    // Administration.
    row("joining members", |run| run.members_changed(|old, new| new.iter().any(|it| !old.contains(it))))
        .with(&["cluster.joins"]),
    row("leaving members", |run| run.members_changed(|old, new| old.iter().any(|it| !new.contains(it)))),
    row("draining", |run| run.drained()),
    row("replica count changes", |run| run.changed_replica_count()).with(&["cluster.replicas"]),
    row("rolling upgrades", |run| run.reached(MIXED)),
    row("replicated settings", |run| run.reached("variant: MetaOp::Settings")),
    row("kicks and bans", |run| run.admin(|it| matches!(it, AdminEvent::Closed { reason: 0x87 | 0x98, .. }))),
    row("session deletion", |run| run.admin(|it| matches!(it, AdminEvent::Answered { result: Ok(1..), .. }))),
    row("operator's messages", |run| {
        run.delivered_packet(|it| it.tag().is_some_and(|tag| tag.publisher.0 == u32::MAX))
    }),
    row("listings", |run| {
        run.admin(|it| matches!(it, AdminEvent::Listed { conns, .. } if !conns.is_empty()))
    }),
    row("balancing", |run| run.admin(|it| matches!(it, AdminEvent::Movable { .. }))),
    row("backup and restore", |run| {
        run.record(|it| matches!(it, EventKind::Backup(BackupEvent::Restored(_))))
    }),
    row("outgoing bridges", |run| run.crossed_bridge(0)).with(&["bridge"]),
    row("incoming bridges", |run| run.crossed_bridge(1)),
    row("dead letters", |run| run.reached("marker: bridge-dead-letter-writing")),
    // The archive.
    row("archive recording", |run| run.stored(RowChange::Recorded, |_| true)),
    row("archive exports", |run| {
        run.archive_answered(
            |it| matches!(it, ArchiveAnswer::Exported(export) if !export.readings.is_empty()),
        )
    }),
    row("archive repair", |run| run.reached("marker: archive-rows-repaired")),
    row("archive deletions", |run| run.archive_answered(|it| matches!(it, ArchiveAnswer::Deleted(_)))),
    row("archive imports", |run| run.stored(RowChange::Inserted, |reading| reading.id < 0)),
];

/// The pairs that no cluster can have, each in the order of [`FEATURES`].
pub(super) const EXCLUSIVE: [[&str; 2]; 4] = [
    // A session that is named after its user has no assigned identifier, and no other user can ask for it.
    ["assigned identifiers", "user names as identifiers"],
    ["session owners", "user names as identifiers"],
    // A node refuses a configuration with both.
    ["identifier prefixes", "user names as identifiers"],
    // These are values of one option.
    ["dropping the oldest", "refusing when full"],
];
