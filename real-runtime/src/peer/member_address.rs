//! Chooses between a member's address in the configuration and its address in the directory.

use crate::util::address::Address;
use broker_core::ids::NodeId;
use broker_core::membership::Directory;
use std::collections::BTreeMap;

/// The `configured` addresses that override those in `directory`: all except the addresses that
/// `quorate members address` has superseded.
pub(crate) fn address_overrides(
    configured: &BTreeMap<NodeId, Address>,
    directory: &Directory,
) -> BTreeMap<NodeId, Address> {
    let is_superseded = |node: NodeId, address: &Address| {
        directory
            .former_addresses(node)
            .any(|former| former.parse::<Address>().is_ok_and(|former| former == *address))
    };
    let current = configured.iter().filter(|(node, address)| !is_superseded(**node, address));
    current.map(|(node, address)| (*node, address.clone())).collect()
}
