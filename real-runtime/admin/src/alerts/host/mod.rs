//! The alert rules for the node's host: its certificates, addresses, disk, memory, clock and backups.
//!
//! Such a fault leaves existing connections and the state in memory intact, so the core sees nothing wrong.
//! Besides its alert, it can therefore make the node unready, or make a restart unsafe.

mod backups;
mod bridge_certificates;
mod certificates;
mod clocks;
#[cfg(test)]
mod tests;

pub(super) use backups::BackupWatch;
pub(super) use bridge_certificates::BridgeCertificateWatch;
pub(crate) use clocks::clock_offsets;

use super::rules::OUTAGE_ALERT_DELAY;
use broker_core::MemoryPressure;
use broker_core::ids::NodeId;
use broker_core::internal::alerts::{AlertScope, Condition};
use broker_core::view::health::HealthProblem;
use broker_core::view::{LATENCY_BOUNDS_US, LatencyHistogram};
use quorate_common::config::AlertOptions;
use quorate_node::observability::host_state::HostState;
use quorate_node::transport::rebinding;
use quorate_node::transport::tls::{CertificateExpiries, Expiry, ExpiryKind};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

/// A sync that takes longer counts as slow. An SD card in good order has such syncs now and then.
const SLOW_SYNC_US: u64 = 250_000;
/// The time per minute that slow syncs may take.
const SLOW_SYNC_TIME_MAX: Duration = Duration::from_secs(10);
/// How long that time must be exceeded, so that a single stall raises no alert for a slow disk.
const SLOW_DISK_ALERT_DELAY: Duration = Duration::from_secs(15);

/// The observations from which the rules derive their conditions.
#[derive(Clone, Debug)]
pub(super) struct HostObservations {
    pub(super) now: SystemTime,
    pub(super) state: HostState,
    pub(super) expiries: CertificateExpiries,
    /// The bound addresses that the host no longer has.
    pub(super) lost_addresses: Vec<SocketAddr>,
    /// The damage that the scrub has found, by file name.
    pub(super) damaged_log: BTreeMap<String, String>,
    /// A lower bound on the time that slow syncs have taken in the last minute.
    pub(super) slow_sync_time: Duration,
    /// The members whose clocks differ from the others', each with its lead in seconds.
    pub(super) clock_offsets: Vec<(NodeId, i64)>,
}

impl HostObservations {
    /// The conditions that hold on node `own`.
    pub(super) fn conditions(&self, own: NodeId, options: &AlertOptions) -> Vec<Condition> {
        let here = |alert, text| Condition::new(alert, format!("node {own}"), text);
        let mut conditions = certificates::conditions(own, self.expiries.iter(), self.now, options);
        if let Some(error) = &self.state.certificate_error {
            let text = format!(
                "the node cannot load its certificate files, so it uses the previous ones and must not be restarted: {error}"
            );
            conditions.push(Condition { delay: OUTAGE_ALERT_DELAY, ..here("certificate_unusable", text) });
        }
        if let Some(text) = self.describe_lost_addresses() {
            conditions.push(Condition { delay: OUTAGE_ALERT_DELAY, ..here("address_lost", text) });
        }
        if let Some(damage) = self.describe_damage() {
            let text = format!(
                "{damage}, so the node rewrites it; keep the node running until this alert is resolved, \
                 check the disk, and see docs/guide/recovery.md"
            );
            conditions.push(here("log_damaged", text));
        }
        if self.slow_sync_time > SLOW_SYNC_TIME_MAX {
            let text = format!(
                "syncs of over {} ms took at least {} s of the last minute, which can delay \
                 acknowledgements; check the disk, or move the node's shards away with `quorate members \
                 drain {own}`",
                SLOW_SYNC_US / 1_000,
                self.slow_sync_time.as_secs()
            );
            conditions.push(Condition { delay: SLOW_DISK_ALERT_DELAY, ..here("disk_slow", text) });
        }
        let refused = match self.state.memory {
            MemoryPressure::Ample => None,
            MemoryPressure::Short => Some((0, "new clients and subscriptions")),
            MemoryPressure::Full => Some((1, "new clients, subscriptions and messages")),
        };
        if let Some((stage, refused)) = refused {
            let text = format!(
                "the node is short of memory, and refuses {refused}; delete abandoned sessions with `quorate \
                 sessions delete --offline-for TIME` and retained messages with `quorate retained delete \
                 FILTER`, lower `limits.session_expiry_max_s`, or raise `protection.memory_max_mib`"
            );
            conditions.push(Condition { stage, ..here("memory_short", text) });
        }
        for (node, offset_s) in &self.clock_offsets {
            let condition =
                Condition::new("clock_differs", format!("node {node}"), clocks::describe(*node, *offset_s));
            conditions.push(Condition { delay: OUTAGE_ALERT_DELAY, scope: AlertScope::Cluster, ..condition });
        }
        conditions
    }

