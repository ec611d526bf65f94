//! `sometimes` assertions: coverage points that a campaign must reach, because its success
//! says nothing about a path that no run takes.
//!
//! The full campaigns fail if fewer runs than `minimum_runs` reach a point. Points are
//! either derived from the history, or are markers and buggify points of the core.

mod archive;
mod cluster;
#[doc(hidden)]
pub mod markers;
mod upgrades;

pub use cluster::MIXED;

use crate::model::{Conn, DeliveryKind, Model, RecordIndex};
use broker_core::event::{DropReason, Event};
use sim::history::{DownReason, EventKind, Packet, QoS};
use sim::scenario::{ArchiveCommand, FaultKind};
use std::collections::BTreeMap;

/// A coverage point, with a function that counts how often a run reached it.
struct CoveragePoint {
    name: &'static str,
    count: fn(&Model<'_>) -> usize,
}

const ALL: &[CoveragePoint] = &[
    CoveragePoint {
        name: "node killed while publishes were not acknowledged",
        count: |model| downs(model, |why| *why == DownReason::Killed),
    },
    CoveragePoint {
        name: "power lost while publishes were not acknowledged",
        count: |model| downs(model, |why| *why == DownReason::PowerLost),
    },
    CoveragePoint {
        name: "node stopped in order under traffic",
        count: |model| downs(model, |why| *why == DownReason::Stopped),
    },
    CoveragePoint {
        name: "disk call failed under traffic",
        count: |model| downs(model, |why| matches!(why, DownReason::DiskFailed(_))),
    },
    CoveragePoint { name: "crash during recovery from a crash", count: crashes_in_recovery },
    CoveragePoint {
        name: "snapshot taken",
        count: |model| events(model, |event| matches!(event, Event::Snapshot { .. })),
    },
    CoveragePoint {
        name: "recovered sessions and messages",
        count: |model| {
            events(
                model,
                |event| matches!(event, Event::Recovered { sessions, messages, .. } if *sessions > 0 && *messages > 0),
            )
        },
    },
    CoveragePoint { name: "session resumed after a crash", count: resumed_after_crash },
    CoveragePoint { name: "takeover while messages were in flight", count: takeovers_in_flight },
    CoveragePoint {
        name: "resume with an unacknowledged PUBLISH",
        count: |model| deliveries(model, |copy| matches!(copy, DeliveryKind::Resend { .. })),
    },
    CoveragePoint { name: "resume with an owed PUBREL", count: expected_pubrels },
    CoveragePoint {
        name: "publisher resent a QoS 2 message",
        count: |model| resent(model, QoS::ExactlyOnce),
    },
    CoveragePoint {
        name: "publisher resent a QoS 1 message",
        count: |model| resent(model, QoS::AtLeastOnce),
    },
    CoveragePoint { name: "packet identifier wrapped", count: wraps },
    CoveragePoint { name: "queue limit hit", count: |model| drops(model, DropReason::QueueFull) },
    CoveragePoint { name: "message expired in a queue", count: |model| drops(model, DropReason::Expired) },
    CoveragePoint {
        name: "delivery denied by the access list",
        count: |model| drops(model, DropReason::NotAuthorized),
    },
    CoveragePoint {
        name: "QoS 0 dropped for a slow consumer",
        count: |model| drops(model, DropReason::SlowConsumer),
    },
    CoveragePoint {
        name: "packet too large for its receiver",
        count: |model| drops(model, DropReason::PacketTooLarge),
    },
    CoveragePoint { name: "delivery refused by the client", count: refusals },
    CoveragePoint { name: "retained message replaced while subscribing", count: retained_races },
    CoveragePoint { name: "retained message cleared", count: clears },
    CoveragePoint {
        name: "will sent",
        count: |model| events(model, |event| matches!(event, Event::WillSent { .. })),
    },
    CoveragePoint { name: "will sent after a crash of the node", count: wills_after_crash },
    CoveragePoint {
        name: "session expired",
        count: |model| {
            events(model, |event| {
                matches!(event, Event::SessionEnded { why: broker_core::event::SessionEnd::Expired, .. })
            })
        },
    },
    CoveragePoint { name: "shared message given to another member", count: moved },
    CoveragePoint {
        name: "publish refused with a reason",
        count: |model| model.published.values().filter(|message| message.refused.is_some()).count(),
    },
    CoveragePoint { name: "client closed for its silence", count: |model| dismissed(model, 0x8d) },
    CoveragePoint {
        name: "client closed for a protocol error",
        count: |model| dismissed(model, 0x81) + dismissed(model, 0x82),
    },
    CoveragePoint { name: "messages held back by Receive Maximum", count: held_back },
    CoveragePoint { name: "damaged disk refused", count: refused },
    CoveragePoint {
        name: "clock jumped while a node was down",
        count: |model| windows(model, |kind| matches!(kind, FaultKind::WallJump { .. })),
    },
    CoveragePoint {
        name: "newer program went on with what an older one had written",
        count: upgrades::handed_on,
    },
    CoveragePoint {
        name: "archive export reported a gap",
        count: |model| archive::exports(model, |export| !export.gaps.is_empty()),
    },
    CoveragePoint {
        name: "archived readings deleted",
        count: |model| archive::commands(model, |command| matches!(command, ArchiveCommand::Delete { .. })),
    },
    CoveragePoint {
        name: "readings imported into the archive",
        count: |model| archive::commands(model, |command| matches!(command, ArchiveCommand::Import { .. })),
    },
    CoveragePoint { name: "backup of the archive restored", count: archive::restores },
];

/// The names of the coverage points that a single node can reach.
pub fn names() -> impl Iterator<Item = &'static str> {
    ALL.iter().map(|coverage_point| coverage_point.name)
}

