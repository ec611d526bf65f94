//! Reads the presence events and silence alerts that a watcher receives below `$SYS`.

use super::ClientContext;
use crate::experiments::lab::roster::Client;
use broker_core::codec::packet::Publish;
use quorate_common::admin_types::node::{Alert, AlertState};
use quorate_ledger::PresenceEvent;
use serde::Deserialize;
use std::time::{Duration, UNIX_EPOCH};

/// The fields of a presence event.
#[derive(Deserialize)]
struct PresenceEventFields {
    /// Identifies a device even if its client identifiers are random.
    username: String,
    connected_at: u64,
}

/// Records the message in the history. Returns `None` if it is malformed, or is an alert about no device.
pub(super) fn record(context: &ClientContext, publish: &Publish) -> Option<()> {
    match publish.topic.rsplit('/').next()? {
        "connected" => record_event(context, &serde_json::from_slice(&publish.payload).ok()?, false),
        "disconnected" => record_event(context, &serde_json::from_slice(&publish.payload).ok()?, true),
        "topic_silent" => record_alert(context, &serde_json::from_slice(&publish.payload).ok()?)?,
        _ => return None,
    }
    Some(())
}

fn record_event(context: &ClientContext, event: &PresenceEventFields, is_disconnected: bool) {
    let mut history = context.history.borrow_mut();
    if let Some(device) = context.roster.device_named(&event.username) {
        history.devices[device]
            .events
            .push(PresenceEvent { connected_at: event.connected_at, is_disconnected });
    } else if event.username == Client::Bridge.to_string() {
        if is_disconnected {
            let detected = history.detection_time(None, &(history.bridge_connected..context.now()));
            history.bridge_break = Some(detected).max(history.bridge_break);
        } else {
            history.bridge_connected = context.now();
        }
    }
}

fn record_alert(context: &ClientContext, alert: &Alert) -> Option<()> {
    let fired =
        (UNIX_EPOCH + Duration::from_millis(alert.since_ms)).duration_since(context.started_wall).ok()?;
    let mut history = context.history.borrow_mut();
    let device = &mut history.devices[context.roster.device_of(&alert.about)?];
    device.is_reported_silent = alert.state == AlertState::Active;
    device.alerts.extend(device.is_reported_silent.then_some(fired));
    Some(())
}