    /// The faults that keep node `own` from serving.
    ///
    /// A load balancer stops using an unready node. So a fault counts only if no listener is left, or the
    /// failure of one listener would take the others out of service.
    pub(super) fn problems(&self, own: NodeId) -> Vec<HealthProblem> {
        let problem = |kind: &str, text| {
            let mut problem = HealthProblem::default();
            (problem.node, problem.kind, problem.text) = (own, kind.to_owned(), text);
            problem
        };
        let expired = self.expiries.blocking_clients(self.now).map(|expiry| {
            let text = format!(
                "{}, so no client can connect; renew it, or correct the clock",
                describe_expired(expiry)
            );
            problem("certificate_expired", text)
        });
        let HostState { client_addresses, member_address, .. } = &self.state;
        let is_lost = |address: &SocketAddr| self.lost_addresses.contains(address);
        let is_cut_off = member_address.iter().any(is_lost)
            || (!client_addresses.is_empty() && client_addresses.iter().all(is_lost));
        let lost =
            self.describe_lost_addresses().filter(|_| is_cut_off).map(|text| problem("address_lost", text));
        expired.into_iter().chain(lost).collect()
    }

    /// Why the node could not return to its cluster after a restart.
    pub(super) fn restart_obstacle(&self) -> Option<String> {
        let expired = self.expiries.blocking_members(self.now);
        let expired =
            expired.map(|expiry| format!("{}, so it can open no new link", describe_expired(expiry)));
        let unusable =
            self.state.certificate_error.as_ref().map(|_| "it cannot load its certificate files".to_owned());
        self.describe_damage().or(expired).or(unusable)
    }

    fn describe_lost_addresses(&self) -> Option<String> {
        let addresses = Vec::from_iter(self.lost_addresses.iter().map(ToString::to_string)).join(", ");
        (!addresses.is_empty()).then(|| {
            format!(
                "the node listens on {addresses}, which its host no longer has; restore the address, update \
                 the configured host name, or configure the new address and restart the node"
            )
        })
    }

    fn describe_damage(&self) -> Option<String> {
        quorate_node::storage::describe_damage(&self.damaged_log)
    }
}

fn describe_expired(Expiry { kind, file, .. }: &Expiry) -> String {
    match kind {
        ExpiryKind::Server | ExpiryKind::Ca | ExpiryKind::Bridge => format!("{} has expired", file.display()),
        ExpiryKind::Crl | ExpiryKind::MissingCrl => format!("{} has no current CRL", file.display()),
    }
}

/// The addresses in `state` that the host no longer has. Sends no packet.
pub(super) fn lost_addresses(state: &HostState) -> Vec<SocketAddr> {
    state
        .client_addresses
        .iter()
        .chain(&state.member_address)
        .copied()
        .filter(|address| rebinding::is_lost(*address))
        .collect()
}

/// A lower bound on the total duration of the slow syncs in `latency`, in microseconds.
pub(super) fn slow_sync_us(latency: &LatencyHistogram) -> u64 {
    // A bucket's lower bound is the upper bound of its predecessor.
    let buckets = LATENCY_BOUNDS_US.iter().zip(&latency.counts[1..]);
    buckets.filter(|(bound, _)| **bound >= SLOW_SYNC_US).map(|(bound, count)| bound * count).sum()
}
