//! Collects each member's view of the cluster's health, merges the views, and formats the result.

use broker_core::ids::NodeId;
use broker_core::internal::base::collect::CollectBTree as _;
use broker_core::membership::{ClusterMetadata, Member, MemberState};
use broker_core::view::health::{GroupHealth, GroupState, Health};
use quorate_admin::admin_client::{LostPeers, OperatorClient};
use quorate_common::address::Address;
use quorate_common::admin_types::node::{Alert, NodeReport, NodeStatus};
use quorate_common::escape::plain;
use quorate_node::transport::Net;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// Timeout for a member's response to a health query. A slower member is treated as not responding.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Grace period before a leader transfer or a link that is being established is reported as a
/// fault.
const TRANSITION_GRACE: Duration = Duration::from_secs(1);

/// The alerts that repeat the lines of [`HealthReport::faults`].
const FAULT_ALERTS: [&str; 3] = ["node_down", "no_quorum", "node_problem"];

/// The health of the cluster, and the details that only `quorate members` shows.
#[derive(Debug, Default)]
pub(super) struct HealthReport {
    pub(super) health: Health,
    /// The active alerts of the responding members.
    pub(super) alerts: Vec<Alert>,
    /// For each unreachable member, the seconds since any member last had a link to it, if known.
    unreachable_s: BTreeMap<NodeId, u64>,
    /// The member addresses in the configuration file. They override the addresses that the cluster
    /// has recorded.
    configured: BTreeMap<NodeId, Address>,
    /// The statistics of the responding members.
    pub(super) reports: BTreeMap<NodeId, NodeReport>,
}

/// One member's response to a health query: the peers to which it has no connection (`lost`), and
/// its view of the cluster's health. Without that view, the health is derived from `lost`.
#[derive(Clone, Debug, Default)]
struct HealthResponse {
    lost: LostPeers,
    health: Option<Health>,
    alerts: Vec<Alert>,
    report: Option<NodeReport>,
}

