//! The option `recovery.rejoin`: finds the node ID under which an empty data directory may start.
//!
//! The node has no replica and no link meanwhile, so it cannot vote. It only uses the operator protocol, as
//! `quorate join --replace` does. The safety argument: `docs/internals/members.md`, "Rejoining".

mod plan;
mod responder;
mod survey;
#[cfg(test)]
mod tests;

use broker_core::ids::NodeId;
use broker_core::membership::{Member, MemberChange};
use futures_util::future::{Either, select};
use plan::{RejoinBlocker, RejoinPlan};
use quorate_common::config::{ClusterOptions, REJOIN_ID_STEP};
use quorate_common::secret::Secret;
use quorate_node::os::systemd;
use quorate_node::production::{ProductionNet, ProductionNode};
use quorate_node::transport::Net;
use std::pin::pin;
use std::time::Duration;
use survey::{ClusterProber, DataStatus, GetDataStatus};
use tokio::time::sleep;

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Waits until this node, whose data directory is empty, can start safely. Returns its node ID: the
/// configured one at a first start, or else that of a committed replacement. Meanwhile, tells the nodes that
/// connect to the cluster port `listener` that this node is empty.
pub async fn obtain_node_id(
    net: ProductionNet,
    listener: <ProductionNet as Net>::Listener,
    cluster: &ClusterOptions,
    secret: Secret,
) -> NodeId {
    let surveyor = ClusterProber::new(net, cluster, secret.clone());
    let deciding = async {
        let mut reported = None;
        loop {
            let obstacle = match attempt(&surveyor).await {
                Ok(node) => return node,
                Err(obstacle) => obstacle.to_string(),
            };
            if reported.as_ref() != Some(&obstacle) {
                tracing::warn!(
                    name: "empty_member_waits", target: "peers",
                    "the data directory is empty, and this node cannot start yet: {obstacle}"
                );
                systemd::status(&obstacle);
                reported = Some(obstacle);
            }
            sleep(RETRY_INTERVAL).await;
        }
    };
    match select(pin!(deciding), pin!(responder::run(listener, cluster, secret))).await {
        Either::Left((node, _)) => node,
        Either::Right((never, _)) => match never {},
    }
}

async fn attempt(surveyor: &ClusterProber) -> Result<NodeId, RejoinBlocker> {
    let survey = surveyor.survey().await;
    let RejoinPlan::Replace { old, address } = survey.plan(0)? else { return Ok(survey.own) };
    // Stale metadata could lack an earlier successor, whose ID this node would then reuse. So commit a
    // change without effect, the admission of an existing member, and plan again with at least its version.
    let barrier = MemberChange::Join { node: old, member: Member::plain(old, address) };
    let version = surveyor.commit(&survey, barrier).await?;
    let survey = surveyor.survey().await;
    let RejoinPlan::Replace { old, address } = survey.plan(version)? else { return Ok(survey.own) };
    let new = NodeId(old.0.saturating_add(REJOIN_ID_STEP));
    surveyor.commit(&survey, MemberChange::Replace { old, new, address }).await?;
    tracing::warn!(
        name: "member_rejoins", target: "peers",
        "the data of node {old} is lost, so this node takes its place as node {new}"
    );
    Ok(new)
}

/// Makes the running `node` tell empty nodes which members it has met.
pub fn answer_surveys(node: &ProductionNode) {
    crate::admin_api::member_handlers::register(node, async |GetDataStatus, node| {
        Ok(DataStatus::Started { introduced: node.borrow().introduced_members() })
    });
}

/// Passes the current members to the joining `node`, until it has the metadata. The IDs in its configuration
/// are obsolete if those members have rejoined.
pub async fn find_members(net: ProductionNet, cluster: ClusterOptions, secret: Secret, node: ProductionNode) {
    let surveyor = ClusterProber::new(net, &cluster, secret);
    while !node.borrow().knows_members() {
        let addresses = surveyor.survey().await.member_addresses();
        node.borrow_mut().dial_discovered(addresses);
        sleep(RETRY_INTERVAL).await;
    }
}