/// The names of the coverage points that only a cluster can reach.
pub fn names_of_cluster() -> impl Iterator<Item = &'static str> {
    cluster::ALL.iter().map(|coverage_point| coverage_point.name)
}

/// How many runs must reach the coverage point `name`, in a campaign of `runs` runs over all scenario
/// families. It is at least 1.
pub fn minimum_runs(name: &str, runs: u64) -> u64 {
    // A coverage point that is derived from the history must be reached in only 1 of 1,000 runs, because it
    // may need one scenario family, and each family gets about 5 of 1,000 runs.
    let of_history = || names().chain(names_of_cluster()).any(|known| known == name).then_some(1);
    let per_mille = markers::minimum_per_mille(name).or_else(of_history).unwrap_or(0);
    (runs * per_mille / 1_000).max(1)
}

/// The coverage points that a run reached, and how often.
pub fn reached(model: &Model<'_>) -> BTreeMap<&'static str, u32> {
    let cluster = cluster::ALL.iter().filter(|_| model.faults.is_cluster());
    let counts =
        ALL.iter().chain(cluster).map(|coverage_point| (coverage_point.name, (coverage_point.count)(model)));
    counts
        .filter(|(_, count)| *count > 0)
        .map(|(name, count)| (name, u32::try_from(count).unwrap_or(u32::MAX)))
        .collect()
}

fn events(model: &Model<'_>, wanted: impl Fn(&Event) -> bool) -> usize {
    model.history.events().filter(|(_, _, event)| wanted(event)).count()
}

fn drops(model: &Model<'_>, reason: DropReason) -> usize {
    events(model, |event| matches!(event, Event::Dropped { reason: recorded, .. } if *recorded == reason))
}

fn windows(model: &Model<'_>, wanted: impl Fn(&FaultKind) -> bool) -> usize {
    model.faults.windows.iter().filter(|window| wanted(window.kind)).count()
}

/// How often a node went down between a QoS 1 or 2 publish and its acknowledgement. `wanted` picks
/// the reasons for going down.
fn downs(model: &Model<'_>, wanted: impl Fn(&DownReason) -> bool) -> usize {
    model.faults.downs.iter().filter(|down| wanted(down.why) && is_under_way(model, down.index)).count()
}

/// Whether any QoS 1 or 2 publish awaited its acknowledgement at the record `index`.
fn is_under_way(model: &Model<'_>, index: RecordIndex) -> bool {
    let reliable = model.published.values().filter(|message| message.qos != QoS::AtMostOnce);
    reliable.filter(|message| message.will_of.is_none()).any(|message| {
        message.first().index < index && message.acknowledged.is_none_or(|acknowledged| acknowledged > index)
    })
}

fn crashes_in_recovery(model: &Model<'_>) -> usize {
    let twice = model.faults.downs.windows(2).filter(|pair| {
        !model.faults.ups.iter().any(|(index, _)| (pair[0].index..pair[1].index).contains(index))
    });
    twice.count()
}

fn resumed_after_crash(model: &Model<'_>) -> usize {
    let resumed = model.conns.values().filter(|conn| conn.resumed());
    resumed.filter(|conn| model.faults.crashes().any(|down| down.index < conn.opened)).count()
}

fn takeovers_in_flight(model: &Model<'_>) -> usize {
    let dismissed =
        model.conns.values().filter(|conn| conn.dismissed.is_some_and(|(_, sent)| sent.reason == 0x8e));
    let in_flight = dismissed.filter(|conn| {
        let received = model.received_on(conn).filter(
            |(_, packet)| matches!(packet, Packet::Publish(publish) if publish.qos != QoS::AtMostOnce),
        );
        let ended = model
            .sent_on(conn)
            .filter(|(_, packet)| matches!(packet, Packet::PubAck(_) | Packet::PubComp(_)));
        received.count() > ended.count()
    });
    in_flight.count()
}

fn deliveries(model: &Model<'_>, wanted: impl Fn(DeliveryKind) -> bool) -> usize {
    model.deliveries.iter().flatten().filter(|delivery| wanted(delivery.copy)).count()
}

fn expected_pubrels(model: &Model<'_>) -> usize {
    model.conns.values().filter(|conn| conn.resumed()).map(|conn| owed_pubrels(model, conn)).sum()
}

/// The PUBRELs on `conn` whose PUBLISH did not come on the same connection.
fn owed_pubrels(model: &Model<'_>, conn: &Conn<'_>) -> usize {
    let mut begun: Vec<u16> = Vec::new();
    let mut owed = 0;
    for (_, packet) in model.received_on(conn) {
        match packet {
            Packet::Publish(publish) => begun.push(publish.id),
            Packet::PubRel(ack) if !begun.contains(&ack.id) => owed += 1,
            _ => {}
        }
    }
    owed
}

fn resent(model: &Model<'_>, qos: QoS) -> usize {
    model.published.values().filter(|message| message.qos == qos && message.was_resent()).count()
}

/// Counts wraparounds: deliveries with a much lower packet identifier than the previous one on their
/// connection.
fn wraps(model: &Model<'_>) -> usize {
    let connections = model.deliveries.iter().map(|deliveries| {
        let ids = deliveries
            .iter()
            .filter(|delivery| delivery.copy == DeliveryKind::First && delivery.publish.id != 0);
        let ids: Vec<u16> = ids.map(|delivery| delivery.publish.id).collect();
        ids.windows(2).filter(|pair| pair[0] > pair[1].saturating_add(20_000)).count()
    });
    connections.sum()
}

fn refusals(model: &Model<'_>) -> usize {
    let records = model.history.records.iter();
    let refused = records.filter(|record| match &record.kind {
        EventKind::Sent { packet: Packet::PubAck(ack) | Packet::PubRec(ack), .. } => ack.is_error(),
        _ => false,
    });
    refused.count()
}

fn retained_races(model: &Model<'_>) -> usize {
    let subs = model.subs.iter().flatten().filter(|sub| !sub.is_shared());
    let raced = subs.filter(|sub| {
        let Some((answered, _)) = sub.granted() else { return false };
        model.writes.iter().any(|(topic, writes)| {
            let matching =
                broker_core::TopicName::parse((*topic).into()).is_ok_and(|name| sub.matches(&name));
            matching
                && writes.len() > 1
                && writes.iter().any(|write| {
                    write.first() < answered && write.acknowledged.is_some_and(|done| done > sub.requested)
                })
        })
    });
    raced.count()
}

fn clears(model: &Model<'_>) -> usize {
    model
        .writes
        .values()
        .flatten()
        .filter(|write| write.tag.is_none() && write.acknowledged.is_some())
        .count()
}

fn wills_after_crash(model: &Model<'_>) -> usize {
    let wills = model.published.values().filter(|message| message.will_of.is_some());
    let after = wills.filter(|will| {
        let conn = &model.conns[&will.will_of.expect("a will has a connection")];
        let first = model.first_delivery(will.tag);
        let (Some(first), Some(accepted)) = (first, conn.accepted()) else { return false };
        model.faults.crashes().any(|down| (accepted..first).contains(&down.index) && conn.open_at(down.index))
    });
    after.count()
}

/// Counts the messages that were delivered to more than one member of a shared subscription.
fn moved(model: &Model<'_>) -> usize {
    let mut holders: BTreeMap<sim::history::MessageId, Vec<&str>> = BTreeMap::new();
    for (lifetime, subs, deliveries) in model.sessions() {
        if !subs.is_empty() && subs.iter().all(crate::model::SubscribedFilter::is_shared) {
            for tag in deliveries.iter().filter_map(|delivery| delivery.tag) {
                let list = holders.entry(tag).or_default();
                if !list.contains(&lifetime.client_id) {
                    list.push(lifetime.client_id);
                }
            }
        }
    }
    holders.values().filter(|list| list.len() > 1).count()
}

fn dismissed(model: &Model<'_>, reason: u8) -> usize {
    model.conns.values().filter(|conn| conn.dismissed.is_some_and(|(_, sent)| sent.reason == reason)).count()
}

/// Connections whose Receive Maximum was exhausted.
fn held_back(model: &Model<'_>) -> usize {
    let exhausted = model.conns.values().filter(|conn| {
        let mut open = 0_u32;
        conn.receive_max() < 100
            && conn.indexes.iter().any(|index| {
                match &model.record(*index).kind {
                    EventKind::Received { packet: Packet::Publish(publish), .. }
                        if publish.qos != QoS::AtMostOnce =>
                    {
                        open += 1;
                    }
                    EventKind::Sent { packet: Packet::PubAck(_) | Packet::PubComp(_), .. } => {
                        open = open.saturating_sub(1);
                    }
                    _ => {}
                }
                open >= u32::from(conn.receive_max())
            })
    });
    exhausted.count()
}

fn refused(model: &Model<'_>) -> usize {
    model.history.records.iter().filter(|record| matches!(record.kind, EventKind::NodeRefused { .. })).count()
}