impl HealthReport {
    /// Queries all members, and queries them again if the cluster may be in a brief transition.
    pub(super) async fn collect<N: Net + Clone + 'static>(
        client: &OperatorClient<N>,
        metadata: &ClusterMetadata,
    ) -> Self {
        let mut report = HealthReport::merge(metadata, &query_all(client, metadata).await);
        let is_electing = report.health.groups.iter().any(|group| group.state == GroupState::NoLeader);
        if is_electing || !report.health.missing_links.is_empty() {
            sleep(TRANSITION_GRACE).await;
            report = HealthReport::merge(metadata, &query_all(client, metadata).await);
        }
        HealthReport { configured: client.configured(metadata), ..report }
    }

    fn merge(metadata: &ClusterMetadata, responses: &BTreeMap<NodeId, HealthResponse>) -> Self {
        let observe = |(node, response): (&NodeId, &HealthResponse)| {
            let is_linked = |peer| !response.lost.contains_key(&peer);
            response.health.clone().unwrap_or_else(|| Health::from_links(*node, metadata, is_linked))
        };
        let mut observations: Vec<Health> = responses.iter().map(observe).collect();
        // The merged report takes its member list from the first observation, so put first the
        // observations whose member list equals the one in `metadata`.
        observations.sort_by_key(|one| !one.members.iter().eq(metadata.members().keys()));
        if observations.is_empty() {
            observations.push(Health::from_links(NodeId::default(), metadata, |_| false));
        }
        let mut unreachable_s: BTreeMap<NodeId, u64> = BTreeMap::new();
        for (node, seconds) in responses.values().flat_map(|response| &response.lost) {
            // Several members may report how long `node` has been unreachable. Use the shortest
            // time, from the member that was connected to it most recently.
            if let Some(seconds) = *seconds {
                unreachable_s
                    .entry(*node)
                    .and_modify(|least| *least = seconds.min(*least))
                    .or_insert(seconds);
            }
        }
        let mut alerts = Vec::from_iter(responses.values().flat_map(|response| response.alerts.clone()));
        alerts.sort_by(|one, other| (&one.alert, &one.about).cmp(&(&other.alert, &other.about)));
        alerts.dedup_by(|one, other| one.is_same(other));
        HealthReport {
            health: Health::merge(&observations),
            alerts,
            unreachable_s,
            configured: BTreeMap::new(),
            reports: responses
                .iter()
                .filter_map(|(node, it)| Some((*node, it.report.clone()?)))
                .collect_btree(),
        }
    }

    /// The address used to connect to a member.
    pub(super) fn address(&self, node: NodeId, member: &Member) -> String {
        self.configured.get(&node).map_or_else(|| member.address.clone(), ToString::to_string)
    }

    /// The member's status as shown in the table.
    pub(super) fn status(&self, node: NodeId, standing: MemberState) -> &'static str {
        match standing {
            _ if self.health.is_broken(node) => "broken",
            _ if self.health.unreachable().any(|other| other == node) => "unreachable",
            MemberState::Serving => "serves",
            MemberState::Draining => "drained",
            MemberState::Leaving => "leaves",
        }
    }

    /// A line that describes the cluster's fault tolerance. Omitted for a single-member cluster.
    pub(super) fn tolerance(&self) -> Option<String> {
        self.health
            .tolerance()
            .filter(|_| self.health.members.len() > 1)
            .map(|tolerance| tolerance.to_string())
    }

    /// One line for each alert that is not among the faults.
    pub(super) fn warnings(&self) -> impl Iterator<Item = String> {
        let others = self.alerts.iter().filter(|alert| !FAULT_ALERTS.contains(&alert.alert.as_str()));
        others.map(|Alert { alert, about, text, .. }| {
            let about = if about.is_empty() { String::new() } else { format!(" ({about})") };
            plain(&format!("alert {alert}{about}: {text}")).into_owned()
        })
    }

    /// The faults and their effect on clients, one line each. Empty if the cluster is healthy.
    pub(super) fn faults(&self) -> Vec<String> {
        let health = &self.health;
        let mut lines: Vec<String> =
            health.problems.iter().map(|problem| plain(&problem.to_string()).into_owned()).collect();
        lines.extend(health.unreachable().filter(|node| !health.is_broken(*node)).map(|node| {
            match self.unreachable_s.get(&node) {
                Some(seconds) => format!("node {node} cannot be reached, for {seconds} s by now"),
                None => format!("node {node} cannot be reached"),
            }
        }));
        lines.extend(health.full_disks.iter().map(|node| {
            format!("node {node} has a full disk: publishes are refused unless a majority has space")
        }));
        lines.extend(health.missing_links.iter().map(|(one, other)| {
            format!("nodes {one} and {other} have no link: their clients cannot use the shards that the other one leads")
        }));
        if health.meta().is_some_and(GroupHealth::is_leaderless) {
            lines.push("the meta group has no leader: the membership cannot change".to_owned());
        }
        let without_quorum = health.shards_without_quorum();
        let electing = health.shards_without_leader() - without_quorum;
        match electing {
            0 => {}
            1 => lines.push("1 shard has a quorum but no leader: clients that need it wait".to_owned()),
            count => {
                lines
                    .push(format!("{count} shards have a quorum but no leader: clients that need them wait"));
            }
        }
        match without_quorum {
            0 if lines.is_empty() || electing > 0 => {}
            0 => lines.push("every shard has a quorum: clients are served".to_owned()),
            1 => lines.push(
                "1 shard has no quorum: clients that need it wait until enough members are back".to_owned(),
            ),
            count => lines.push(format!(
                "{count} shards have no quorum: clients that need them wait until enough members are back"
            )),
        }
        lines
    }
}

/// Queries all members concurrently, at the addresses that they use for each other.
async fn query_all<N: Net + Clone + 'static>(
    client: &OperatorClient<N>,
    metadata: &ClusterMetadata,
) -> BTreeMap<NodeId, HealthResponse> {
    let mut queries = JoinSet::new();
    for (&node, member) in metadata.members() {
        let configured = client.configured(metadata).remove(&node);
        let Some(address) = configured.or_else(|| member.address.parse().ok()) else { continue };
        let mut one = client.for_one(node, address);
        queries.spawn_local(async move { Some((node, query(&mut one).await?)) });
    }
    queries.join_all().await.into_iter().flatten().collect_btree()
}

