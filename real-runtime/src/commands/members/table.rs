//! Formats the member list as a human-readable table, or as JSON.

use super::health::HealthReport;
use crate::commands::admin::render;
use broker_core::ids::NodeId;
use broker_core::membership::{ClusterMetadata, Member, MemberState};
use broker_core::view::health::FailureTolerance;
use quorate_common::admin_types::node::{Alert, NodeReport};
use quorate_common::duration;
use quorate_common::table::{Column, Table};
use serde::Serialize;

const HEADERS: [&str; 7] = ["node", "address", "standing", "weight", "domain", "replicas", "share"];

/// The output of `--json`.
#[derive(Serialize)]
pub(super) struct MemberListing {
    members: Vec<ListedMember>,
    tolerated_failures: Option<FailureTolerance>,
    faults: Vec<String>,
    alerts: Vec<Alert>,
    /// Whether no replica is being moved.
    is_settled: bool,
}

#[derive(Serialize)]
struct ListedMember {
    node: NodeId,
    address: String,
    standing: &'static str,
    weight: u8,
    domain: String,
    replicas: usize,
    is_leaving: bool,
    /// `None` if the member does not respond, and the commit also for a build without Git.
    version: Option<String>,
    commit: Option<String>,
}

impl MemberListing {
    pub(super) fn new(metadata: &ClusterMetadata, report: &HealthReport) -> Self {
        let members = metadata.members().iter().map(|(&node, member)| ListedMember {
            node,
            address: report.address(node, member),
            standing: report.status(node, member.standing),
            weight: member.weight.0,
            domain: member.domain.clone(),
            replicas: metadata.replicas_on(node),
            is_leaving: member.standing == MemberState::Leaving,
            version: report.reports.get(&node).map(|it| it.version.clone()),
            commit: report.reports.get(&node).and_then(|it| it.commit.clone()),
        });
        MemberListing {
            members: members.collect(),
            tolerated_failures: report.health.tolerance(),
            faults: report.faults(),
            alerts: report.alerts.clone(),
            is_settled: metadata.is_at_rest(),
        }
    }
}

/// Renders a header and one row per member. The share column is the member's ideal, fractional
/// number of replicas.
pub(super) fn table(metadata: &ClusterMetadata, report: &HealthReport) -> String {
    let rows = metadata.members().iter().map(|(node, member)| row(metadata, report, *node, member));
    let rows = std::iter::once(HEADERS.map(str::to_owned)).chain(rows);
    Table::new(&[Column::LEFT], rows).text().trim_end().to_owned()
}

/// The table of `--wide`.
pub(super) fn wide_table(metadata: &ClusterMetadata, report: &HealthReport) -> String {
    let rows = metadata.members().iter().map(|(node, member)| {
        let [id, address, standing, weight, domain, replicas, share] = row(metadata, report, *node, member);
        let state = standing.replace("serves", "serving").replace("leaves", "leaving");
        let field = |read: fn(&NodeReport) -> Option<String>| {
            report.reports.get(node).and_then(read).unwrap_or("-".to_owned())
        };
        let (version, commit) = (field(|it| Some(it.version.clone())), field(|it| it.commit.clone()));
        let uptime = field(|it| Some(duration::format(it.uptime_s)));
        [id, address, state, version, commit, uptime, replicas, share, weight, domain]
    });
    let headers =
        ["node", "address", "state", "version", "commit", "uptime", "replicas", "target", "weight", "domain"];
    render::table(headers, rows).trim_end().to_owned()
}

fn row(metadata: &ClusterMetadata, report: &HealthReport, node: NodeId, member: &Member) -> [String; 7] {
    let domain = if member.domain.is_empty() { "-" } else { &member.domain };
    [
        node.to_string(),
        report.address(node, member),
        report.status(node, member.standing).to_owned(),
        member.weight.0.to_string(),
        domain.to_owned(),
        metadata.replicas_on(node).to_string(),
        share(metadata, member),
    ]
}

/// The ideal number of replicas for `member`, in proportion to its weight, formatted with one
/// decimal place.
fn share(metadata: &ClusterMetadata, member: &Member) -> String {
    let weight = |member: &Member| match member.standing {
        MemberState::Serving => usize::from(member.weight.0),
        MemberState::Draining | MemberState::Leaving => 0,
    };
    let all = metadata.members().values().map(weight).sum::<usize>().max(1);
    let tenths = (10 * metadata.replicas() * weight(member) + all / 2) / all;
    format!("{}.{}", tenths / 10, tenths % 10)
}

#[cfg(test)]
mod tests {
    use super::{ClusterMetadata, HealthReport, Member, NodeId, table};
    use broker_core::membership::NodeWeight;
    use std::collections::BTreeMap;

    #[test]
    fn columns_are_aligned_and_shares_follow_weights() {
        let member = |node: u32| (NodeId(node), Member::plain(NodeId(node), format!("192.0.2.{node}:7001")));
        let mut members: BTreeMap<_, _> = [member(1), member(2), member(10)].into();
        let heavy = members.get_mut(&NodeId(10)).expect("a cluster member");
        (heavy.weight, heavy.domain) = (NodeWeight(2), "cellar".to_owned());
        let text = table(&ClusterMetadata::bootstrap(16, 1, members), &HealthReport::default());
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[0], "node  address          standing  weight  domain  replicas  share");
        assert!(lines[1].starts_with("1     192.0.2.1:7001   serves    1       -       "), "{text}");
        assert!(lines[3].starts_with("10    192.0.2.10:7001  serves    2       cellar  "), "{text}");
        assert!(lines[1].ends_with("  4.3") && lines[3].ends_with("  8.5"), "{text}");
    }
}
