//! Chooses between a member's address in the configuration and its address in the metadata.

use broker_core::ids::NodeId;
use broker_core::internal::base::collect::CollectBTree as _;
use broker_core::membership::ClusterMetadata;
use quorate_common::address::Address;
use std::collections::BTreeMap;

/// The `configured` addresses that override those in `metadata`: all except the addresses that
/// `quorate members address` has superseded.
pub fn address_overrides(
    configured: &BTreeMap<NodeId, Address>,
    metadata: &ClusterMetadata,
) -> BTreeMap<NodeId, Address> {
    let is_superseded = |node: NodeId, address: &Address| {
        metadata
            .former_addresses(node)
            .any(|former| former.parse::<Address>().is_ok_and(|former| former == *address))
    };
    let current = configured.iter().filter(|(node, address)| !is_superseded(**node, address));
    current.map(|(node, address)| (*node, address.clone())).collect_btree()
}