/// Queries one member.
async fn query<N: Net + Clone + 'static>(member: &mut OperatorClient<N>) -> Option<HealthResponse> {
    let ask = async { Some((member.links().await.ok()?, member.inspect("/health").await.ok())) };
    let (lost, health) = timeout(RESPONSE_TIMEOUT, ask).await.ok()??;
    // The status takes longer to collect, and its delay must not make the member look unreachable.
    let status = timeout(RESPONSE_TIMEOUT, member.inspect("/node")).await.ok().and_then(Result::ok);
    let status: Option<NodeStatus> = status.and_then(|json| serde_json::from_slice(json.as_bytes()).ok());
    Some(HealthResponse {
        lost,
        health: health.and_then(|json| serde_json::from_slice(json.as_bytes()).ok()),
        alerts: status.iter().flat_map(|status| &status.alerts).map(|alert| Alert::clone(alert)).collect(),
        report: status.and_then(|status| status.report).map(|report| NodeReport::clone(&report)),
    })
}

#[cfg(test)]
mod tests {
    use super::{ClusterMetadata, HealthReport, HealthResponse, Member, MemberState, NodeId};
    use serde_json::json;

    fn report(responses: [Option<HealthResponse>; 3]) -> HealthReport {
        let members = (1..=3).map(NodeId).map(|node| (node, Member::plain(node, "127.0.0.1:1"))).collect();
        let responses =
            (1..).map(NodeId).zip(responses).filter_map(|(node, response)| Some((node, response?)));
        HealthReport::merge(&ClusterMetadata::bootstrap(16, 3, members), &responses.collect())
    }

    /// The response of a member that has no connection to `nodes`.
    fn lost(nodes: &[u32]) -> Option<HealthResponse> {
        Some(HealthResponse {
            lost: nodes.iter().map(|node| (NodeId(*node), Some(8))).collect(),
            ..HealthResponse::default()
        })
    }

    #[test]
    fn down_or_partitioned_members_are_reported_with_their_effect() {
        let faults_of = |responses| report(responses).faults();
        assert_eq!(faults_of([lost(&[]), lost(&[]), lost(&[])]), [""; 0]);
        let expected =
            ["node 2 cannot be reached, for 8 s by now", "every shard has a quorum: clients are served"];
        assert_eq!(faults_of([lost(&[2]), None, lost(&[2])]), expected, "node 2 is down");
        assert_eq!(
            faults_of([lost(&[2]), lost(&[1, 3]), lost(&[2])]),
            expected,
            "node 2 is partitioned, but responds to the operator"
        );
        let last = faults_of([lost(&[2, 3]), None, None]).pop().expect("a fault is reported");
        assert!(last.starts_with("16 shards have no quorum"), "{last}");
        assert!(faults_of([lost(&[3]), lost(&[]), lost(&[1])])[0].starts_with("nodes 1 and 3 have no link"));
        assert_eq!(faults_of([None, None, None])[0], "node 1 cannot be reached");
    }

    #[test]
    fn members_that_only_the_operator_cannot_reach_are_healthy() {
        let report = report([lost(&[]), None, None]);
        assert_eq!(report.faults(), [""; 0]);
        assert_eq!(
            report.tolerance().as_deref(),
            Some("tolerates 1 node failure as configured, 1 right now")
        );
    }

    #[test]
    fn a_problem_is_shown_as_plain_text() {
        let problem = json!({ "node": 3, "kind": "of_a_later_version", "text": "\u{1b}[2J" });
        let health = json!({ "node": 3, "members": [1, 2, 3], "problems": [problem] });
        let broken =
            HealthResponse { health: serde_json::from_value(health).ok(), ..HealthResponse::default() };
        let report = report([lost(&[]), lost(&[]), Some(broken)]);
        assert_eq!(report.status(NodeId(3), MemberState::Serving), "broken");
        assert_eq!(report.faults()[0], "node 3 cannot serve: \\u{1b}[2J");
        assert_eq!(
            report.tolerance().as_deref(),
            Some("tolerates 1 node failure as configured, 0 right now")
        );
    }
}
