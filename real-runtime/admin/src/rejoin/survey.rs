//! The requests of an empty node. They go to addresses, because the node IDs behind them may have changed.

use super::plan::{ClusterSurvey, ProbedNodeState, RejoinBlocker};
use crate::admin_client::{AdminError, OperatorClient};
use broker_core::ids::NodeId;
use broker_core::membership::MemberChange;
use futures_util::future::join_all;
use quorate_common::address::Address;
use quorate_common::config::ClusterOptions;
use quorate_common::secret::Secret;
use quorate_node::node::member_calls::MemberCall;
use quorate_node::peer::admin_protocol::{AdminRequest, AdminResponse};
use quorate_node::peer::handshake::ANY_NODE;
use quorate_node::production::ProductionNet;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Asks a node whether it has a data directory.
#[derive(Serialize, Deserialize)]
pub(super) struct GetDataStatus;

impl MemberCall for GetDataStatus {
    const NAME: &'static str = "data_status";
    type Response = DataStatus;
}

/// See [`ProbedNodeState`].
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum DataStatus {
    Empty { node: NodeId },
    Started { introduced: Vec<NodeId> },
}

pub(super) struct ClusterProber {
    client: OperatorClient<ProductionNet>,
    own: NodeId,
    listed: BTreeMap<NodeId, Address>,
}

impl ClusterProber {
    pub(super) fn new(net: ProductionNet, cluster: &ClusterOptions, secret: Secret) -> Self {
        let client = OperatorClient::new(net, cluster, secret);
        ClusterProber { client, own: NodeId(cluster.node), listed: cluster.member_addresses() }
    }

    /// Asks the configured addresses, and then those of all members that the answers name.
    pub(super) async fn survey(&self) -> ClusterSurvey {
        let mut survey =
            ClusterSurvey { own: self.own, listed: self.listed.clone(), answers: BTreeMap::new() };
        let mut unasked: Vec<Address> = self.listed.values().cloned().collect();
        while !unasked.is_empty() {
            let answers = join_all(unasked.iter().map(|address| self.ask(address))).await;
            for (address, answer) in unasked.into_iter().zip(answers) {
                let answer = answer.unwrap_or_else(|error| match error {
                    AdminError::NotMember => ProbedNodeState::Missing("it has not joined yet".to_owned()),
                    error => ProbedNodeState::Missing(error.to_string()),
                });
                survey.answers.insert(address, answer);
            }
            unasked = survey.member_addresses().into_values().collect();
            unasked.retain(|address| !survey.answers.contains_key(address));
        }
        survey
    }

    /// Submits `change` to the running nodes of `survey` in turn. Returns the version of the metadata that
    /// contains the change.
    pub(super) async fn commit(
        &self,
        survey: &ClusterSurvey,
        change: MemberChange,
    ) -> Result<u64, RejoinBlocker> {
        let (request, mut obstacle) = (AdminRequest::Change(change), RejoinBlocker::NoMajority);
        let mut started: Vec<_> = survey.started().collect();
        started.sort_by_key(|(_, metadata)| Reverse(metadata.version()));
        for (address, _) in started {
            let mut client = self.client.for_one(ANY_NODE, address.clone());
            obstacle = match client.request_from(ANY_NODE, address, &request).await {
                Ok(AdminResponse::Changed(result)) => {
                    return result.map_err(|refusal| RejoinBlocker::NotCommitted(refusal.to_string()));
                }
                Ok(_) => RejoinBlocker::NotCommitted("the meta group did not decide in time".to_owned()),
                Err(error) => RejoinBlocker::NotCommitted(format!("{address}: {error}")),
            };
        }
        Err(obstacle)
    }

    async fn ask(&self, address: &Address) -> Result<ProbedNodeState, AdminError> {
        let mut client = self.client.for_one(ANY_NODE, address.clone());
        let json = serde_json::to_string(&GetDataStatus).expect("the request is representable as JSON");
        let call = AdminRequest::Call { name: GetDataStatus::NAME.to_owned(), json };
        let AdminResponse::Seen(Ok(json)) = client.request_from(ANY_NODE, address, &call).await? else {
            return Err(AdminError::NotUnderstood);
        };
        let introduced = match serde_json::from_slice(json.as_bytes()) {
            Ok(DataStatus::Empty { node }) => return Ok(ProbedNodeState::Empty(node)),
            Ok(DataStatus::Started { introduced }) => introduced,
            Err(_) => return Err(AdminError::NotUnderstood),
        };
        let response = client.request_from(ANY_NODE, address, &AdminRequest::Members).await?;
        let AdminResponse::Members(metadata) = response else { return Err(AdminError::NotUnderstood) };
        Ok(ProbedNodeState::Started { metadata, introduced })
    }
}
