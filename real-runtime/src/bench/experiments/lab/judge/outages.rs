//! The times that devices wait: for an acknowledgement, and to publish again after a failover.

use crate::experiments::lab::history::{ClientIncident, FaultKind, FaultPeriod, LabHistory};
use crate::experiments::lab::roster::{Client, Topic};
use broker_core::codec::QoS;
use std::ops::Range;
use std::time::Duration;

/// A failover of a device: it lost its connection to a faulty node, and has to reconnect.
pub(in crate::experiments::lab) struct DeviceFailover<'a> {
    pub(in crate::experiments::lab) disconnect: &'a ClientIncident,
    /// The time from the start of the fault to the acknowledgement of the first reading on a new connection.
    /// For a device with QoS 0, its online status stands in for the reading.
    pub(in crate::experiments::lab) outage: Duration,
    /// The first part of the outage, to which the deadline does not apply.
    pub(super) exempt: Range<Duration>,
}

/// The failovers of all devices. The outage of an unfinished failover lasts until `now`.
pub(in crate::experiments::lab) fn moves(
    history: &LabHistory,
    now: Duration,
) -> impl Iterator<Item = DeviceFailover<'_>> {
    history.disconnects.iter().filter_map(move |disconnect| {
        let Client::Device(number) = disconnect.client else { return None };
        let FaultPeriod { kind, began, .. } = *history.fault_at(disconnect.node, disconnect.at)?;
        let device = &history.devices[number];
        let mut later = device.messages.iter().filter(|message| message.sent > disconnect.at);
        let exempt_until = match kind {
            FaultKind::Kill | FaultKind::HungDisk | FaultKind::Terminate => began,
            // The device decides how long it waits for a frozen node.
            FaultKind::Freeze => disconnect.at,
            // No node runs at first, and then each password needs a slow hash. A device publishes at CONNACK.
            FaultKind::PowerCut => later.clone().next().map_or(now, |message| message.sent),
        };
        let has_qos0 = history.roster.qos(number, Topic::Reading) == QoS::AtMostOnce;
        let topic = if has_qos0 { Topic::Presence } else { Topic::Reading };
        let published = later.find(|message| message.topic == topic).and_then(|it| it.acknowledged);
        let until = published.or((!device.is_powered_off).then_some(now))?;
        Some(DeviceFailover { disconnect, outage: until - began, exempt: began..exempt_until })
    })
}

/// For each message of `device` with QoS 1 or 2, the period from its first transmission to its
/// acknowledgement.
pub(in crate::experiments::lab) fn waits(
    history: &LabHistory,
    device: usize,
    now: Duration,
) -> impl Iterator<Item = Range<Duration>> {
    let (roster, publisher) = (history.roster, &history.devices[device]);
    let messages =
        publisher.messages.iter().filter(move |it| roster.qos(device, it.topic) != QoS::AtMostOnce);
    messages.filter_map(move |message| {
        Some(message.sent..message.acknowledged.or((!publisher.is_powered_off).then_some(now))?)
    })
}

/// The length of `period` outside the `exempt` periods, which must not overlap.
pub(super) fn charged(period: &Range<Duration>, exempt: &[Range<Duration>]) -> Duration {
    let overlap = |it: &Range<Duration>| it.end.min(period.end).saturating_sub(it.start.max(period.start));
    (period.end - period.start).saturating_sub(exempt.iter().map(overlap).sum())
}
