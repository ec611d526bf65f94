//! Pulls the changed records from the other members.

use super::{clock_sync, cluster_time_ms, export, import, records};
use crate::admin_api::cluster::ClusterApi;
use crate::admin_api::member_handlers::register;
use broker_core::ids::NodeId;
use broker_core::internal::activity::AntiEntropyCursor;
use futures_util::future::join_all;
use quorate_node::node::member_calls::MemberCall;
use quorate_node::observability::alert_source::AlertMetricsSource as _;
use quorate_node::production::ProductionNet;
use serde::{Deserialize, Serialize};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::sleep;

/// The pause between two rounds.
const INTERVAL: Duration = Duration::from_secs(2);
/// After this many consecutive rounds with a failure, silence is evaluated without the failing members.
const FAILED_ROUNDS_MAX: u32 = 3;
/// The error of a pull between members of which only one has followed a step of the clocks so far.
const TIMES_DIFFER: &str = "the members have not agreed on the time yet";

/// The devices whose latest traffic a pull must include.
#[derive(Clone, Serialize, Deserialize)]
pub(in crate::admin_api) enum FlushScope {
    Nothing,
    Device(String),
    All,
}

#[derive(Serialize, Deserialize)]
struct PullActivity {
    cursor: AntiEntropyCursor,
    flush: FlushScope,
    /// The caller's cluster time.
    time_ms: u64,
}

/// The result of a member's last round.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct RoundSummary {
    /// The number of members that have responded to it.
    peers: usize,
}

impl MemberCall for PullActivity {
    const NAME: &'static str = "pull_activity";
    type Response = (AntiEntropyCursor, String, RoundSummary);
}

/// This node's position in the records of each other member.
#[derive(Default)]
pub(in crate::admin_api) struct AntiEntropy {
    cursors: RefCell<BTreeMap<NodeId, AntiEntropyCursor>>,
    stale: RefCell<Vec<NodeId>>,
}

impl AntiEntropy {
    /// Answers the other members' requests, and pulls periodically. Never returns.
    pub(in crate::admin_api) async fn run(&self, cluster: &ClusterApi<ProductionNet>) {
        let (node, summary) = (cluster.node(), Rc::new(Cell::new(RoundSummary::default())));
        let last_summary = summary.clone();
        clock_sync::serve(node);
        register(node, async move |PullActivity { mut cursor, flush, time_ms }, node| {
            let now = node.borrow().now();
            if !records(&node).clock.agrees_with(now, time_ms) {
                return Err(TIMES_DIFFER.to_owned());
            }
            let now_ms = cluster_time_ms(&node);
            match flush {
                FlushScope::Nothing => {}
                FlushScope::Device(client) => records(&node).devices.flush_device(&client),
                FlushScope::All => records(&node).devices.flush(now_ms, true),
            }
            let page = export(&node, &mut cursor);
            Ok((cursor, page, last_summary.get()))
        });
        let mut earlier_links = 0;
        let (mut earlier_peers, mut failed_rounds) = (Vec::new(), 0_u32);
        loop {
            let peers = cluster.connected_peers();
            let responsive = join_all(peers.iter().map(|peer| clock_sync::read(cluster, *peer))).await;
            let responsive = Vec::from_iter(responsive.into_iter().flatten());
            let (has_stepped, started_ms) = (clock_sync::synchronize(cluster), cluster_time_ms(node));
            let started = node.borrow().now();
            // Members do not relay device records, and a lost member's last changes may have reached only
            // one. A step changes all records.
            if has_stepped || earlier_peers.iter().any(|peer| !peers.contains(peer)) {
                self.cursors.borrow_mut().clear();
            }
            records(node).devices.flush(started_ms, false);
            let results = self.pull_all(cluster, &responsive, &FlushScope::Nothing).await;
            let has_failed = responsive.len() < peers.len() || results.iter().any(Result::is_err);
            failed_rounds = if has_failed { failed_rounds.saturating_add(1) } else { 0 };
            if !(1..FAILED_ROUNDS_MAX).contains(&failed_rounds) {
                let responses = Vec::from_iter(results.into_iter().flatten());
                summary.set(RoundSummary { peers: responses.len() });
                // The same holds if the others lose a member to which this node already had no link.
                let links: usize = responses.iter().map(|summary| summary.peers).sum();
                if links < earlier_links && peers == earlier_peers && peers.len() + 1 < cluster.member_count()
                {
                    self.cursors.borrow_mut().clear();
                }
                earlier_links = links;
                // A minority cannot tell whether the devices publish at the other members.
                let has_majority = 2 * (responses.len() + 1) > cluster.member_count();
                node.borrow_mut().alert_inputs().messages_known_at =
                    has_majority.then_some((started_ms, started));
            }
            earlier_peers = peers;
            sleep(INTERVAL).await;
        }
    }

    /// Brings this node's records up to date for a query. Returns whether all members have responded.
    pub(in crate::admin_api) async fn refresh(
        &self,
        cluster: &ClusterApi<ProductionNet>,
        flush: FlushScope,
    ) -> bool {
        let peers = cluster.connected_peers();
        let results = self.pull_all(cluster, &peers, &flush).await;
        let failed = peers.iter().zip(&results).filter(|(_, result)| result.is_err());
        *self.stale.borrow_mut() = failed.map(|(peer, _)| *peer).collect();
        results.iter().flatten().count() + 1 >= cluster.member_count()
    }

    /// The members that had a link, but did not respond to the last [`Self::refresh`].
    pub(in crate::admin_api) fn stale_members(&self) -> Vec<NodeId> {
        self.stale.borrow().clone()
    }

    async fn pull_all(
        &self,
        cluster: &ClusterApi<ProductionNet>,
        peers: &[NodeId],
        flush: &FlushScope,
    ) -> Vec<Result<RoundSummary, String>> {
        join_all(peers.iter().map(|peer| self.pull(cluster, *peer, flush))).await
    }

    /// Completes an interrupted or concurrent scan, and then a new one.
    async fn pull(
        &self,
        cluster: &ClusterApi<ProductionNet>,
        peer: NodeId,
        flush: &FlushScope,
    ) -> Result<RoundSummary, String> {
        let (mut cursor, mut has_begun) = (*self.cursors.borrow_mut().entry(peer).or_default(), false);
        loop {
            has_begun |= !cursor.has_more();
            let flush = if cursor.has_more() { FlushScope::Nothing } else { flush.clone() };
            let time_ms = cluster_time_ms(cluster.node());
            let steps = records(cluster.node()).clock.steps();
            let (next, page, summary) =
                cluster.read_one(peer, &PullActivity { cursor, flush, time_ms }).await?;
            if records(cluster.node()).clock.steps() != steps {
                return Err(TIMES_DIFFER.to_owned());
            }
            import(cluster.node(), page.as_bytes()).map_err(|error| error.to_string())?;
            // Keep a concurrent reset, or the progress of a concurrent pull.
            if let Some(stored) = self.cursors.borrow_mut().get_mut(&peer).filter(|stored| **stored == cursor)
            {
                *stored = next;
            }
            cursor = next;
            if has_begun && !cursor.has_more() {
                return Ok(summary);
            }
        }
    }
}
