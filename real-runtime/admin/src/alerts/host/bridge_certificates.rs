//! Watches the certificates of bridges. A bridge reads them only when it connects, which may be months apart.

use super::{OUTAGE_ALERT_DELAY, certificates};
use broker_core::ids::NodeId;
use broker_core::internal::alerts::Condition;
use futures_util::FutureExt as _;
use quorate_common::config::{AlertOptions, BridgeOptions};
use quorate_node::transport::tls::bridge_expiries;
use quorate_node::util::tasks::spawn_blocking;
use std::sync::Arc;
use std::time::SystemTime;
use tokio::task::JoinHandle;

/// Reads the files on the blocking pool.
#[derive(Default)]
pub(in crate::alerts) struct BridgeCertificateWatch {
    reading: Option<JoinHandle<Vec<Condition>>>,
    conditions: Vec<Condition>,
}

impl BridgeCertificateWatch {
    /// Returns the conditions of the last finished reading, and starts the next one.
    pub(in crate::alerts) fn poll(
        &mut self,
        own: NodeId,
        mut bridges: Vec<Arc<BridgeOptions>>,
        options: &AlertOptions,
    ) -> Vec<Condition> {
        if let Some(result) = self.reading.as_mut().and_then(|reading| reading.now_or_never()) {
            (self.conditions, self.reading) = (result.expect("reading certificates does not panic"), None);
        }
        bridges.retain(|bridge| bridge.uses_tls());
        if bridges.is_empty() {
            self.conditions.clear();
        } else if self.reading.is_none() {
            let options = options.clone();
            let read = move || bridges.iter().flat_map(|bridge| conditions(own, bridge, &options)).collect();
            self.reading = Some(spawn_blocking(read));
        }
        self.conditions.clone()
    }
}

fn conditions(own: NodeId, bridge: &BridgeOptions, options: &AlertOptions) -> Vec<Condition> {
    match bridge_expiries(bridge) {
        Ok(expiries) => certificates::conditions(own, expiries.iter(), SystemTime::now(), options),
        Err(error) => {
            let about = format!("node {own}, bridge {}", bridge.name);
            let text = format!("the bridge {} could not connect again: {error}", bridge.name);
            vec![Condition {
                delay: OUTAGE_ALERT_DELAY,
                ..Condition::new("certificate_unusable", about, text)
            }]
        }
    }
}
